"""
Light stand-ins for client agents, thousands to a process.

Each has its own loopback address, its own token, and two TLS connections to a server: one for calls, one for gRPC
subscriptions. They speak Consul's formats (docs/internals/wire/rpc.md), so they work with both programs. They do not
gossip, and do not decode the instances that they receive.
"""

from __future__ import annotations

import asyncio
import asyncio.sslproto
import random
import re
import ssl
import struct
from collections.abc import Callable, Sequence
from typing import Any

import msgpack

SERVER_PORT = 8300
#: The first bytes of connections.
_TLS, _YAMUX, _GRPC = b"\x03", b"\x04", b"\x08"
#: As long as a client agent waits for the response to a call.
_TIMEOUT_SECONDS = 60

_YAMUX_HEADER = struct.Struct("!BBHII")
_YAMUX_DATA, _YAMUX_WINDOW, _YAMUX_PING = range(3)
_SYN, _ACK, _FIN, _RST = 1, 2, 4, 8

_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
#: The flag END_STREAM of data and headers, and ACK of settings and pings.
_END_OR_ACK = 1
_END_HEADERS = 4
#: So large that it never has to be extended.
_WINDOW = 2**30
_SUBSCRIBE_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/subscribe.StateChangeSubscription/Subscribe",
    b":authority": b"server.dc1",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}
#: A gRPC message with an index and C{EndOfSnapshot}.
_END_OF_SNAPSHOT = re.compile(rb"\x00{4}[\x04-\x0d]\x08[\x80-\xff]*[\x00-\x7f]\x10\x01")

# The default buffer would take 2.5 GB for 10,000 connections.
asyncio.sslproto.SSLProtocol.max_size = 16 * 1024

#: In the place of a reply, after the end of a connection.
_CLOSED = object()

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class CallFailed(OSError):
    """The server has responded with an error."""


def _http2_frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload


def _short_field(number: int, value: bytes) -> bytes:
    """A field of a protobuf message, of less than 128 bytes."""
    return bytes((number << 3 | 2, len(value))) + value


def _subscribe_frames(stream: int, service: str, token: str) -> bytes:
    """The frames of a call that subscribes to the topic C{ServiceHealth}."""
    headers = b"".join(b"\0%c%b%c%b" % (len(name), name, len(text), text) for name, text in _SUBSCRIBE_HEADERS.items())
    subject = _short_field(10, _short_field(1, service.encode()))
    request = b"\x08\x01" + _short_field(3, token.encode()) + _short_field(5, b"dc1") + subject
    message = struct.pack("!BI", 0, len(request)) + request
    return _http2_frame(_HEADERS, _END_HEADERS, stream, headers) + _http2_frame(_DATA, _END_OR_ACK, stream, message)


class _CallConnection:
    """A yamux session with one stream, for one call at a time."""

    def __init__(self, streams: Streams) -> None:
        self._reader, self._writer = streams
        self._replies: asyncio.Queue[Any] = asyncio.Queue()
        self._send(_YAMUX_WINDOW, _SYN, 1, 0)
        self._reading = asyncio.create_task(self._read())

    @property
    def is_closed(self) -> bool:
        return self._reading.done()

    def close(self) -> None:
        self._writer.transport.abort()

    async def call(self, method: str, request: dict[str, object]) -> None:
        """@raise OSError: the call has failed."""
        values = {"ServiceMethod": method, "Seq": 0}, request
        data = b"".join(msgpack.packb(value, use_bin_type=False) for value in values)
        self._send(_YAMUX_DATA, 0, 1, len(data), data)
        header = await self._replies.get()
        if header is _CLOSED or await self._replies.get() is _CLOSED:
            raise ConnectionResetError("the connection is closed")
        if header[b"Error"]:
            raise CallFailed(header[b"Error"].decode())

    def _send(self, kind: int, flags: int, stream: int, length: int, data: bytes = b"") -> None:
        self._writer.write(_YAMUX_HEADER.pack(0, kind, flags, stream, length) + data)

    async def _read(self) -> None:
        values = msgpack.Unpacker(raw=True, strict_map_key=False, read_size=4096)
        unconfirmed = 0
        try:
            while True:
                _, kind, flags, _, length = _YAMUX_HEADER.unpack(await self._reader.readexactly(_YAMUX_HEADER.size))
                if flags & (_FIN | _RST):
                    break
                if kind == _YAMUX_PING and flags & _SYN:
                    self._send(_YAMUX_PING, _ACK, 0, length)
                elif kind == _YAMUX_DATA:
                    values.feed(await self._reader.readexactly(length))
                    for value in values:
                        self._replies.put_nowait(value)
                    if (unconfirmed := unconfirmed + length) > 128 * 1024:
                        self._send(_YAMUX_WINDOW, 0, 1, unconfirmed)
                        unconfirmed = 0
        except (OSError, EOFError):
            pass
        self.close()
        self._replies.put_nowait(_CLOSED)


class StandIn:
    """
    One client agent.

    @param on_change: called with the name of a watched service when the server sends a change of it.
    @ivar is_watching: set while all subscriptions have their first instances.
    @ivar errors: what has failed and was tried again.
    """

    def __init__(
        self, host: str, token: str, servers: Sequence[str], tls: ssl.SSLContext, on_change: Callable[[str], None]
    ) -> None:
        self.host = host
        self.is_watching = asyncio.Event()
        self.errors: list[str] = []
        self._token, self._tls, self._on_change = token, tls, on_change
        self._servers = random.sample(servers, len(servers))
        self._calls: _CallConnection | None = None
        self._one_call = asyncio.Lock()
        self._subscriptions: asyncio.StreamWriter | None = None

    @property
    def server(self) -> str:
        """The address of the server in use."""
        return self._servers[0]

    async def call(self, method: str, **request: object) -> None:
        """Call a method until that succeeds."""
        async with self._one_call:
            while True:
                server = self.server
                try:
                    async with asyncio.timeout(_TIMEOUT_SECONDS):
                        if self._calls is None or self._calls.is_closed:
                            self._calls = _CallConnection(await self._connect(server, _YAMUX))
                        return await self._calls.call(method, {"Datacenter": "dc1", "Token": self._token, **request})
                except CallFailed as error:
                    await self._pause(error)
                except OSError as error:
                    if self._calls is not None:
                        self._calls.close()
                        self._calls = None
                    await self._change_server(server, error)

    async def ping(self) -> None:
        """Send what an idle agent of txconsul sends on its two connections."""
        if self._subscriptions is not None and self.is_watching.is_set():
            self._subscriptions.write(_http2_frame(_PING, 0, 0, bytes(8)))
        await self.call("Status.RaftStats")

    async def watch(self, services: Sequence[str]) -> None:
        """Stay subscribed to the health of these services, until cancelled."""
        while True:
            server = self.server
            try:
                async with asyncio.timeout(_TIMEOUT_SECONDS):
                    reader, writer = await self._connect(server, _GRPC)
                self._subscriptions = writer
                try:
                    await self._subscribe(reader, writer, services)
                finally:
                    self.is_watching.clear()
                    writer.transport.abort()
            except (OSError, EOFError) as error:
                await self._change_server(server, error)

    async def _connect(self, server: str, protocol: bytes) -> Streams:
        reader, writer = await asyncio.open_connection(server, SERVER_PORT, local_addr=(self.host, 0))
        writer.write(_TLS)
        await writer.start_tls(self._tls, server_hostname="server.dc1.consul")
        writer.write(protocol)
        return reader, writer

    async def _change_server(self, failed: str, error: Exception) -> None:
        if self.server == failed:
            self._servers.append(self._servers.pop(0))
        await self._pause(error)

    async def _pause(self, error: Exception) -> None:
        self.errors.append(repr(error))
        await asyncio.sleep(random.random())

    async def _subscribe(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, services: Sequence[str]
    ) -> None:
        """Subscribe, and read events. @raise OSError: the connection or a subscription has ended."""
        watched = {2 * number + 1: service for number, service in enumerate(services)}
        writer.write(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + _http2_frame(_SETTINGS, 0, 0, struct.pack("!HI", 4, _WINDOW))
            + _http2_frame(_WINDOW_UPDATE, 0, 0, struct.pack("!I", _WINDOW))
            + b"".join(_subscribe_frames(stream, service, self._token) for stream, service in watched.items())
        )
        incomplete = set(watched)
        while True:
            header = await reader.readexactly(9)
            kind, flags, stream = struct.unpack_from("!BBI", header, 3)
            payload = await reader.readexactly(int.from_bytes(header[:3], "big"))
            if kind in (_RST_STREAM, _GOAWAY) or (kind in (_DATA, _HEADERS) and flags & _END_OR_ACK):
                raise ConnectionResetError(f"a subscription has ended: {payload[-100:]!r}")
            if kind in (_SETTINGS, _PING) and not flags & _END_OR_ACK:
                writer.write(_http2_frame(kind, _END_OR_ACK, 0, payload if kind == _PING else b""))
            elif kind == _DATA and stream not in incomplete:
                self._on_change(watched[stream])
            elif kind == _DATA and _END_OF_SNAPSHOT.search(payload):
                incomplete.remove(stream)
                if not incomplete:
                    self.is_watching.set()
