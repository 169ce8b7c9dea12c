"""The thread's connections, to a server that plays an agent or a proxy: TLS, tunnels, and unusual responses."""

import contextlib
import gc
import socket
import ssl
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from queue import Queue
from typing import Any

from cryptography.hazmat.primitives import serialization
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.net.tls.issued import authority
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import BlockingClient, ClientError, Unreachable

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue"


class SocketTests(SynchronousTestCase):
    """@ivar heads: of the requests that the server has read; an empty one for the end of a connection."""

    def setUp(self) -> None:
        self.heads: Queue[bytes] = Queue()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(DEADLINE_SECONDS)
        self.addCleanup(self.listener.close)
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"

    def serve(self, *steps: bytes | Callable[[socket.socket], socket.socket], then_wait: bool = False) -> None:
        """Accept a connection. For each step, read a request and send this response, or wrap the socket."""

        def run() -> None:
            sock = self.listener.accept()[0]
            with contextlib.suppress(OSError):
                for step in (*steps, *([b""] if then_wait else [])):
                    if callable(step):
                        sock = step(sock)
                        continue
                    data = b""
                    while b"\r\n\r\n" not in data and (piece := sock.recv(4096)):
                        data += piece
                    self.heads.put(data)
                    sock.sendall(step)
            sock.close()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self.addCleanup(thread.join, DEADLINE_SECONDS)

    def client(self, address: str = "", **options: Any) -> BlockingClient:
        """A client of the server."""
        client = BlockingClient(address or self.address, **{"environment": {}, **options})
        self.addCleanup(client.close)
        return client

    def head(self) -> bytes:
        """The next request."""
        return self.heads.get(timeout=DEADLINE_SECONDS)

    def tls(self) -> tuple[Callable[[socket.socket], socket.socket], Path]:
        """The step that starts TLS for C{agent.test}, and the file of its certificate and key."""
        certificate, key = authority("agent.test")
        pem, plain = serialization.Encoding.PEM, serialization.NoEncryption()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        path = Path(directory.name) / "agent.pem"
        path.write_bytes(
            certificate.public_bytes(pem) + key.private_bytes(pem, serialization.PrivateFormat.PKCS8, plain)
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(path)
        return lambda sock: context.wrap_socket(sock, server_side=True), path

    def test_responses(self) -> None:
        """
        The blocking client follows a redirect, skips a C{100 Continue}, and reads both a chunked body and one that ends
        with the connection.
        """
        self.serve(
            b"HTTP/1.1 307 Moved\r\nLocation: /v1/b?c\r\nContent-Length: 0\r\n\r\n",
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
            b"HTTP/1.1 200 OK\r\n\r\nb",
        )
        client = self.client()
        self.assertEqual([client.request("GET", "/v1/a").text for _ in range(2)], ["a", "b"])
        self.assertEqual([self.head().split()[1] for _ in range(3)], [b"/v1/a", b"/v1/b?c", b"/v1/a"])

    def test_brokenResponses(self) -> None:
        """A response that is not HTTP, is truncated or is missing raises L{Unreachable} with the cause."""
        chunks = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\ntrue\r\n"
        for response, cause in ((b"hello\r\n", "malformed"), (OK[:-1], "EOF"), (chunks, "EOF"), (b"", "EOF")):
            self.serve(response)
            self.assertIn(cause, str(self.assertRaises(Unreachable, self.client().request, "GET", "/v1/a")))

    def test_noAgent(self) -> None:
        """A watch that gets HTML instead of JSON fails at once with an error about the address."""
        self.serve(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>")
        self.assertIn("not the address", str(self.assertRaises(ClientError, next, self.client().kv.watch("a"))))

    @slow
    def test_forgottenClient(self) -> None:
        """The connection of a client is closed when the client is garbage collected."""
        self.serve(OK, then_wait=True)
        BlockingClient(self.address, environment={}).request("GET", "/v1/a")
        gc.collect()
        self.assertEqual([bool(self.head()), bool(self.head())], [True, False])

    def test_untrusted(self) -> None:
        """A certificate that is not trusted is a permanent error, and the token is not sent."""
        self.serve(self.tls()[0], OK)
        watch = self.client(f"https://{self.address}", token="secret", ca_file=self.tls()[1]).kv.watch("a")
        self.assertIn("x509: ", str(self.assertRaises(Unreachable, next, watch)))
        self.assertTrue(self.heads.empty())

    def test_tunnel(self) -> None:
        """
        With C{HTTPS_PROXY}, the client opens a tunnel with C{CONNECT} and reads a large response through it over TLS.
        """
        start_tls, path = self.tls()
        large = b"HTTP/1.1 200 OK\r\nContent-Length: 300000\r\n\r\n" + bytes(300_000)
        self.serve(b"HTTP/1.1 200 Connected\r\n\r\n", start_tls, large, then_wait=True)
        client = self.client("https://agent.test:8501", ca_file=path, environment={"HTTPS_PROXY": self.address})
        self.assertEqual(len(client.request("GET", "/v1/a").body), 300_000)
        self.assertEqual(
            [self.head().split()[:2] for _ in range(2)], [[b"CONNECT", b"agent.test:8501"], [b"GET", b"/v1/a"]]
        )

    def test_proxy(self) -> None:
        """Without TLS, the proxy gets the whole URL."""
        self.serve(OK)
        self.client("agent.test:8500", environment={"HTTP_PROXY": f"me:secret@{self.address}"}).request("GET", "/v1/a")
        self.assertRegex(self.head(), b"(?s)^GET http://agent.test:8500/v1/a .*Proxy-Authorization: Basic ")
