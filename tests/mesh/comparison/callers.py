"""The ways to call a compared server. A caller is for one server, and keeps its cookies and connections."""

import socket
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from functools import cached_property, partial
from http.client import HTTPResponse
from uuid import uuid4

import httpx
import requests
import websocket

from tests.mesh.comparison.servers import ComparedServer, ComparedServers
from tests.mesh.harness.messages import Response, header_map
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client
from txconsul.client.web.httpx import ConsulTransport
from txconsul.client.web.requests import ConsulAdapter

#: The ways that have L{ComparedCaller.request}.
LIBRARIES = ("requests", "httpx", "sidecar", "ingress")
#: The ways that have L{ComparedCaller.connect}. C{direct} is a TLS socket with a service's certificate.
SOCKETS = ("direct", "sidecar", "ingress")


class ComparedCaller(ExitStack):
    """
    Calls a server in one way. As a context manager, it closes its connections.

    @ivar origin: the start of its URLs.
    """

    def __init__(self, servers: ComparedServers, server: ComparedServer, way: str) -> None:
        super().__init__()
        self.server, self.way = server, way
        self._servers = servers
        self._proxy = {"sidecar": server.upstream, "ingress": server.ingress}.get(way)
        self.host = str(self._proxy or f"{server.service}.service.consul")
        self.origin = f"{'https' if way == 'ingress' else 'http'}://{self.host}"
        self._id = str(uuid4())

    @cached_property
    def _library(self) -> requests.Session | httpx.Client:
        make_client = partial(Client, str(self._servers.cluster.agent.http), token=self._servers.token)
        options = {"source": "shop", "routing": True, "make_client": make_client}
        if self.way == "requests":
            session, adapter = requests.Session(), ConsulAdapter(**options)
            session.mount("http://", adapter)
            session.mount("https://", adapter)
            return self.enter_context(session)
        transport = None if self._proxy else ConsulTransport(**options)
        return self.enter_context(httpx.Client(transport=transport, verify=False, trust_env=False))

    def request(
        self, method: str, path: str, headers: Mapping[str, str] = {}, body: bytes | Iterable[bytes] | None = None
    ) -> Response:
        """Send a request, and follow no redirect. @raise ConnectionError: the response was cut off."""
        options = {"data": body, "allow_redirects": False} if self.way == "requests" else {"content": body}
        url = self.origin + path if path.startswith("/") else path
        try:
            response = self._library.request(method, url, headers=headers, timeout=DEADLINE_SECONDS, **options)
        except (requests.exceptions.ChunkedEncodingError, httpx.RemoteProtocolError, httpx.ReadError) as error:
            raise ConnectionError(repr(error)) from error
        return Response(response.status_code, header_map(response.headers.items()), response.content)

    def connect(self) -> socket.socket:
        """Open a connection."""
        context = None if self.way == "sidecar" else self._servers.context
        connection = self.enter_context((self._proxy or self.server.address).connect(context))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def send(self, line: str, *headers: str, body: str = "", version: str = "1.1") -> socket.socket:
        """Send a request or its start on a new connection. @param line: its method and target."""
        lines = (f"{line} HTTP/{version}", f"Host: {self.host}", f"X-ID: {self._id}", *headers, "", body)
        connection = self.connect()
        connection.sendall("\r\n".join(lines).encode())
        return connection

    def websocket(self, path: str = "/") -> websocket.WebSocket:
        """Open a WebSocket."""
        options = {"header": {"X-ID": self._id}, "subprotocols": ["old", "new"], "socket": self.connect()}
        return websocket.create_connection(f"ws://{self.host}{path}", DEADLINE_SECONDS, **options)

    def wait_for_event(self, event: str) -> str:
        """Wait until the request of L{send} or L{websocket} C{began} or C{ended}. Return what the application adds."""
        return self.server.process.wait_for(f"{self._id} {event}").partition(": ")[2]


def read_response(connection: socket.socket) -> Response:
    """Read a response, and leave the connection open."""
    with HTTPResponse(connection) as response:
        response.begin()
        return Response(response.status, header_map(response.getheaders()), response.read())
