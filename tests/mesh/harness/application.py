"""An application in threads of the test, which keeps what it receives."""

import contextlib
import http.client
import json
import re
import socket
import ssl
import threading
from collections.abc import Callable
from io import BufferedReader

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, StreamEnded
from h2.exceptions import H2Error

from tests.mesh.harness.client import Address
from tests.mesh.harness.messages import APPLICATION, GRPC, Request, Response, header_map
from tests.real.process import own_address

_HTTP2 = b"PRI * HTTP/2.0"
_HTTP1 = re.compile(rb"[A-Z]+ /")


def echo(request: Request) -> Response:
    """Respond to gRPC with its own message, and to other requests with their method, path and headers as JSON."""
    if request.headers.get("content-type", "").startswith(GRPC):
        return Response(200, {"content-type": GRPC}, request.body, {"grpc-status": "0"})
    fields = {name: getattr(request, name) for name in ("protocol", "method", "path", "headers")}
    return Response(200, {"content-type": "application/json"}, json.dumps(fields).encode())


class Application:
    """
    Serves HTTP/1.1, HTTP/2 and gRPC on one port. To any other data, it replies with C{NAME: DATA}.

    @ivar requests: all that it has received. A stream of HTTP/2 is there from its start, and its body grows.
    @ivar respond: returns the response to a complete request. It runs in the thread of the connection. With HTTP/2,
        the body has at most 16 KiB.
    """

    def __init__(self, name: str, tls: ssl.SSLContext | None = None, listener: socket.socket | None = None) -> None:
        """@param listener: by default a new one, at a loopback address."""
        self.name = name
        self.requests: list[Request] = []
        self.respond: Callable[[Request], Response] = echo
        self._tls = tls
        self._listener = listener or socket.create_server((own_address()[0], 0))
        self._connections: list[socket.socket] = []
        self.address = Address(*self._listener.getsockname()[:2])
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def stop(self) -> None:
        """Close the port and all connections."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        for connection in self._connections:
            with contextlib.suppress(OSError):
                socket.socket.shutdown(connection, socket.SHUT_RDWR)

    def _accept(self) -> None:
        with self._listener, contextlib.suppress(OSError):
            while True:
                connection = self._listener.accept()[0]
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self._tls is not None:
                    connection = self._tls.wrap_socket(connection, server_side=True, do_handshake_on_connect=False)
                self._connections.append(connection)
                threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rb") as reader, contextlib.suppress(OSError, H2Error):
            start = reader.peek()
            if start.startswith(_HTTP2):
                self._serve_http2(connection, reader)
            elif _HTTP1.match(start):
                self._serve_http1(connection, reader)
            else:
                while data := reader.read1():
                    self.requests.append(Request("tcp", body=data))
                    connection.sendall(f"{self.name}: ".encode() + data)

    def _serve_http1(self, connection: socket.socket, reader: BufferedReader) -> None:
        while line := reader.readline():
            method, path, _ = line.decode().split()
            headers = header_map(http.client.parse_headers(reader).items())
            request = Request("http", method, path, headers, _read_body(reader, headers))
            self.requests.append(request)
            response = self.respond(request)
            fields = {APPLICATION: self.name, "content-length": len(response.body), **response.headers}
            head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
            body = b"" if method == "HEAD" else response.body
            connection.sendall(f"HTTP/1.1 {response.status} Response\r\n{head}\r\n".encode() + body)

    def _serve_http2(self, connection: socket.socket, reader: BufferedReader) -> None:
        server = H2Connection(H2Configuration(client_side=False, header_encoding="utf-8"))
        server.initiate_connection()
        streams: dict[int, Request] = {}
        while data := reader.read1():
            for event in server.receive_data(data):
                if isinstance(event, RequestReceived):
                    headers = header_map(event.headers)
                    headers["host"] = headers.pop(":authority", "")
                    streams[event.stream_id] = Request("http2", headers.pop(":method"), headers.pop(":path"), headers)
                    self.requests.append(streams[event.stream_id])
                elif isinstance(event, DataReceived):
                    streams[event.stream_id].body += event.data
                    server.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                elif isinstance(event, StreamEnded):
                    self._send_http2(server, event.stream_id, self.respond(streams.pop(event.stream_id)))
            connection.sendall(server.data_to_send())

    def _send_http2(self, server: H2Connection, stream: int, response: Response) -> None:
        server.send_headers(
            stream, {":status": str(response.status), APPLICATION: self.name, **response.headers}.items()
        )
        server.send_data(stream, response.body, end_stream=not response.trailers)
        if response.trailers:
            server.send_headers(stream, response.trailers.items(), end_stream=True)


def _read_body(reader: BufferedReader, headers: dict[str, str]) -> bytes:
    if headers.get("transfer-encoding") != "chunked":
        return reader.read(int(headers.get("content-length", 0)))
    body = b""
    while size := int(reader.readline() or b"0", 16):
        body += reader.read(size + 2)[:-2]
    reader.readline()
    return body
