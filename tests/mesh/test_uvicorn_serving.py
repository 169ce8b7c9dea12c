"""The scheme under C{txconsul connect uvicorn}, and how its connections and workers begin and end."""

import contextlib
import http.client
import signal
import ssl

import websocket

from tests.mesh.harness import MeshTestCase
from tests.mesh.harness.client import new_address
from tests.mesh.harness.uvicorn import RawCaller, start_uvicorn, wait_for_instance
from tests.mesh.serving_apps import PIECE_BYTES
from tests.real.process import COMMAND
from tests.waiting import DEADLINE_SECONDS

APPS = "tests.mesh.serving_apps"


class ConnectionTests(MeshTestCase):
    """Each test has several facts, since each start of a server is expensive."""

    def check_server(self, *options):
        self.cluster.allow("shop", "web")
        self.address, self.process = start_uvicorn(self.cluster, "web", f"{APPS}:careless", *options)
        wait_for_instance(self.cluster, "web", self.address)
        self.caller = RawCaller(self.cluster, "shop")
        self.addCleanup(self.caller.close)
        self.check_schemes("http")
        self.cluster.write(Kind="service-defaults", Name="web", Protocol="http")
        self.check_schemes("https")
        self.check_slow_caller()
        self.check_denied_websocket()
        self.check_stop()
        self.assertNotIn("Traceback", self.process.output)

    def connect(self):
        connection = self.address.connect(self.caller.context)
        connection.suppress_ragged_eofs = False
        self.addCleanup(connection.close)
        return connection

    def check_schemes(self, default):
        """The application gets the scheme that the caller names, if that is one of HTTP."""

        def scheme(*values):
            return self.caller.request(self.address, "GET /", *(f"X-Forwarded-Proto: {one}" for one in values)).body

        self.assertEventually(scheme, default.encode())
        self.assertEqual([scheme("http"), scheme("https")], [b"http", b"https"])
        self.assertEqual({scheme("ftp"), scheme(""), scheme("http", "https")}, {default.encode()})

    def check_slow_caller(self):
        """A caller that reads long after the server has closed gets the whole response, and then close_notify."""
        connection = self.connect()
        connection.sendall(b"GET /large HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")
        self.process.wait_for("the default timeout is over")
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            self.assertEqual(len(response.read()), 2 * PIECE_BYTES)
        self.assertEqual(connection.recv(1), b"")

    def check_denied_websocket(self):
        """WebSockets get the scheme. A deny ends them even if their caller does not read or their handler is done."""
        websocket.create_connection("ws://web/returns", DEADLINE_SECONDS, socket=(unread := self.connect()))
        self.process.wait_for("ended /returns")
        for scheme, header in (("ws", ["X-Forwarded-Proto: http"]), ("wss", [])):
            opened = websocket.create_connection("ws://web/ws", DEADLINE_SECONDS, socket=self.connect(), header=header)
            self.assertEqual(opened.recv(), scheme)
        self.cluster.write(Kind="service-intentions", Name="web", Sources=[{"Name": "shop", "Action": "deny"}])
        self.process.wait_for("ended /ws", times=2)
        unread.suppress_ragged_eofs = True
        with contextlib.suppress(ConnectionError, ssl.SSLError), unread.makefile("rb") as rest:
            self.assertLess(len(rest.read()), PIECE_BYTES)

    def check_stop(self):
        """The server stops although a caller with an idle connection does not reply to close_notify."""
        self.caller.request(self.address, "GET /")
        self.process.signal(signal.SIGTERM)
        self.process.wait()
        self.assertIn("Application shutdown complete", self.process.output)

    def test_asyncio(self):
        """
        On asyncio, the server gives the application the caller's scheme, sends a slow caller its whole response, ends
        denied WebSockets, and stops despite an idle connection.
        """
        self.check_server(f"--loop={APPS}:asyncio_loop", "--http=h11", "--ws=wsproto")

    def test_uvloop(self):
        """
        On uvloop, the server gives the application the caller's scheme, sends a slow caller its whole response, ends
        denied WebSockets, and stops despite an idle connection.
        """
        self.check_server(f"--loop={APPS}:uvloop_loop", "--http=httptools", "--ws=websockets-sansio")

    def test_lateHandshake(self):
        """A connection whose handshake ends after the port is closed does not keep the worker from ending."""
        self.cluster.allow("shop", "web")
        self.address, process = start_uvicorn(self.cluster, "web", f"{APPS}:careless", "--limit-max-requests=1")
        wait_for_instance(self.cluster, "web", self.address)
        self.caller = RawCaller(self.cluster, "shop")
        self.addCleanup(self.caller.close)
        with self.address.connect() as late, self.connect() as busy:
            busy.sendall(b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 1\r\n\r\n")
            self.caller.request(self.address, "GET /")
            process.wait_for("Waiting for connections to close")
            with self.caller.context.wrap_socket(late) as secured:
                self.assertEqual(secured.recv(1), b"")
        self.assertEqual(process.wait(), 0)
        self.assertNotIn("Traceback", process.output)


class StartupTests(MeshTestCase):
    def test_withoutCertificate(self):
        """
        A worker whose token cannot get the service's certificate does not listen. SIGINT or SIGTERM ends its wait, and
        the application's lifespan is shut down.
        """
        cluster = self.cluster
        variables = cluster.agent.environment(cluster.token("other"))
        for loop, number in (("asyncio", signal.SIGINT), ("uvloop", signal.SIGTERM)):
            address = new_address()
            options = (f"{APPS}:reporting", f"--loop={loop}", f"--host={address.host}", f"--port={address.port}")
            command = (*COMMAND, "connect", "uvicorn", "-service=web", "--", *options)
            process = cluster.start_program(loop, *command, env=variables)
            process.wait_for("lifespan.startup")
            process.wait_for("service:write")
            self.assertRaises(ConnectionRefusedError, address.connect)
            self.assertNotIn("startup complete", process.output)
            process.signal(number)
            process.wait()
            self.assertIn("lifespan.shutdown", process.output)
            self.assertNotIn("Traceback", process.output)

    def test_optionalLifespan(self):
        """An application that uvicorn serves despite an exception in its lifespan is registered, with a warning."""
        address, process = start_uvicorn(self.cluster, "web", f"{APPS}:raising")
        wait_for_instance(self.cluster, "web", address)
        process.wait_for("served without its lifespan")

    def test_requiredLifespan(self):
        """With C{--lifespan=on}, an exception in the application's lifespan ends the server with the exit status 3."""
        _, process = start_uvicorn(self.cluster, "web", f"{APPS}:raising", "--lifespan=on")
        self.assertEqual(process.wait(), 3)
