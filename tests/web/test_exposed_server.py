"""The exposed port of C{connect uvicorn}, at a real socket and without an agent."""

import asyncio
import socket
from functools import wraps

import uvicorn
from twisted.trial.unittest import SynchronousTestCase
from uvicorn.lifespan.on import LifespanOn

from tests.waiting import DEADLINE_SECONDS
from txconsul.client.web import exposed_server
from txconsul.client.web.exposed_server import ExposedServer
from txconsul.client.web.exposure import CannotExpose, Exposure, open_exposure

NOT_FOUND = (
    *("POST /metrics", "OPTIONS /metrics", "get /metrics", "GET /", "GET /metrics/", "GET //metrics", "GET /Metrics"),
    *("GET /%6detrics", "GET /metrics/../admin", "GET /x/../metrics", "GET /metrics;a", "GET /base/metrics"),
    "GET http://web/metrics",
)


async def only_lifespan(scope, receive, send):
    scope["state"]["pool"] = "open"
    for _ in ("startup", "shutdown"):
        await send({"type": (await receive())["type"] + ".complete"})


def served(test):
    """Run a test while the server runs. Only the test's own short timeouts can pass."""

    async def run(self):
        self.patch(exposed_server, "REQUEST_SECONDS", 2 * DEADLINE_SECONDS)
        self.patch(exposed_server, "RESPONSE_SECONDS", 4 * DEADLINE_SECONDS)
        self.seen, self.may_respond, self.writers = asyncio.Queue(), asyncio.Event(), []
        listener = socket.create_server(("127.0.0.1", 0))
        self.address = listener.getsockname()
        config = uvicorn.Config(only_lifespan, log_config=None, ws="none", root_path="/base", limit_concurrency=1)
        config.load()
        server = ExposedServer(self.app, Exposure(listener, ["/metrics", "/slow", "/stream"]), config)
        config.loaded_app = server.during_lifespan(only_lifespan)
        await (lifespan := LifespanOn(config)).startup()
        try:
            await asyncio.wait_for(test(self), DEADLINE_SECONDS)
        finally:
            self.may_respond.set()
            for writer in self.writers:
                writer.close()
            await lifespan.shutdown()

    return wraps(test)(lambda self: asyncio.run(run(self)))


class ExposedServerTests(SynchronousTestCase):
    async def app(self, scope, receive, send):
        self.seen.put_nowait({**scope, **await receive()})
        if scope["path"] == "/base/slow":
            await self.may_respond.wait()
        if scope["path"] == "/base/stream":
            self.seen.put_nowait(await receive())
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body"})

    async def connect(self, text=""):
        reader, writer = await asyncio.open_connection(*self.address)
        self.writers.append(writer)
        writer.write(text.encode())
        return reader

    async def status(self, line, *headers, body=""):
        reader = await self.connect("\r\n".join([f"{line} HTTP/1.1", "Host: web", *headers, "", body]))
        return int((await reader.readline()).split()[1])

    async def start_slow_request(self):
        reader = await self.connect("GET /slow HTTP/1.1\r\nHost: web\r\n\r\n")
        await self.seen.get()
        return reader

    @served
    async def test_passedOn(self):
        """GET and HEAD arrive behind the root path, with their query and the state of the lifespan."""
        for method in ("GET", "HEAD"):
            self.assertEqual(await self.status(f"{method} /metrics?a=/b"), 200)
            seen = await self.seen.get()
            self.assertEqual(
                [seen[name] for name in ("scheme", "path", "query_string", "state")],
                ["http", "/base/metrics", b"a=/b", {"pool": "open"}],
            )

    @served
    async def test_notFound(self):
        """Other methods, other spellings of the path and WebSockets get 404."""
        self.assertEqual({line: await self.status(line) for line in NOT_FOUND}, dict.fromkeys(NOT_FOUND, 404))
        self.assertEqual(await self.status("GET /metrics", "Connection: Upgrade", "Upgrade: WebSocket"), 404)
        self.assertTrue(self.seen.empty())

    @served
    async def test_noWebSocket(self):
        """Neither another upgrade nor that word in another header makes a request a WebSocket."""
        self.assertEqual(await self.status("GET /metrics", "Upgrade: h2c", "User-Agent: websocket-probe"), 200)

    @served
    async def test_disconnect(self):
        """
        An application that calls C{receive} a second time gets C{http.disconnect} when the client leaves, and not the
        request's body.
        """
        await self.connect("GET /stream HTTP/1.1\r\nHost: web\r\nContent-Length: 3\r\n\r\nabc")
        await self.seen.get()
        self.writers[0].close()
        self.assertEqual(await self.seen.get(), {"type": "http.disconnect"})

    @served
    async def test_dropped(self):
        """The application gets no certificate header in any spelling, and no body."""
        forged = "X-Forwarded-Client-Cert: a", "x_forwarded-client_CERT: b"
        await self.status("GET /metrics", *forged, "Content-Length: 1000", body="abc")
        seen = await self.seen.get()
        self.assertEqual((seen["headers"], seen["body"], seen["more_body"]), ([(b"host", b"web")], b"", False))

    @served
    async def test_connectionLimit(self):
        """At the limit, a new connection replaces an idle one, and not an older one with a request."""
        self.patch(exposed_server, "CONNECTIONS_MAX", 2)
        busy, idle = await self.start_slow_request(), await self.connect()
        self.assertEqual(await self.status("GET /metrics"), 200)
        self.assertEqual(await idle.read(), b"")
        self.may_respond.set()
        self.assertIn(b"200", await busy.readline())

    @served
    async def test_idleAfterResponse(self):
        """
        With a limit of one connection, a second client is served although the first keeps its connection open after its
        response.
        """
        self.patch(exposed_server, "CONNECTIONS_MAX", 1)
        self.assertEqual([await self.status("GET /metrics") for _ in range(2)], [200, 200])

    @served
    async def test_requestLimit(self):
        """
        With a limit of one, a new request gets 503 while the application still handles a request whose client has left.
        """
        self.patch(exposed_server, "CONNECTIONS_MAX", 1)
        reader = await self.start_slow_request()
        self.writers[0].write_eof()
        await reader.read()
        self.assertEqual(await self.status("GET /metrics"), 503)

    @served
    async def test_requestTimeout(self):
        """A connection without a request is closed."""
        self.patch(exposed_server, "REQUEST_SECONDS", 0)
        self.assertEqual(await (await self.connect()).read(), b"")

    @served
    async def test_responseTimeout(self):
        """A connection whose second request gets no response is closed."""
        reader = await self.connect("GET /slow HTTP/1.1\r\nHost: web\r\n\r\n" * 2)
        await self.seen.get()
        self.patch(exposed_server, "REQUEST_SECONDS", 0)
        self.patch(exposed_server, "RESPONSE_SECONDS", 0)
        self.may_respond.set()
        self.may_respond.clear()
        self.assertEqual((await reader.read()).count(b"200 OK"), 1)


class OpenExposureTests(SynchronousTestCase):
    def refusal(self, port, *paths):
        return str(self.assertRaises(CannotExpose, open_exposure("127.0.0.1", port, paths, mesh_port=8443).__enter__))

    def test_wrongPort(self):
        """
        Exposing paths is refused if the port is out of range, is 0, or is the mesh's port. The error names
        C{-expose-port}.
        """
        for port in (0, -1, 65536, 8443):
            self.assertIn("-expose-port", self.refusal(port, "/metrics"))

    def test_wrongPath(self):
        """A path that no request can have is refused."""
        for path in ("", "metrics", "/a?b", "/a b", "/a#b", "/ä", "/%"):
            self.assertIn(repr(path), self.refusal(9102, path))

    def test_portInUse(self):
        """The error names a port that is in use, even if its owner would share it."""
        with socket.create_server(("127.0.0.1", 0), reuse_port=hasattr(socket, "SO_REUSEPORT")) as other:
            port = other.getsockname()[1]
            self.assertIn(f"cannot listen at 127.0.0.1:{port}", self.refusal(port, "/metrics", "/a%20b"))
