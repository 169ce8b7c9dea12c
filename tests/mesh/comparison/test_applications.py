"""An application and its callers see the same natively as behind Envoy, except for what the manual lists."""

import re
import signal
from itertools import product
from urllib.parse import urlencode

import websocket

from tests import ROOT
from tests.mesh.comparison.apps import LARGE, PASSWORD, RESPONSES, USER
from tests.mesh.comparison.callers import LIBRARIES, SOCKETS, ComparedCaller, read_response
from tests.mesh.comparison.differences import (
    REQUEST_HEADERS,
    RESPONSE_HEADERS,
    compared_request,
    compared_response,
    differences,
)
from tests.mesh.comparison.servers import ComparedServers
from tests.mesh.harness import MeshTestCase

#: Names of pairs of servers.
ASGI = ("asgi", "tcp")
HTTP1 = (*ASGI, "wsgi")
ALL = (*HTTP1, "http2")
UPLOAD = LARGE[:200_000]


def close_frame(connection):
    """Return the code and the reason with which a WebSocket is closed."""
    data = connection.recv_frame().data
    return int.from_bytes(data[:2]), data[2:]


def status_or_lost(get_response):
    """Return the status of a response, or C{lost} if the connection has ended before its end."""
    try:
        return get_response().status
    except ConnectionError:
        return "lost"


class ComparisonTestCase(MeshTestCase):
    def setUp(self):
        self.servers = self.shared_setup(ComparedServers, client=None)

    def observe(self, look, pair, way):
        """Return what a function returns for a caller of the native server, and for one of that behind Envoy."""
        results = []
        for server in self.servers.pair(pair):
            with ComparedCaller(self.servers, server, way) as caller:
                try:
                    results.append(look(caller))
                except Exception as error:
                    self.fail(f"{server.service} by {way}: {error!r}")
        return tuple(results)

    def assertSame(self, look, pairs, ways):
        """Assert that a function returns the same for the callers of both servers."""
        found = []
        for pair, way in product(pairs, ways):
            found += differences(*self.observe(look, pair, way), f"{pair} by {way}")
        self.assertEqual(found, [])

    def assertBoth(self, look, expected, pairs, ways):
        """Assert that a function returns a certain value for the callers of both servers."""
        results = {(pair, way): self.observe(look, pair, way) for pair, way in product(pairs, ways)}
        self.assertEqual({key: result for key, result in results.items() if result != (expected, expected)}, {})

    def assertListed(self, words):
        """Assert that the manual's list of differences has these words."""
        page = (ROOT / "docs/mesh/python.md").read_text()
        self.assertIn(words, " ".join(page.partition("# Differences from Envoy")[2].partition("\n#")[0].split()))


class RequestTests(ComparisonTestCase):
    def test_scopeOrEnvironment(self):
        """
        An application gets the same ASGI scope or WSGI environment natively as behind Envoy, for requests with escapes,
        headers, a body or C{X-Forwarded-Proto}.
        """
        requests = {
            "plain": ("GET", "/"),
            "escapes": ("GET", "/a%20b/%C3%A4%2F;c//d?e=%2F&e=+"),
            "headers": ("GET", "/", {"Cookie": "a=1; b=2", "Authorization": "Bearer a", "X_Old": "1", "X-Empty": ""}),
            "body": ("PUT", "/", {"Content-Type": "text/plain"}, b"hello"),
            "forwarded http": ("GET", "/", {"X-Forwarded-Proto": "http"}),
            "forwarded https": ("GET", "/", {"X-Forwarded-Proto": "https"}),
        }

        def look(caller):
            return {name: compared_request(caller, caller.request(*one).body) for name, one in requests.items()}

        self.assertSame(look, HTTP1, LIBRARIES)
        self.assertSame(look, ["http2"], ["sidecar", "ingress"])

    def test_whatLibrariesDoNotSend(self):
        """
        A request with dot segments, needless escapes, repeated headers and a trailer looks the same to an application
        natively as behind Envoy. Only C{CONTENT_LENGTH} may be missing, which the manual lists.
        """
        headers = ("X-A: 1", "x-a:  ä ", "X-Forwarded-Proto: https", "Transfer-Encoding: chunked")

        def look(caller):
            connection = caller.send("POST /a/../%62?", *headers, body="1\r\na\r\n0\r\nX-Late: 1\r\n\r\n")
            return {"CONTENT_LENGTH": "1"} | compared_request(caller, read_response(connection).body)

        self.assertListed("`CONTENT_LENGTH`")
        self.assertSame(look, HTTP1, SOCKETS)

    def test_schemeOfURL(self):
        """The application sees the scheme of the URL that the caller wrote, natively and behind Envoy."""

        def look(caller):
            return [caller.request("GET", f"{one}://{caller.host}/").json()["scheme"] for one in ("http", "https")]

        self.assertBoth(look, ["http", "https"], ASGI, ["requests", "httpx"])

    def test_schemeWithoutHeader(self):
        """
        For a direct request without C{X-Forwarded-Proto}, an HTTP service sees the scheme C{https} and a TCP service
        sees C{http}, natively and behind Envoy.
        """

        def look(caller):
            return read_response(caller.send("GET /")).json()["scheme"]

        self.assertBoth(look, "https", ["asgi", "http2"], ["direct"])
        self.assertBoth(look, "http", ["tcp"], ["direct"])

    def test_bodies(self):
        """A body arrives whole, with a length and in chunks."""

        def look(caller):
            bodies = UPLOAD, iter([UPLOAD[:1], UPLOAD[1:]])
            return [caller.request("POST", "/echo", body=body).body == UPLOAD for body in bodies]

        self.assertBoth(look, [True, True], ALL, LIBRARIES)

    def test_continue(self):
        """A caller that waits before it sends its body is told to go on."""

        def look(caller):
            with caller.send("POST /echo", "Expect: 100-continue", "Content-Length: 2").makefile("rb") as reply:
                return reply.readline().split()[1]

        self.assertBoth(look, b"100", HTTP1, SOCKETS)


class ResponseTests(ComparisonTestCase):
    def test_responses(self):
        """Callers get the same responses to GET and HEAD from a native server as from one behind Envoy."""
        requests = [*product(("GET", "HEAD"), sorted(RESPONSES.keys() - {"/large"}))]

        def look(caller):
            return {request: compared_response(caller.request(*request)) for request in requests}

        self.assertSame(look, ALL, LIBRARIES)

    def test_largeResponseBeforeClose(self):
        """A large response arrives whole, from a native server and from one behind Envoy."""
        self.assertBoth(lambda caller: caller.request("GET", "/large").body == LARGE, True, HTTP1, LIBRARIES)

    def test_errorBeforeResponse(self):
        """An application that fails before it responds causes the status 500, natively and behind Envoy."""
        self.assertBoth(lambda caller: caller.request("GET", "/error").status, 500, ALL, LIBRARIES)

    def test_errorInResponse(self):
        """
        When an application fails in the middle of a response, the caller loses the connection or gets the status 502 or
        503, natively and behind Envoy.
        """

        def look(caller):
            return status_or_lost(lambda: caller.request("GET", "/incomplete")) in ("lost", 502, 503)

        # These are few, since each Envoy waits a second before it closes.
        self.assertBoth(look, True, HTTP1, ["httpx"])
        self.assertBoth(look, True, ["http2"], ["sidecar"])


class FrameworkTests(ComparisonTestCase):
    def test_djangoAdminLogin(self):
        """
        A login to Django's admin site succeeds natively and behind Envoy, although Django compares the browser's
        C{Origin} with the scheme and the host that it sees.
        """

        def log_in(caller):
            page = caller.request("GET", "/admin/").headers["location"]
            token = re.search(rb'name="csrfmiddlewaretoken" value="(\w+)"', caller.request("GET", page).body)[1]
            form = urlencode({"csrfmiddlewaretoken": token, "username": USER, "password": PASSWORD})
            headers = {"Origin": caller.origin, "Content-Type": "application/x-www-form-urlencoded"}
            status = caller.request("POST", page, headers, form.encode()).status
            return status, b"Site administration" in caller.request("GET", "/admin/").body

        self.assertBoth(log_in, (302, True), ["asgi", "wsgi"], LIBRARIES)

    def test_fastAPIRedirect(self):
        """FastAPI's redirect names the origin that the caller used and can be followed, natively and behind Envoy."""

        def follow(caller):
            location = caller.request("GET", "/fastapi").headers["location"]
            self.assertEqual(location, f"{caller.origin}/fastapi/")
            return caller.request("GET", location).json()

        self.assertBoth(follow, "hello", ["asgi"], LIBRARIES)

    def test_flaskChunkedUpload(self):
        """A Flask application on the native server gets the whole body of a chunked upload."""
        native, _ = self.servers.pair("wsgi")
        for way in LIBRARIES:
            with ComparedCaller(self.servers, native, way) as caller:
                self.assertEqual(caller.request("POST", "/flask", body=iter([b"one,", b"two"])).body, b"one,two", way)


class WebSocketTests(ComparisonTestCase):
    def test_scope(self):
        """An application gets the same scope for a WebSocket natively as behind Envoy."""

        def look(caller):
            connection = caller.websocket("/a%20b?c")
            connection.send("scope")
            seen = compared_request(caller, connection.recv())
            if caller.way == "direct":
                seen.pop("header x-forwarded-proto", None)  # see test_addedHeaders
            return seen

        self.assertSame(look, ASGI, SOCKETS)

    def test_messages(self):
        """A WebSocket agrees on a subprotocol and echoes text and binary messages, natively and behind Envoy."""

        def look(caller):
            connection = caller.websocket()
            connection.send("grüß")
            text = connection.recv()
            connection.send_binary(UPLOAD)
            return connection.subprotocol, text, connection.recv() == UPLOAD

        self.assertBoth(look, ("new", "grüß", True), ASGI, SOCKETS)

    def test_refusedByApplication(self):
        """A WebSocket that the application refuses gets the status 403, natively and behind Envoy."""

        def look(caller):
            return self.assertRaises(websocket.WebSocketBadStatusException, caller.websocket, "/refused").status_code

        self.assertBoth(look, 403, ASGI, SOCKETS)

    def test_closedByApplication(self):
        """The caller gets the code and the reason with which the application closes a WebSocket."""

        def look(caller):
            connection = caller.websocket()
            connection.send("close")
            return close_frame(connection)

        self.assertBoth(look, (4001, b"done"), ASGI, SOCKETS)

    def test_closedByCaller(self):
        """The application gets the code with which the caller closes a WebSocket."""

        def look(caller):
            caller.websocket().send_close(4002)
            return caller.wait_for_event("ended")

        self.assertBoth(look, "4002", ASGI, SOCKETS)

    def test_lostCaller(self):
        """
        When a caller drops a WebSocket without closing it, the application gets the same event natively as behind
        Envoy.
        """

        def look(caller):
            caller.websocket().shutdown()
            return caller.wait_for_event("ended")

        self.assertSame(look, ASGI, SOCKETS)


class ConnectionEndTests(ComparisonTestCase):
    def test_closeNotify(self):
        """A connection ends by close_notify, after the whole response."""

        def look(caller):
            connection = caller.send("GET /large", "Connection: close")
            connection.suppress_ragged_eofs = False
            return read_response(connection).body == LARGE, connection.recv(1)

        self.assertBoth(look, (True, b""), HTTP1, ["direct"])

    def test_callerLeavesDuringUpload(self):
        """The application gets C{http.disconnect} when the caller leaves in the middle of its request's body."""

        def look(caller):
            with caller.send("POST /echo", "Content-Length: 2", body="a"):
                caller.wait_for_event("began")
            return caller.wait_for_event("ended")

        self.assertBoth(look, "http.disconnect", [*ASGI, "http2"], SOCKETS)

    def test_callerLeavesDuringResponse(self):
        """The application gets C{http.disconnect} when the caller leaves in the middle of a streamed response."""

        def look(caller):
            with caller.send("GET /events") as connection, connection.makefile("rb") as lines:
                self.assertIn(b"first\n", lines)
            return caller.wait_for_event("ended")

        self.assertBoth(look, "http.disconnect", [*ASGI, "http2"], SOCKETS)


class WorkerEndTests(ComparisonTestCase):
    def callers(self, server, ways):
        callers = [ComparedCaller(self.servers, server, way) for way in ways]
        for caller in callers:
            self.addCleanup(caller.close)
        return callers

    def begin_uploads(self, server):
        """Return a connection for each way, on which the application waits for the last byte of a request."""
        connections = {}
        for caller in self.callers(server, SOCKETS):
            connections[caller.way] = caller.send("POST /echo", "Content-Length: 2", body="a")
            caller.wait_for_event("began")
        return connections

    def stop(self, server):
        """Send SIGTERM while there are requests, WebSockets and idle connections. Return how all ends."""
        uploads = self.begin_uploads(server).values()
        websockets = [caller.websocket() for caller in self.callers(server, SOCKETS)]
        for caller in self.callers(server, LIBRARIES):
            caller.request("GET", "/")
        server.process.signal(signal.SIGTERM)
        codes = {close_frame(one)[0] for one in websockets}
        for connection in uploads:
            connection.sendall(b"b")
        return {
            "close codes": codes,
            "responses": {read_response(one).body for one in uploads},
            "exit status": server.process.wait(),
            "lifespan has ended": "lifespan.shutdown" in server.process.output,
            # uvicorn logs an error if it has waited for an idle connection until its time limit.
            "errors": re.findall("ERROR.*|Traceback", server.process.output),
        }

    def check_stop(self, pair):
        expected = {
            "close codes": {1012},
            "responses": {b"ab"},
            "exit status": -signal.SIGTERM,
            "lifespan has ended": True,
            "errors": [],
        }
        self.assertEqual([self.stop(server) for server in self.servers.pair(pair)], [expected, expected])

    def test_stopWithAsyncio(self):
        """
        On SIGTERM, a worker on asyncio closes WebSockets with the code 1012, finishes open requests, ends the
        application's lifespan and logs no error, natively and behind Envoy.
        """
        self.check_stop("stopped-asyncio")

    def test_stopWithUvloop(self):
        """
        On SIGTERM, a worker on uvloop closes WebSockets with the code 1012, finishes open requests, ends the
        application's lifespan and logs no error, natively and behind Envoy.
        """
        self.check_stop("stopped-uvloop")

    def test_killed(self):
        """
        The open requests of a killed worker get the status 503 if they pass an Envoy. A direct caller of a native
        server loses its connection instead, which the manual lists.
        """

        def kill(server):
            uploads = self.begin_uploads(server)
            server.process.kill()
            return {way: status_or_lost(lambda one=one: read_response(one)) for way, one in uploads.items()}

        native, envoy = map(kill, self.servers.pair("killed"))
        self.assertEqual(envoy, dict.fromkeys(SOCKETS, 503))
        self.assertEqual(native, {**envoy, "direct": "lost"})
        self.assertListed("instead of 503")


class ListedDifferenceTests(ComparisonTestCase):
    """Each of these differences exists, and the manual names it."""

    def assertDiffers(self, words, look, native, envoy, pair="asgi"):
        self.assertEqual(self.observe(look, pair, "direct"), (native, envoy))
        self.assertListed(words)

    def received(self, names, *headers):
        """Return a function that sends headers, and returns those of the names that the application gets."""
        return lambda caller: names & dict(read_response(caller.send("GET /", *headers)).json()["headers"]).keys()

    def status(self, *request, **options):
        """Return a function that sends a request, and returns its status."""
        return lambda caller: read_response(caller.send(*request, **options)).status

    def test_headersThatAreNotCompared(self):
        """The manual's list of differences names each header that these comparisons ignore."""
        for name in (*REQUEST_HEADERS, *RESPONSE_HEADERS):
            self.assertListed(f"`{name}`")

    def test_addedHeaders(self):
        """Envoy adds C{x-request-id} and C{x-forwarded-proto} to a request, and a native server does not."""
        names = {"x-request-id", "x-forwarded-proto"}
        self.assertDiffers("`x-forwarded-proto`", self.received(names), set(), names)

    def test_removedHeaders(self):
        """Envoy removes hop-by-hop headers and C{x-envoy-internal}, and a native server passes them on."""
        names = {"connection", "keep-alive", "x-envoy-internal"}
        look = self.received(names, "Connection: keep-alive", "Keep-Alive: 5", "X-Envoy-Internal: true")
        self.assertDiffers("hop-by-hop", look, names, set())

    def test_certificateHeaderWithTCP(self):
        """
        With the protocol C{tcp}, the application gets C{x-forwarded-client-cert} from a native server, but not from
        Envoy.
        """
        names = {"x-forwarded-client-cert"}
        self.assertDiffers("also with `tcp`", self.received(names), names, set(), "tcp")

    def test_forwardedAddress(self):
        """The address in C{X-Forwarded-For} becomes the client's address behind Envoy, but not natively."""

        def look(caller):
            return read_response(caller.send("GET /", "X-Forwarded-For: 192.0.2.1")).json()["client"][0] == "192.0.2.1"

        self.assertDiffers("`x-forwarded-for`", look, False, True)

    def test_invalidScheme(self):
        """With an invalid C{X-Forwarded-Proto}, the application sees C{https} natively and C{http} behind Envoy."""

        def look(caller):
            return read_response(caller.send("GET /", "X-Forwarded-Proto: ftp")).json()["scheme"]

        self.assertDiffers("an invalid `x-forwarded-proto`", look, "https", "http")

    def test_version(self):
        """
        For an HTTP/1.1 request to an C{http2} service, the application sees the version 1.1 natively and 2 behind
        Envoy.
        """

        def look(caller):
            return read_response(caller.send("GET /")).json()["http_version"]

        self.assertDiffers("HTTP version", look, "1.1", "2", "http2")

    def test_http10(self):
        """A native server answers an HTTP/1.0 request with 200, and Envoy refuses it with 426."""
        self.assertDiffers("HTTP/1.0", self.status("GET /", version="1.0"), 200, 426)

    def test_unknownMethod(self):
        """A native server answers a request with an unknown method with 200, and Envoy refuses it with 400."""
        self.assertDiffers("unknown methods", self.status("BREW /"), 200, 400)

    def test_unknownUpgrade(self):
        """A native server answers a request for an unknown upgrade with 200, and Envoy refuses it with 403."""
        self.assertDiffers("upgrades", self.status("GET /", "Connection: upgrade", "Upgrade: other"), 200, 403)

    def test_manyHeaders(self):
        """A native server answers a request with more than 100 headers with 200, and Envoy refuses it with 431."""
        self.assertDiffers("100 headers", self.status("GET /", *["X-A: 1"] * 101), 200, 431, "wsgi")

    def test_bodyWithUpgrade(self):
        """
        The body of a direct request with C{Upgrade: h2c} reaches a WSGI application behind Envoy, but not natively.
        Through the caller's sidecar, the body reaches both.
        """

        def look(caller):
            headers = ("Connection: upgrade", "Upgrade: h2c", "Content-Length: 2")
            return read_response(caller.send("POST /echo", *headers, body="ab")).body == b"ab"

        self.assertDiffers("`Upgrade: h2c`", look, False, True, "wsgi")
        self.assertBoth(look, True, ["wsgi"], ["sidecar"])
