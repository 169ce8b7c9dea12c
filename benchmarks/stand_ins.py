"""
Light stand-ins for client agents, thousands to a process.

Each has its own loopback address, its own token, and two TLS connections to a server: one for calls, one for gRPC
subscriptions. They speak Consul's formats (docs/internals/wire/rpc.md), so they work with both programs. As real agents
do, they use X25519, go to the next server at once when a connection ends, and resume their subscriptions there.

One process must be as quick as thousands of machines. So they do not gossip, verify no certificates, and do not decode
the instances that they receive.
"""

import asyncio
import random
import socket
import struct
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgpack
from OpenSSL import SSL

from txconsul.api.rpc.subscribe_events import PATH, decode_event, encode_request
from txconsul.door.retries import FIRST_PAUSE_SHARE
from txconsul.errors import NoLeader
from txconsul.net.http2.header_compression import encode_headers
from txconsul.net.tls.curves import limit_curves
from txconsul.records.catalog.requests import ServiceSpecificRequest

SERVER_PORT = 8300
#: The first bytes of connections.
_TLS, _YAMUX, _GRPC = b"\x03", b"\x04", b"\x08"
#: As long as a client agent waits for the response to a call.
_TIMEOUT_SECONDS = 60
#: With the default C{rpc_hold_timeout}, an agent repeats a refused call after so many seconds, or up to twice as many.
_PAUSE_SECONDS = 7 * FIRST_PAUSE_SHARE

_YAMUX_HEADER = struct.Struct("!BBHII")
_YAMUX_DATA, _YAMUX_WINDOW, _YAMUX_PING = range(3)
_SYN, _ACK, _FIN, _RST = 1, 2, 4, 8

_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
#: The flag END_STREAM of data and headers, and ACK of settings and pings.
_END_OR_ACK = 1
_END_HEADERS = 4
#: So large that it never has to be extended.
_WINDOW = 2**30
_SUBSCRIBE_HEADERS = encode_headers(
    [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", PATH),
        (":authority", "server.dc1"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ]
)
#: Before the first headers of a connection, an agent says that it keeps no table of headers.
_NO_TABLE = b"\x20"


class CallFailed(OSError):
    """The server has responded with an error."""


def tls_context(stem: Path) -> SSL.Context:
    """Return the TLS settings for the certificate C{STEM.pem} and its key C{STEM-key.pem}."""
    context = SSL.Context(SSL.TLS_METHOD)
    context.use_certificate_file(f"{stem}.pem")
    context.use_privatekey_file(f"{stem}-key.pem")
    limit_curves(context, ["X25519"])
    return context


def _http2_frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload


class _Connection:
    """
    A TLS connection to a server port. It uses its socket directly, which needs less CPU time than asyncio's streams.

    @ivar ended: gets the error that has ended the connection, at the time C{ended_at}.
    """

    def __init__(self, host: str, server: str, context: SSL.Context) -> None:
        self.server = server
        self._loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[Exception] = self._loop.create_future()
        self.ended_at = 0.0
        self._to_encrypt, self._to_send, self._received = b"", _TLS, b""
        self._tls = SSL.Connection(context)
        self._tls.set_connect_state()
        self._socket = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket.bind((host, 0))
        self._socket.connect_ex((server, SERVER_PORT))
        self._loop.add_reader(self._socket.fileno(), self._read)

    def write(self, data: bytes = b"") -> None:
        """Send data as soon as the handshake and the socket allow it."""
        if self.ended_at:
            return
        self._to_encrypt += data
        try:
            with suppress(SSL.WantReadError):
                while self._to_encrypt:
                    self._to_encrypt = self._to_encrypt[self._tls.send(self._to_encrypt) :]
            with suppress(SSL.WantReadError):
                self._to_send += self._tls.bio_read(1 << 16)
            while self._to_send:
                self._to_send = self._to_send[self._socket.send(self._to_send) :]
        except BlockingIOError:
            self._loop.add_writer(self._socket.fileno(), self._on_writable)
        except (OSError, SSL.Error) as error:
            self.close(error)

    def close(self, error: Exception | None = None) -> None:
        """End the connection, unless it has ended."""
        if not self.ended_at:
            self.ended_at = time.monotonic()
            self._loop.remove_reader(self._socket.fileno())
            self._loop.remove_writer(self._socket.fileno())
            self._socket.close()
            self.ended.set_result(error or ConnectionAbortedError())

    def _on_writable(self) -> None:
        self._loop.remove_writer(self._socket.fileno())
        self.write()

    def _read(self) -> None:
        try:
            if not (data := self._socket.recv(1 << 16)):
                raise ConnectionResetError("the connection is closed")
            self._tls.bio_write(data)
            with suppress(SSL.WantReadError):
                while True:
                    self._received += self._tls.recv(1 << 14)
            while length := self._take_frame(self._received):
                self._received = self._received[length:]
        except (OSError, SSL.Error) as error:
            self.close(error)
        self.write()

    def _take_frame(self, data: bytes) -> int:
        """Handle the first frame of the data, and return its length; 0 if it is incomplete."""
        raise NotImplementedError


class _CallConnection(_Connection):
    """A yamux session with one stream, for one call at a time."""

    def __init__(self, host: str, server: str, context: SSL.Context) -> None:
        super().__init__(host, server, context)
        self._unpacker = msgpack.Unpacker(raw=True, strict_map_key=False, read_size=4096)
        self._values: list[Any] = []
        self._unconfirmed = 0
        self._to_encrypt = _YAMUX + _YAMUX_HEADER.pack(0, _YAMUX_WINDOW, _SYN, 1, 0)

    async def call(self, method: str, request: dict[str, object]) -> None:
        """Call a method. @raise OSError: the call has failed."""
        values = {"ServiceMethod": method, "Seq": 0}, request
        data = b"".join(msgpack.packb(value, use_bin_type=False) for value in values)
        self._reply: asyncio.Future[bytes] = self._loop.create_future()
        self.write(_YAMUX_HEADER.pack(0, _YAMUX_DATA, 0, 1, len(data)) + data)
        await asyncio.wait((self._reply, self.ended), timeout=_TIMEOUT_SECONDS, return_when=asyncio.FIRST_COMPLETED)
        if not self._reply.done():
            self.close(TimeoutError())
            raise ConnectionError(repr(self.ended.result()))
        if error := self._reply.result():
            raise CallFailed(error.decode())

    def _take_frame(self, data: bytes) -> int:
        if len(data) < (end := _YAMUX_HEADER.size):
            return 0
        _, kind, flags, _, length = _YAMUX_HEADER.unpack_from(data)
        if flags & (_FIN | _RST):
            raise ConnectionResetError("the stream is closed")
        if kind == _YAMUX_PING and flags & _SYN:
            self._to_encrypt += _YAMUX_HEADER.pack(0, _YAMUX_PING, _ACK, 0, length)
        elif kind == _YAMUX_DATA:
            if len(data) < (end := end + length):
                return 0
            self._unpacker.feed(data[_YAMUX_HEADER.size : end])
            self._values += self._unpacker
            if len(self._values) == 2:  # the header and the body
                self._reply.set_result(self._values[0][b"Error"])
                self._values.clear()
            self._unconfirmed += length
            if self._unconfirmed > 128 * 1024:
                self._to_encrypt += _YAMUX_HEADER.pack(0, _YAMUX_WINDOW, 0, 1, self._unconfirmed)
                self._unconfirmed = 0
        return end


class _WatchConnection(_Connection):
    """A gRPC connection with subscriptions to the health of services."""

    def subscribe(self, token: str, digests: dict[str, int], on_event: Callable[[str, bool], None]) -> None:
        """
        Start the subscriptions.

        @param digests: by service, the digest of the known instances, or 0. It is kept up to date.
        @param on_event: called with a service, and whether the event says that its instances are complete.
        """
        self._digests, self._on_event = digests, on_event
        self._services = {2 * number + 1: service for number, service in enumerate(digests)}
        self._messages = dict.fromkeys(self._services, b"")
        data = _GRPC + b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
        data += _http2_frame(_SETTINGS, 0, 0, struct.pack("!HI", 4, _WINDOW))
        data += _http2_frame(_WINDOW_UPDATE, 0, 0, struct.pack("!I", _WINDOW))
        for stream, service in self._services.items():
            subject = ServiceSpecificRequest(datacenter="dc1", service_name=service)
            request = encode_request(subject, token, digests[service], is_packed=True)
            data += _http2_frame(_HEADERS, _END_HEADERS, stream, _NO_TABLE * (stream == 1) + _SUBSCRIBE_HEADERS)
            data += _http2_frame(_DATA, _END_OR_ACK, stream, struct.pack("!BI", 0, len(request)) + request)
        self.write(data)

    def _take_frame(self, data: bytes) -> int:
        if len(data) < (end := 9 + int.from_bytes(data[:3], "big")):
            return 0
        (kind, flags, stream), payload = struct.unpack_from("!BBI", data, 3), data[9:end]
        if kind in (_RST_STREAM, _GOAWAY) or (kind in (_DATA, _HEADERS) and flags & _END_OR_ACK):
            raise ConnectionResetError(f"a subscription has ended: {payload[-100:]!r}")
        if kind in (_SETTINGS, _PING) and not flags & _END_OR_ACK:
            self._to_encrypt += _http2_frame(kind, _END_OR_ACK, 0, payload if kind == _PING else b"")
        elif kind == _DATA:
            self._messages[stream] = self._take_events(self._services[stream], self._messages[stream] + payload)
        return end

    def _take_events(self, service: str, data: bytes) -> bytes:
        """Handle the complete messages in the data of a subscription, and return the rest."""
        while len(data) >= (end := 5 + int.from_bytes(data[1:5], "big")):
            event, data = decode_event(data[5:end]), data[end:]
            if event.summary:
                self._digests[service] = event.summary.digest
            self._on_event(service, event.ends_snapshot or event.summary is not None)
        return data


class StandIn:
    """
    One client agent.

    @param on_change: called with the name of a watched service when the server sends a change of it.
    @ivar servers: the addresses of the servers. New connections go to the first one.
    @ivar is_watching: set while all subscriptions have their instances.
    @ivar has_lost_watches: set whenever the connection of the subscriptions ends.
    @ivar watch_pause: the seconds from the latest loss of the subscriptions until all had their instances again.
    @ivar call_pause: the seconds from the latest loss or refusal of the connection for calls until the next response.
    @ivar errors: what has failed and was tried again.
    """

    def __init__(
        self,
        host: str,
        token: str,
        servers: Sequence[str],
        services: Sequence[str],
        tls: SSL.Context,
        on_change: Callable[[str], None],
    ) -> None:
        self.host = host
        self.servers = random.sample(servers, len(servers))
        self.is_watching, self.has_lost_watches = asyncio.Event(), asyncio.Event()
        self.watch_pause = self.call_pause = 0.0
        self.errors: list[str] = []
        self._token, self._tls, self._on_change = token, tls, on_change
        self._digests = dict.fromkeys(services, 0)
        self._calls: _CallConnection | None = None
        self._one_call = asyncio.Lock()
        self._watches: _WatchConnection | None = None
        self._watches_lost_at = 0.0

    async def call(self, method: str, **request: object) -> None:
        """Call a method until that succeeds."""
        async with self._one_call:
            failures, lost_at = 0, self._calls.ended_at if self._calls else 0.0
            while True:
                if self._calls is None or self._calls.ended_at:
                    self._calls = _CallConnection(self.host, self.servers[0], self._tls)
                try:
                    await self._calls.call(method, {"Datacenter": "dc1", "Token": self._token, **request})
                    break
                except OSError as error:
                    failures, lost_at = failures + 1, lost_at or self._calls.ended_at or time.monotonic()
                    if NoLeader.text in str(error):
                        self._calls.close()
                    await self._on_failure(self._calls, error, failures)
            if lost_at:
                self.call_pause = time.monotonic() - lost_at

    async def call_elsewhere(self, server: str, method: str, **request: object) -> None:
        """Call a method. If this server still responds, call it again when the server has closed the connection."""
        await self.call(method, **request)
        while self._calls is not None and self._calls.server == server:
            await asyncio.shield(self._calls.ended)
            await self.call(method, **request)

    async def ping(self) -> None:
        """Send what an idle agent of txconsul sends on its two connections."""
        if self._watches is not None and self.is_watching.is_set():
            self._watches.write(_http2_frame(_PING, 0, 0, bytes(8)))
        await self.call("Status.RaftStats")

    async def watch(self) -> None:
        """Stay subscribed to the health of the services, until cancelled."""
        failures = 0
        while True:
            self._watches = watches = _WatchConnection(self.host, self.servers[0], self._tls)
            watches.subscribe(self._token, self._digests, partial(self._on_event, set(self._digests)))
            error = await asyncio.shield(watches.ended)
            if self.is_watching.is_set():
                failures, self._watches_lost_at = 0, watches.ended_at
            failures += 1
            self.is_watching.clear()
            self.has_lost_watches.set()
            await self._on_failure(watches, error, failures)

    def disconnect(self) -> None:
        """Close both connections, and keep only the digests. Cancel L{watch} and all calls first."""
        for connection in filter(None, (self._calls, self._watches)):
            connection.close()
        self._calls = self._watches = None
        self.is_watching.clear()
        self.has_lost_watches.clear()

    def _on_event(self, incomplete: set[str], service: str, is_complete: bool) -> None:
        if service not in incomplete:
            self._on_change(service)
        elif is_complete:
            incomplete.remove(service)
            if not incomplete:
                self.watch_pause = time.monotonic() - self._watches_lost_at if self._watches_lost_at else 0.0
                self.is_watching.set()

    async def _on_failure(self, connection: _Connection, error: Exception, failures: int) -> None:
        """Prefer the next server if a connection has ended. Pause after a refusal, or if all servers have failed."""
        self.errors.append(repr(error))
        if connection.ended_at and connection.server == self.servers[0]:
            self.servers.append(self.servers.pop(0))
        if isinstance(error, CallFailed) or failures >= len(self.servers):
            await asyncio.sleep(_PAUSE_SECONDS * (1 + random.random()))
