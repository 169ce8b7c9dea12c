"""
HTTP requests over sockets.

A connection is used again when its response was read to the end, for commands with many requests, such as C{kv import}.
Responses have no time limit, but a L{Watchdog} notices a paused agent. TLS is imported only if it is configured.
"""

from __future__ import annotations

import select
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from io import BufferedReader

from txconsul.cli.api_client import Client, Request, Response
from txconsul.cli.http_messages import ResponseReader, encode_request
from txconsul.cli.watchdog import Watchdog
from txconsul.net.http.agent_settings import ClientSettings
from txconsul.net.http.errors import TransportFailed
from txconsul.net.http.sockets import dial, endpoints
from txconsul.net.os_errors import system_error

#: Bytes to read at once.
_READ_BYTES = 1 << 16
_PAUSED = "the agent does not respond: it accepts connections, but its process is paused or overloaded"


def connect(settings: ClientSettings) -> Client:
    """
    A client that connects at its first request.

    @raise BadSettings: TLS files cannot be used. They are read even if the scheme is http, as in Consul.
    """
    wants_tls = settings.scheme == "https"
    if wants_tls or settings.ca_file or settings.ca_path or settings.client_cert or settings.client_key:
        from txconsul.net.http.socket_tls import dial_with_tls, tls_context

        context = tls_context(settings)
        if wants_tls:
            return Client(settings, _Sockets(settings, lambda: dial_with_tls(settings, context)).exchange)
    return Client(settings, _Sockets(settings, lambda: dial(settings)).exchange)


def _reader_of(sock: socket.socket) -> BufferedReader:
    if sys.platform == "win32":
        from txconsul.cli.windows.socket_reader import SocketReader

        return BufferedReader(SocketReader(sock))
    return sock.makefile("rb")


class _Sockets:
    """The transport. It keeps at most one idle connection."""

    def __init__(self, settings: ClientSettings, open_connection: Callable[[], socket.socket]) -> None:
        self._settings = settings
        self._open_connection = open_connection
        self._idle: socket.socket | None = None

    def exchange(self, request: Request) -> Response:
        """Send a request, and return its response. See L{txconsul.cli.api_client.Transport}."""
        sock = self._get_connection()
        file = _reader_of(sock)
        is_blocking = "&index=" in "&" + request.target.partition("?")[2]
        watchdog = None if is_blocking else Watchdog(sock, self._open_connection, self._settings.host)
        try:
            return self._send_and_receive(sock, file, request)
        except BaseException as error:
            file.close()
            sock.close()
            if watchdog is not None and watchdog.gave_up and isinstance(error, TransportFailed):
                hint = "" if request.method == "GET" else ". It may still carry out this request"
                raise TransportFailed(_PAUSED + hint) from None
            raise
        finally:
            if watchdog is not None:
                watchdog.stop()

    def _get_connection(self) -> socket.socket:
        sock, self._idle = self._idle, None
        if sock is not None:
            # data without a request: mostly the end of the connection, from an agent that stopped
            if not select.select([sock], [], [], 0)[0]:
                return sock
            sock.close()
        return self._open_connection()

    def give_back(self, sock: socket.socket) -> None:
        """Keep a connection whose response was read to the end."""
        if self._idle is not None:
            self._idle.close()
        self._idle = sock

    def _send_and_receive(self, sock: socket.socket, file: BufferedReader, request: Request) -> Response:
        route = endpoints(sock)
        write_failure: TransportFailed | None = None
        try:
            for piece in encode_request(request, self._settings.host):
                sock.sendall(piece)
        except OSError as error:
            write_failure = self.failure(error, route, "write")
            # the agent may have sent a response before it stopped reading
            if not isinstance(error, ConnectionError) and self._tls_text(error) != "EOF":
                raise write_failure from None
        try:
            reader = ResponseReader(file)
        except TransportFailed as failure:
            raise write_failure or failure from None
        except OSError as error:
            is_alert = self._tls_text(error) not in ("", "EOF")
            raise write_failure if write_failure and not is_alert else self.failure(error, route, "read") from None
        if write_failure:
            reader.keeps_connection = False
        body = _Body(self, sock, file, reader, route)
        return Response(reader.status, reader.headers, body, body.interrupt)

    def failure(self, error: OSError, route: str, operation: str) -> TransportFailed:
        """Convert an error of a socket."""
        text = self._tls_text(error) or f"{operation} {route}: {operation}: {system_error(error)}".replace(" :", ":")
        return TransportFailed(text)

    def _tls_text(self, error: OSError) -> str:
        from txconsul.net.http.socket_tls import tls_error_text

        return tls_error_text(error, self._settings)


class _Body:
    """A response's body. At its end, the connection is free for the next request."""

    def __init__(
        self, sockets: _Sockets, sock: socket.socket, file: BufferedReader, reader: ResponseReader, route: str
    ) -> None:
        self._sockets = sockets
        self._socket: socket.socket | None = sock
        self._file = file
        self._reader = reader
        self._route = route

    def read(self, size: int = -1, /) -> bytes:
        pieces, left = [], size if size >= 0 else sys.maxsize
        while left and (piece := self.read1(left)):
            pieces.append(piece)
            left -= len(piece)
        return b"".join(pieces)

    def read1(self, size: int = -1, /) -> bytes:
        if self._socket is None:
            return b""
        try:
            data = self._reader.read_available(size if 0 < size < _READ_BYTES else _READ_BYTES)
        except (OSError, TransportFailed) as error:
            self.close()
            raise self._sockets.failure(error, self._route, "read") if isinstance(error, OSError) else error from None
        if not data:
            if self._reader.keeps_connection:
                self._sockets.give_back(self._socket)
                self._socket = None
            self.close()
        return data

    def interrupt(self) -> None:
        """End the body for a thread that reads it."""
        sock = self._socket
        if sock is not None:
            with suppress(OSError):  # it may be closed already
                sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._file.close()
        if self._socket is not None:
            self._socket.close()
            self._socket = None
