"""What a deny and a lockout do to open connections, for each way in which Python serves in the mesh."""

import ssl
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps
from importlib.util import find_spec

from tests.mesh.harness import MeshTestCase, new_address
from tests.mesh.harness.agent import new_directory
from tests.mesh.harness.uvicorn import start_uvicorn
from tests.mesh.lasting_callers import HTTP1Link, HTTP2Link
from tests.real.process import COMMAND
from txconsul.language.pem import certificates_in

APP = "tests.mesh.lasting_apps:asgi"
ENDED = "ended"
#: The outcomes for a caller that has lost its access: of an endless response, of a large one that it has not read, of
#: a request that the server is busy with, and of the next request on an idle connection. All other callers get 200.
OUTCOMES = {
    "deny": {
        "connections": {"endless": ENDED, "unread": ENDED, "busy": ENDED, "idle": ENDED},
        "requests": {"endless": ENDED, "unread": ENDED, "busy": ENDED, "idle": 403},
    },
    "lockout": {
        "connections": {"endless": ENDED, "busy": ENDED, "idle": ENDED},
        "requests": {"idle": ENDED, "busy": 200, "endless": 200},
    },
    "lockout, when the time for responses is over": {
        "connections": {"endless": ENDED, "busy": ENDED, "idle": ENDED},
        "requests": {"endless": ENDED, "busy": ENDED, "idle": ENDED},
    },
}
PATHS = {"idle": "/", "busy": "/", "endless": "/endless", "unread": "/large"}


def in_own_thread(function):
    """OpenSSL keeps errors for each thread, where that of a closed connection would fail the next one."""

    @wraps(function)
    def call(*arguments):
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(function, *arguments).result()

    return call


class Way:
    """One way to serve. @ivar judges: C{connections} or C{requests}."""

    def __init__(self, name, judges, address, link=HTTP1Link):
        self.name, self.judges = name, judges
        self.connect = partial(link, address)

    @in_own_thread
    def status(self, context, path="/"):
        """Return the outcome of one request on a new connection."""
        try:
            link = self.connect(context)
        except OSError:
            return ENDED
        with link.socket:
            return link.outcome(link.request(path))


class OpenConnection:
    """A connection in one of the states of L{OUTCOMES}."""

    def __init__(self, way, context, state):
        self.link, self._state = way.connect(context), state
        assert self.link.outcome(self.link.request("/")) == 200
        if state == "busy":
            self._request = self.link.begin(PATHS[state])
        elif state != "idle":
            self._request = self.link.request(PATHS[state])
            assert self.link.status(self._request) == 200

    @in_own_thread
    def wait_until_closed(self):
        while self.link.socket.recv(4096):
            pass

    @in_own_thread
    def outcome(self):
        """Let the connection go on. Only that of an idle or an endless one can be asked for again."""
        if self._state == "idle":
            self._request = self.link.request(PATHS["idle"])
        elif self._state == "busy":
            self.link.finish(self._request)
        return self.link.outcome(self._request)


class WithdrawnAccessTests(MeshTestCase):
    if find_spec("zttp") is None:
        skip = "zttp is not installed"

    def test_table(self):
        """
        Each way to serve ends the connections of a caller that has lost its access as L{OUTCOMES} says, and keeps
        those of another caller. All events share the servers, since each start of one is expensive.
        """
        self.mesh = cluster = self.new_cluster()
        cluster.allow("*", "web")
        self.start_servers()
        self.check("deny", self.context("denied"), self.context("allowed"), lambda: cluster.deny("denied", "web"))
        self.check_lockout("lockout", cutoff=3600)
        self.check_lockout("lockout, when the time for responses is over", cutoff=1.5)
        self.check_streams_of_one_connection()
        for name, process in cluster.processes.items():
            self.assertNotIn("Traceback", process.output, name)

    def start_servers(self):
        cluster, twisted, plain, proxy = self.mesh, new_address(), new_address(), new_address()
        start = partial(cluster.start_program, env=cluster.agent.environment(cluster.token("web")))
        ports = (f"mesh:web:tcp:{twisted.port}:interface={twisted.host}", f"tcp:{plain.port}:interface={plain.host}")
        site = ("web", "--class=tests.mesh.lasting_apps.Page", *(f"--listen={port}" for port in ports))
        start("twisted", sys.executable, "-m", "twisted", *site)
        start("proxy", *COMMAND, "connect", "proxy", "-service=web", f"-service-addr={plain}", f"-listen={proxy}")
        h11, _ = start_uvicorn(cluster, "web", APP, "--loop=asyncio", "--http=h11")
        httptools, _ = start_uvicorn(cluster, "web", APP, "--loop=uvloop", "--http=httptools")
        zttp, _ = start_uvicorn(cluster, "web", APP, "--http2")
        self.http2 = Way("uvicorn with HTTP/2", "requests", zttp, HTTP2Link)
        self.ways = [
            Way("Twisted", "connections", twisted),
            Way("the built-in proxy", "connections", proxy),
            Way("uvicorn with h11", "requests", h11),
            Way("uvicorn with httptools", "requests", httptools),
            Way("uvicorn with zttp", "requests", zttp),
            self.http2,
        ]

    def context(self, service):
        """Return the context of a new caller that all servers accept. It sends no cross-signed certificate."""
        leaf = self.mesh.agent.call("GET", f"/v1/agent/connect/ca/leaf/{service}")
        (file := new_directory() / "leaf.pem").write_text(
            f"{certificates_in(leaf['CertPEM'])[0]}\n{leaf['PrivateKeyPEM']}"
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(file)
        for way in self.ways:
            self.assertEventually(partial(way.status, context), 200)
        return context

    def open(self, way, context, state):
        connection = OpenConnection(way, context, state)
        self.addCleanup(connection.link.socket.close)
        return connection

    def check(self, event, losing, keeping, happen):
        """Open connections of two callers to each server, let an event happen, and compare their outcomes."""
        rows = [(way, OUTCOMES[event][way.judges]) for way in self.ways]
        lost = {(way, state): self.open(way, losing, state) for way, states in rows for state in states}
        kept = {(way, state): self.open(way, keeping, state) for way, state in lost if state != "unread"}
        happen()
        for way, expected in rows:
            first, *others = expected  # the first shows when the server has acted
            if first == "idle":  # a request would end it, since its response announces that
                lost[way, first].wait_until_closed()
            self.assertEventually(lost[way, first].outcome, expected[first])
            outcomes = {first: expected[first]} | {state: lost[way, state].outcome() for state in others}
            self.assertEqual(outcomes, expected, f"{event}: {way.name}")
        harmed = [(way.name, state) for (way, state), connection in kept.items() if connection.outcome() != 200]
        self.assertEqual(harmed, [], event)

    def check_lockout(self, event, cutoff):
        agent, old = self.mesh.agent, self.context(f"old-{int(cutoff)}")
        for way in self.ways:
            way.status(old, f"/cutoff?{cutoff}")
        agent.call("PUT", "/v1/connect/ca/rotation")
        drop = {"RootID": agent.call("GET", "/v1/connect/ca/roots")["ActiveRootID"]}
        renewed = self.context(f"renewed-{int(cutoff)}")
        self.check(event, old, renewed, lambda: agent.call("PUT", "/v1/connect/ca/distrust", drop))
        self.assertEqual({way.status(old) for way in self.ways}, {ENDED})

    def check_streams_of_one_connection(self):
        """With HTTP/2, a deny of one path leaves the connection's other streams alone."""
        link = self.http2.connect(self.context("shop"))
        self.addCleanup(link.socket.close)
        denied, allowed = link.request("/endless"), link.begin("/")
        self.assertEqual(link.outcome(denied), 200)
        self.mesh.write(Kind="service-defaults", Name="web", Protocol="http2")
        sources = [{"Name": "shop", "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}]}]
        self.mesh.write(Kind="service-intentions", Name="web", Sources=sources)
        self.assertEventually(lambda: link.outcome(denied), ENDED)
        link.finish(allowed)
        self.assertEqual([link.outcome(one) for one in (allowed, link.request("/"))], [200, 200])
