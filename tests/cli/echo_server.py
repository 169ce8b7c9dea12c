"""HTTP servers on this machine that respond with the request."""

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.api_client import APIClient, ApiError


class Handler(BaseHTTPRequestHandler):
    """Answers with the request."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_: object) -> None:
        """Write no log."""

    def do_GET(self) -> None:
        data = f"{self.command} {self.path}".encode() + self.body()
        self.server.clients.add(self.client_address)  # type: ignore[attr-defined]
        self.send_response(200)
        if self.path == "/v1/last":
            self.send_header("Connection", "close")
        self.send_header("Content-Length", str(len(data) + (9 if self.path == "/v1/short" else 0)))
        self.send_header("X-Consul-Index", "5")
        self.end_headers()
        self.wfile.write(data)

    do_PUT = do_GET

    def body(self) -> bytes:
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        whole = b""
        while size := int(self.rfile.readline(), 16):
            whole += self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()
        return whole


class ServedTestCase(SynchronousTestCase):
    """A test with servers on this machine."""

    def serve(self, server: HTTPServer) -> HTTPServer:
        """Run a server until the test ends. It records the connections."""
        server.clients = set()  # type: ignore[attr-defined]
        server.block_on_close = False  # type: ignore[attr-defined]
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def failure(self, client: APIClient, path: str = "/v1/x") -> str:
        """The cause of a failed request."""
        error = self.assertRaises(ApiError, lambda: client.call("GET", path).read())
        return str(error)
