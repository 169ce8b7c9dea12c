"""
Connections for the thread's runtime. Each is made in a short-lived thread, since names cannot be resolved without
blocking.
"""

from __future__ import annotations

import socket
import struct
import sys
import threading
from contextlib import suppress

from txconsul.client.runtime.tasks import AgentStream, Future, TaskCancelled
from txconsul.client.runtime.thread import ThreadRuntime, thread_runtime
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.sockets import AgentDialer
from txconsul.net.os_errors import system_error

#: Bytes to read or write at once: more than a record of TLS, so that none stays half read.
_PIECE_BYTES = 1 << 16
_NO_LINGER = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)


class SocketConnector:
    """Connects to one agent."""

    def __init__(self, dialer: AgentDialer) -> None:
        self._dialer = dialer
        self._would_block: tuple[type[OSError], ...] = (BlockingIOError,)
        if dialer.settings.scheme == "https":
            import ssl

            self._would_block += (ssl.SSLWantReadError, ssl.SSLWantWriteError)

    async def connect(self) -> AgentStream:
        """@raise TransportFailed: there is no connection."""
        runtime = thread_runtime()
        connected = Future[AgentStream](runtime)

        def run() -> None:
            try:
                sock = self._dialer.dial()
            except (TransportFailed, OSError, ValueError) as error:
                failure = TransportFailed(self._describe(error) if isinstance(error, OSError) else str(error))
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

    def _describe(self, error: OSError) -> str:
        cause = "i/o timeout" if isinstance(error, TimeoutError) else system_error(error)
        return self._dialer.tls_error_text(error) or f"{self._dialer.settings.address}: {cause}"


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
