"""
HTTP requests over sockets, with the standard library's client.

A connection is used again when its response was read to the end, for commands with many requests, such as C{kv import}.
Responses have no time limit, since blocking queries may take long.
"""

from __future__ import annotations

import http.client
import select
import socket
import ssl
from contextlib import suppress

from txconsul.cli.api_client import Client, Request, Response, TransportFailed
from txconsul.cli.connection import dial, endpoints, tls_context, tls_failure
from txconsul.cli.go_error_messages import go_quoted
from txconsul.net.http.agent_settings import Settings
from txconsul.net.os_errors import system_error


def connect(settings: Settings) -> Client:
    """
    A client that connects at its first request.

    @raise BadSettings: TLS files cannot be used. They are read even if the scheme is http, as in Consul.
    """
    wants_tls = settings.scheme == "https"
    has_tls_files = settings.ca_file or settings.ca_path or settings.client_cert or settings.client_key
    context = tls_context(settings) if wants_tls or has_tls_files else None
    return Client(settings, _Sockets(settings, context if wants_tls else None).exchange)


class _Sockets:
    """The transport. It keeps at most one idle connection."""

    def __init__(self, settings: Settings, context: ssl.SSLContext | None) -> None:
        self._settings = settings
        self._context = context
        self._idle: socket.socket | None = None

    def exchange(self, request: Request) -> Response:
        """Send a request, and return its response. See L{txconsul.cli.api_client.Transport}."""
        sock = self._get_connection()
        try:
            return self._send_and_receive(sock, request)
        except BaseException:
            sock.close()
            raise

    def _get_connection(self) -> socket.socket:
        sock, self._idle = self._idle, None
        if sock is not None:
            # data without a request: mostly the end of the connection, from an agent that stopped
            if not select.select([sock], [], [], 0)[0]:
                return sock
            sock.close()
        return dial(self._settings, self._context)

    def give_back(self, sock: socket.socket) -> None:
        """Keep a connection whose response was read to the end."""
        if self._idle is not None:
            self._idle.close()
        self._idle = sock

    def _send_and_receive(self, sock: socket.socket, request: Request) -> Response:
        settings = self._settings
        connection = http.client.HTTPConnection(settings.host.encode("ascii", "replace").decode(), 80)
        connection.sock = sock
        headers = {"Host": settings.host, "User-Agent": "txconsul", **request.headers}
        chunks = request.body is not None and not isinstance(request.body, bytes) and "Content-Length" not in headers
        if chunks:
            headers["Transfer-Encoding"] = "chunked"
        route = endpoints(sock)
        write_error: OSError | None = None
        try:
            connection.request(request.method, request.target, request.body, headers, encode_chunked=chunks)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError) as error:
            write_error = error  # the agent may have sent a response before it stopped reading
        except ValueError:  # without the error's text, which has the header and perhaps the token
            text = "net/http: a header's value cannot be sent, such as a token of several lines"
            raise TransportFailed(text) from None
        except OSError as error:
            raise TransportFailed(_error_text(error, route, settings, "write")) from None
        try:
            response = connection.response_class(sock, method=request.method)
            response.begin()
        except (OSError, http.client.HTTPException) as error:
            is_alert = isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLEOFError)
            cause, operation = (write_error, "write") if write_error and not is_alert else (error, "read")
            raise TransportFailed(_error_text(cause, route, settings, operation)) from None
        if write_error:
            response.will_close = True
        response_headers = {name.lower(): value for name, value in response.getheaders()}
        body = _Body(self, sock, response, route, settings)
        return Response(response.status, response_headers, body, body.interrupt)


class _Body:
    """A response's body. At its end, the connection is free for the next request."""

    def __init__(
        self, sockets: _Sockets, sock: socket.socket, response: http.client.HTTPResponse, route: str, settings: Settings
    ) -> None:
        self._sockets = sockets
        self._socket: socket.socket | None = sock
        self._response = response
        self._route = route
        self._settings = settings

    def read(self, size: int = -1, /) -> bytes:
        try:
            data = self._response.read(None if size < 0 else size)
            if size > 0 and not data and self._response.length:
                raise http.client.IncompleteRead(b"")
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise TransportFailed(_error_text(error, self._route, self._settings, "read")) from None
        if (size < 0 or not data) and self._socket is not None:
            if self._response.will_close:
                self.close()
            else:
                self._sockets.give_back(self._socket)
                self._socket = None
        return data

    def read1(self, size: int = -1, /) -> bytes:
        try:
            data = self._response.read1(size)
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise TransportFailed(_error_text(error, self._route, self._settings, "read")) from None
        if not data:
            self.close()
        return data

    def interrupt(self) -> None:
        """End the body for a thread that reads it."""
        sock = self._socket
        if sock is not None:
            with suppress(OSError):  # it may be closed already
                sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._response.close()
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def _error_text(error: Exception, route: str, settings: Settings, operation: str) -> str:
    if isinstance(error, http.client.RemoteDisconnected | ssl.SSLEOFError):
        return "EOF"
    if isinstance(error, ssl.SSLError):
        return tls_failure(error, settings.server_name or settings.host)
    if isinstance(error, OSError):
        return f"{operation} {route}: {operation}: {system_error(error)}".replace(" :", ":")
    if isinstance(error, http.client.BadStatusLine):
        line = str(error.args[0]).strip() if error.args else ""
        return f"net/http: HTTP/1.x transport connection broken: malformed HTTP response {go_quoted(line)}"
    if isinstance(error, http.client.IncompleteRead):
        return "unexpected EOF"
    return f"net/http: {error}" if str(error) else f"net/http: {type(error).__name__}"
