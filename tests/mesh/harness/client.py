"""Clients for TCP, HTTP/1.1, HTTP/2 and gRPC. Each request has a new connection, and so meets the newest listener."""

import http.client
import socket
import ssl
from collections.abc import Mapping
from itertools import count
from typing import Any, NamedTuple

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, ResponseReceived, StreamEnded, StreamReset, TrailersReceived

from tests.mesh.harness.messages import GRPC, Response, grpc_frame, header_map
from tests.real.process import own_address
from tests.waiting import DEADLINE_SECONDS, may_block
from txconsul.language.host_port import join_address

#: They are below the ports that the system chooses, so none is that of an earlier address.
_FURTHER_PORTS = count(24000)


class Address(NamedTuple):
    """Where something listens. As text, it is C{HOST:PORT}."""

    host: str
    port: int

    def __str__(self) -> str:
        return join_address(self.host, self.port)

    def fields(self) -> dict[str, Any]:
        """As registrations and config entries have it."""
        return {"Address": self.host, "Port": self.port}

    def connect(self, tls: ssl.SSLContext | None = None, server_name: str = "") -> socket.socket:
        """Open a connection, which the caller closes."""
        may_block()
        connection = socket.create_connection(self, DEADLINE_SECONDS)
        return connection if tls is None else tls.wrap_socket(connection, server_hostname=server_name or self.host)

    def send(self, data: bytes = b"hello") -> bytes:
        """Send a few bytes, and return the reply, such as C{db: hello}. It is empty if the connection is refused."""
        try:
            with self.connect() as connection:
                connection.sendall(data)
                return connection.recv(1 << 16)
        except ConnectionError:
            return b""

    def get(self, path: str = "/", headers: Mapping[str, str] = {}, **more: Any) -> Response:
        """See L{request}."""
        return self.request("GET", path, headers, **more)

    def grpc(self, path: str, message: bytes = b"", headers: Mapping[str, str] = {}) -> Response:
        """Call a method such as C{/package.Service/Method}."""
        headers = {"content-type": GRPC, "te": "trailers", **headers}
        return self.request("POST", path, headers, grpc_frame(message), http2=True)

    def request(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str] = {},
        body: bytes = b"",
        *,
        http2: bool = False,
        tls: ssl.SSLContext | None = None,
    ) -> Response:
        """
        Send a request.

        @param headers: C{host} is also the server name for TLS.
        @param body: with HTTP/2, at most 16 KiB.
        @raise OSError: there was no response.
        """
        headers = {"host": str(self), **header_map(headers.items())}
        with self.connect(tls, headers["host"].partition(":")[0]) as connection:
            return (_http2 if http2 else _http1)(connection, method, path, headers, body)


class LongRequest:
    """A request whose body is still being sent, so that it occupies one connection of each proxy on its way."""

    def __init__(self, address: Address) -> None:
        self._connection = address.connect()
        self._connection.sendall(
            b"POST /long HTTP/1.1\r\nhost: service\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n"
        )

    def finish(self) -> int:
        """End the body, and return the status of the response."""
        self._connection.sendall(b"0\r\n\r\n")
        return self.wait()

    def wait(self) -> int:
        """Return the status of the response. Before the end of the body, only a proxy that gives up sends one."""
        with self._connection, http.client.HTTPResponse(self._connection) as response:
            response.begin()
            return response.status


def new_address(host: str = "") -> Address:
    """An address at which nothing listens, and that nothing else will use. @param host: that of an earlier one."""
    if host:
        return Address(host, next(_FURTHER_PORTS))
    return Address(*own_address())


def _http1(connection: socket.socket, method: str, path: str, headers: dict[str, str], body: bytes) -> Response:
    client = http.client.HTTPConnection(headers["host"])
    client.sock = connection
    try:
        client.request(method, path, body or None, headers)
        with client.getresponse() as response:
            return Response(response.status, header_map(response.getheaders()), response.read())
    except http.client.HTTPException as error:
        raise ConnectionError(f"no valid response: {error!r}") from error


def _http2(connection: socket.socket, method: str, path: str, headers: dict[str, str], body: bytes) -> Response:
    client = H2Connection(H2Configuration(header_encoding="utf-8"))
    client.initiate_connection()
    scheme = "https" if isinstance(connection, ssl.SSLSocket) else "http"
    start = {":method": method, ":scheme": scheme, ":authority": headers.pop("host"), ":path": path}
    client.send_headers(1, [*start.items(), *headers.items()], end_stream=not body)
    if body:
        client.send_data(1, body, end_stream=True)
    response = Response()
    while True:
        connection.sendall(client.data_to_send())
        if not (data := connection.recv(1 << 16)):
            raise ConnectionError("the connection was closed")
        for event in client.receive_data(data):
            if isinstance(event, ResponseReceived):
                response.headers = header_map(event.headers)
                response.status = int(response.headers.pop(":status"))
            elif isinstance(event, DataReceived):
                response.body += event.data
                client.acknowledge_received_data(event.flow_controlled_length, 1)
            elif isinstance(event, TrailersReceived):
                response.trailers = header_map(event.headers)
            elif isinstance(event, StreamEnded):
                return response
            elif isinstance(event, StreamReset):
                raise ConnectionError(f"the stream was reset: {event.error_code!r}")
