"""Commands give up on an agent that is paused, but not on one that is only slow."""

import socket
import ssl
import threading
from http.server import ThreadingHTTPServer

from tests.cli.echo_server import Handler, ServedTestCase
from txconsul.cli import transport, watchdog
from txconsul.cli.api_client import ApiError
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.sockets import AgentDialer


class WatchdogTests(ServedTestCase):
    """With short times."""

    def setUp(self) -> None:
        self.patch(watchdog, "QUIET_SECONDS", 0.01)

    def test_paused(self) -> None:
        """
        A request to an agent that accepts connections but reads nothing fails with "the agent does not respond". For a
        write, the error adds that the agent may still carry it out.
        """
        self.patch(watchdog, "PROBE_SECONDS", 0.01)
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        client = transport.connect(ClientSettings(address=f"127.0.0.1:{listener.getsockname()[1]}"))
        self.assertRegex(self.failure(client), "the agent does not respond: .* paused or overloaded$")
        error = self.assertRaises(ApiError, client.call, "PUT", "/v1/x", body=iter([bytes(1 << 20)] * 64))
        self.assertIn("It may still carry out this request", str(error))

    def test_keepsTLS(self) -> None:
        """A connection that is given up stays encrypted, since another thread may be sending on it."""
        self.patch(watchdog, "PROBE_SECONDS", 0.01)
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)

        dialer = AgentDialer(ClientSettings(address=f"127.0.0.1:{listener.getsockname()[1]}"))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with context.wrap_socket(dialer.dial(), server_hostname="localhost", do_handshake_on_connect=False) as watched:
            self.addCleanup(watchdog.Watchdog(watched, dialer).stop)
            self.assertEqual(socket.socket.recv(watched, 1), b"")
            self.assertIsNotNone(watched.session_reused)  # it is None once the socket has dropped TLS

    def test_slow(self) -> None:
        """
        A slow request succeeds while the agent responds to the watchdog's C{OPTIONS} probes, which carry no token.
        """
        probes = threading.Semaphore(0)
        tokens = []

        class Slow(Handler):
            def do_OPTIONS(self) -> None:
                tokens.append(self.headers.get("X-Consul-Token"))
                self.close_connection = True
                self.wfile.write(b"H")
                probes.release()

            def do_GET(self) -> None:
                for _ in range(3):
                    probes.acquire(timeout=120)
                super().do_GET()

        server = self.serve(ThreadingHTTPServer(("127.0.0.1", 0), Slow))
        client = transport.connect(ClientSettings(address=f"127.0.0.1:{server.server_port}", token="secret"))
        self.assertEqual(client.call("GET", "/v1/x").read(), b"GET /v1/x")
        self.assertEqual(tokens[:3], [None] * 3)

    def test_blockingQuery(self) -> None:
        """A blocking query has no watchdog: a watch outlasts a pause of its agent."""
        self.patch(transport, "Watchdog", None)
        server = self.serve(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        client = transport.connect(ClientSettings(address=f"127.0.0.1:{server.server_port}"))
        self.assertEqual(client.call("GET", "/v1/x", {"index": "5"}).read(), b"GET /v1/x?index=5")
