"""
HTTP requests over sockets.

A connection is used again when its response was read to the end, for commands with many requests, such as C{kv import}.
Responses have no time limit by default, but a L{Watchdog} notices a paused agent.
"""

from __future__ import annotations

import os
import select
import socket
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
lazy from urllib.parse import urlsplit

from txconsul.cli.api_client import APIClient, APIRequest, APIResponse
from txconsul.cli.watchdog import Watchdog
from txconsul.net.http_client import USER_AGENT
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.request_head import encode_head
from txconsul.net.http_client.response_reader import ResponseReader
from txconsul.net.http_client.sockets import AgentDialer, endpoints
from txconsul.net.os_errors import system_error
lazy from txconsul.net.http_client.proxy_settings import proxy_for

#: Bytes to read at once.
_READ_BYTES = 1 << 16
_METHODS_WITH_BODY = ("PATCH", "POST", "PUT")
_PAUSED = "the agent does not respond: it accepts connections, but its process is paused or overloaded"


def connect(settings: ClientSettings) -> APIClient:
    """
    Make a client that connects at its first request.

    @raise BadSettings: TLS files cannot be used.
    """
    return APIClient(settings, _Sockets(AgentDialer(settings)).exchange)


def encode_request(request: APIRequest, host: str) -> Iterator[bytes]:
    """
    Encode a request, in pieces.

    @raise TransportFailed: a header has a character that cannot be sent.
    """
    body, headers = request.body, {"Host": host, "User-Agent": USER_AGENT, **request.headers}
    if isinstance(body, bytes) or (body is None and request.method in _METHODS_WITH_BODY):
        headers["Content-Length"] = str(len(body or b""))
    is_chunked = body is not None and "Content-Length" not in headers
    if is_chunked:
        headers["Transfer-Encoding"] = "chunked"
    lines = [f"{name}: {value}" for name, value in headers.items()]
    try:
        head = encode_head(request.method, request.target, lines, "latin-1")
    except ValueError:
        raise TransportFailed("net/http: a header's value cannot be sent, such as a token of several lines") from None
    if body is None or isinstance(body, bytes):
        yield head + (body or b"")
        return
    yield head
    for piece in filter(None, body):
        yield b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece
    if is_chunked:
        yield b"0\r\n\r\n"


def proxy_hint(settings: ClientSettings, environment: Mapping[str, str]) -> str:
    """Return a sentence for a failed connection if Consul's command would have used a proxy; otherwise nothing."""
    try:
        url = urlsplit(f"{settings.scheme}://{settings.address}")
        if settings.unix or url.port == 0:
            return ""
    except ValueError:  # the address is the problem
        return ""
    with suppress(ValueError):  # Consul also uses kinds of proxies that are refused there
        if proxy_for(url, environment) is None:
            return ""
    return f"This command ignores {settings.scheme.upper()}_PROXY, and needs a direct connection or a tunnel"


def _receive(sock: socket.socket, reader: ResponseReader) -> None:
    """Wait for more of a response. @raise TransportFailed: it is malformed or cut off."""
    if sys.platform == "win32":
        from txconsul.cli.windows.socket_reader import receive

        data = receive(sock, _READ_BYTES)
    else:
        data = sock.recv(_READ_BYTES)
    if data:
        reader.feed(data)
    else:
        reader.connection_closed()


class _Sockets:
    """The transport. It keeps at most one idle connection."""

    def __init__(self, dialer: AgentDialer) -> None:
        self._dialer = dialer
        self._idle: socket.socket | None = None

    def exchange(self, request: APIRequest) -> APIResponse:
        """Send a request, and return its response. See L{txconsul.cli.api_client.Transport}."""
        sock = self._get_connection()
        sock.settimeout(self._dialer.settings.patience)
        is_blocking = "&index=" in "&" + request.target.partition("?")[2]
        watchdog = None if is_blocking else Watchdog(sock, self._dialer)
        try:
            return self._send_and_receive(sock, request)
        except BaseException as error:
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
        try:
            return self._dialer.dial()
        except TransportFailed as error:
            if hint := proxy_hint(self._dialer.settings, os.environ):
                raise TransportFailed(f"{error}. {hint}") from None
            raise

    def give_back(self, sock: socket.socket) -> None:
        """Keep a connection whose response was read to the end."""
        if self._idle is not None:
            self._idle.close()
        self._idle = sock

    def _send_and_receive(self, sock: socket.socket, request: APIRequest) -> APIResponse:
        route = endpoints(sock)
        write_failure: TransportFailed | None = None
        try:
            for piece in encode_request(request, self._dialer.settings.host):
                sock.sendall(piece)
        except OSError as error:
            write_failure = self.failure(error, route, "write")
            # the agent may have sent a response before it stopped reading
            if not isinstance(error, ConnectionError) and self._dialer.tls_error_text(error) != "EOF":
                raise write_failure from None
        reader = ResponseReader()
        try:
            while not reader.status:
                _receive(sock, reader)
        except TransportFailed as failure:
            raise write_failure or failure from None
        except OSError as error:
            is_tls_alert = self._dialer.tls_error_text(error) not in ("", "EOF")
            raise write_failure if write_failure and not is_tls_alert else self.failure(error, route, "read") from None
        body = _Body(self, sock, reader, route, may_reuse=write_failure is None)
        return APIResponse(reader.status, reader.headers, body, body.interrupt)

    def failure(self, error: OSError, route: str, operation: str) -> TransportFailed:
        """Convert an error of a socket."""
        text = f"{operation} {route}: {operation}: {system_error(error)}".replace(" :", ":")
        return TransportFailed(self._dialer.tls_error_text(error) or text)


class _Body:
    """A response's body. At its end, the connection is free for the next request."""

    def __init__(
        self, sockets: _Sockets, sock: socket.socket, reader: ResponseReader, route: str, may_reuse: bool
    ) -> None:
        self._sockets = sockets
        self._socket: socket.socket | None = sock
        self._may_reuse = may_reuse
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
        reader = self._reader
        try:
            while not reader.body and not reader.is_complete:
                _receive(self._socket, reader)
        except (OSError, TransportFailed) as error:
            self.close()
            raise self._sockets.failure(error, self._route, "read") if isinstance(error, OSError) else error from None
        data = b"".join(reader.body)
        reader.body[:] = [data[size:]] if 0 < size < len(data) else []
        if not data:
            if reader.keeps_connection and self._may_reuse:
                self._sockets.give_back(self._socket)
                self._socket = None
            self.close()
        return data[:size] if size > 0 else data

    def interrupt(self) -> None:
        """End the body for a thread that reads it."""
        sock = self._socket
        if sock is not None:
            with suppress(OSError):  # it may be closed already
                sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
