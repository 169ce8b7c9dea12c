"""
Connections for the thread's runtime. Each is made in a short-lived thread, since names cannot be resolved without
blocking. TLS is imported only if it is configured.
"""

from __future__ import annotations

import socket
import struct
import sys
import threading
from contextlib import suppress
from urllib.parse import SplitResult

from txconsul.client.runtime.tasks import AgentStream, Future, StreamFailed, TaskCancelled
from txconsul.client.runtime.thread import ThreadRuntime, thread_runtime
from txconsul.net.http.agent_settings import ClientSettings
from txconsul.net.http.errors import TransportFailed
from txconsul.net.http.proxy_settings import authorization
from txconsul.net.http.response import HEADER_BYTES_MAX
from txconsul.net.http.sockets import dial, host_and_port
from txconsul.net.os_errors import system_error

#: Seconds for a proxy's tunnel and for the handshake of TLS.
HANDSHAKE_SECONDS = 10.0
#: Bytes to read or write at once: more than a record of TLS, so that none stays half read.
_PIECE_BYTES = 1 << 16
_NO_LINGER = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)


class SocketConnector:
    """Connects to one agent."""

    def __init__(self, settings: ClientSettings, proxy: SplitResult | None) -> None:
        """@raise ValueError: a file for TLS cannot be used."""
        self._settings = settings
        self._proxy = proxy
        self._context = None
        self._would_block: tuple[type[OSError], ...] = (BlockingIOError,)
        files = (settings.ca_file, settings.ca_path, settings.client_cert, settings.client_key)
        if settings.scheme == "https" or any(files):
            import ssl

            from txconsul.net.http.socket_tls import tls_context

            context = tls_context(settings)
            self._context = context if settings.scheme == "https" else None
            self._would_block += (ssl.SSLWantReadError, ssl.SSLWantWriteError)

    async def connect(self) -> AgentStream:
        """@raise StreamFailed: there is no connection."""
        runtime = thread_runtime()
        connected = Future[AgentStream](runtime)

        def run() -> None:
            try:
                sock = self._dial()
            except (TransportFailed, OSError, ValueError) as error:
                failure = StreamFailed(self._describe(error) if isinstance(error, OSError) else str(error))
                runtime.submit(lambda: connected.set_error(failure))
            else:
                runtime.submit(lambda: connected.set_result(_SocketStream(runtime, sock, self)))

        try:
            threading.Thread(target=run, name="txconsul.client connecting", daemon=True).start()
        except RuntimeError:  # some releases of Python start no thread in a function of atexit
            run()
        try:
            return await connected
        except TaskCancelled:
            connected.add_callback(lambda: connected.error or connected.result().close())
            raise

    def _dial(self) -> socket.socket:
        settings, proxy = self._settings, self._proxy
        sock = dial(settings if proxy is None else ClientSettings(proxy.netloc.rpartition("@")[2]))
        if self._context is None:
            return sock
        try:
            sock.settimeout(HANDSHAKE_SECONDS)
            if proxy is not None:
                _open_tunnel(sock, proxy, *host_and_port(settings))
            name = settings.server_name or ("localhost" if settings.unix else host_and_port(settings)[0])
            return self._context.wrap_socket(sock, server_hostname=name)
        except BaseException:
            sock.close()
            raise

    def _describe(self, error: OSError) -> str:
        if self._context is not None:
            from txconsul.net.http.socket_tls import tls_error_text

            if text := tls_error_text(error, self._settings):
                return text
        return f"{self._settings.address}: {'i/o timeout' if isinstance(error, TimeoutError) else system_error(error)}"


def _open_tunnel(sock: socket.socket, proxy: SplitResult, host: str, port: int) -> None:
    """Ask a proxy for a connection (RFC 9110, section 9.3.6)."""
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    credentials = f"Proxy-Authorization: {authorization(proxy)}\r\n" if proxy.username is not None else ""
    sock.sendall(f"CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{credentials}\r\n".encode())
    head = b""
    while b"\r\n\r\n" not in head:  # nothing follows before the handshake begins
        if not (piece := sock.recv(_PIECE_BYTES)) or len(head) > HEADER_BYTES_MAX:
            raise ValueError(f"proxy {proxy.hostname}: no valid response")
        head += piece
    status = head.partition(b"\r\n")[0].partition(b" ")[2].decode("latin-1")
    if not status.startswith("2"):
        raise ValueError(f"proxy {proxy.hostname}: {status}")


class _SocketStream(AgentStream):
    _runtime: ThreadRuntime

    def __init__(self, runtime: ThreadRuntime, sock: socket.socket, connector: SocketConnector) -> None:
        super().__init__(runtime)
        self._socket = sock
        self._connector = connector
        self._unsent = memoryview(b"")
        sock.setblocking(False)
        runtime.watch_socket(sock, self._on_ready, writing=False)

    def write(self, data: bytes) -> None:
        self._unsent = memoryview(bytes(self._unsent) + data)
        self._send()

    def close(self) -> None:
        self._runtime.close_socket(self._socket)
        self.connection_lost("the connection was closed")

    def abort(self) -> None:
        with suppress(OSError):  # it may be closed already
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        self.close()

    def _send(self) -> None:
        try:
            with suppress(*self._connector._would_block):
                while self._unsent:
                    self._unsent = self._unsent[self._socket.send(self._unsent[:_PIECE_BYTES]) :]
        except OSError:  # reading shows the cause, or a response that came before the request's end
            self._unsent = memoryview(b"")
        if not self._end:
            self._runtime.watch_socket(self._socket, self._on_ready, writing=bool(self._unsent))

    def _on_ready(self) -> None:
        if self._unsent:
            self._send()
        try:
            if data := self._socket.recv(_PIECE_BYTES):
                self.data_received(data)
                return
            self.connection_lost("EOF")
        except self._connector._would_block:
            return
        except OSError as error:
            self.connection_lost(self._connector._describe(error))
        self.close()
