"""Programs without a proxy, whose other side keeps its old certificate and its connections after a drop of roots."""

import ssl
from functools import partial
from random import Random
from types import SimpleNamespace

from twisted.web.client import ResponseNeverReceived
from twisted.web.server import Site

from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, run_ca
from tests.agent.cluster.memory_mesh import ACL
from tests.client.mesh.roots import OLD, verified_by
from tests.client.mesh_programs import Page, ProgramsTestCase
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.proxy import BuiltinProxy
from txconsul.cli.proxy.settings import BuiltinProxySettings, UpstreamPort
from txconsul.client.mesh.admission import CallerAdmission
from txconsul.client.mesh.credentials import MeshIdentity
from txconsul.client.mesh.data_plane import UNUSED_SECONDS
from txconsul.client.mesh.lockout import CALLER_SECONDS, Verification
from txconsul.client.mesh.ssl_contexts import LockoutCheck
from txconsul.client.mesh.subscriber import Subscriber
from txconsul.client.mesh.upstream_connections import UpstreamConnections
from txconsul.client.web.twisted import MeshAgent
from txconsul.net.http_client.agent_settings import ClientSettings

URL = b"http://db.service.consul/"


class LockoutTestCase(ProgramsTestCase):
    def ca(self, *words):
        self.assertEqual(run_ca(self, self.cluster, self.agent, *words, token=ACL["tokens"]["agent"]).status, 0)
        self.cluster.advance(1)


@slow
class RefusedTokenTests(LockoutTestCase):
    """Connections outlast the token of a program, but not a drop of old roots."""

    def assertEndsWithDrop(self, service, *, restarts_agent, call=None):
        self.serve()
        caller = (call or self.call)()
        self.ca("replace-key")
        self.cluster.advance(60)
        token = self.ask("GET", f"acl/token/self?token={self.token(service)}").json()
        self.ask("DELETE", f"acl/token/{token['AccessorID']}")
        if restarts_agent:  # it then refuses the whole stream
            self.agent.kill()
            self.agent.start()
        self.cluster.advance(60)
        self.assertFalse(caller.is_lost)
        self.ca("distrust", "-force", "-timeout=5s")
        self.cluster.advance(CALLER_SECONDS + 3)
        self.assertTrue(caller.is_lost)

    def test_caller(self):
        """A caller whose stream is still open closes its connection."""
        self.patch(CallerAdmission, "_close", lambda admission, transports: None)
        self.assertEndsWithDrop("web", restarts_agent=False)

    def test_callerWithoutStream(self):
        """A caller that gets no stream closes its connection."""
        self.patch(CallerAdmission, "_close", lambda admission, transports: None)
        self.assertEndsWithDrop("web", restarts_agent=True)

    def test_builtinProxy(self):
        """A built-in proxy closes its connection to an upstream."""

        def call_by_proxy():
            agent = ProxyAgent(self.host, ClientSettings(f"{self.agent.address}:8500", token=self.token("web")))
            settings = BuiltinProxySettings("web", None, (UpstreamPort("db", 8181),))
            proxy = BuiltinProxy(agent, Random(1), self.host.clock.seconds, settings=settings, files=1024)
            proxy.startService()
            self.addCleanup(lambda: self.cluster.result(proxy.stopService()))
            self.cluster.advance(3)
            return self.call(SimpleNamespace(connect=partial(self.host.connect, "tcp:127.0.0.1:8181")))

        self.patch(CallerAdmission, "_close", lambda admission, transports: None)
        self.assertEndsWithDrop("web", restarts_agent=True, call=call_by_proxy)

    def test_library(self):
        """A connection of httpx or requests fails at its next read, although it holds no subscription."""
        lockout = LockoutCheck(Subscriber(self.client("web")._connection), MeshIdentity("web"))
        verification = verified_by(OLD)
        self.ca("replace-key")
        token = self.ask("GET", f"acl/token/self?token={self.token('web')}").json()
        self.ask("DELETE", f"acl/token/{token['AccessorID']}")
        lockout.check(verification)
        self.ca("distrust", "-force", "-timeout=5s")
        self.cluster.advance(CALLER_SECONDS + 3)
        self.assertRaises(ssl.SSLError, lockout.check, verification)

    def test_server(self):
        """A server whose stream is still open closes its connection."""
        self.patch(UpstreamConnections, "review", lambda connections, roots: None)
        self.assertEndsWithDrop("db", restarts_agent=False)

    def test_serverWithoutStream(self):
        """A server that gets no stream closes its connection."""
        self.patch(UpstreamConnections, "review", lambda connections, roots: None)
        self.assertEndsWithDrop("db", restarts_agent=True)


@slow
class DroppedRootsTests(LockoutTestCase):
    def setUp(self):
        super().setUp()
        self.patch(CallerAdmission, "_close", lambda admission, transports: None)

    def test_endpoint(self):
        """A drop closes a connection, even if the caller has made no other for a long time. A later one stays."""
        self.serve()
        first = self.call(endpoint := self.endpoint())
        self.cluster.advance(UNUSED_SECONDS + 60)
        self.ca(*LOCK_OUT)
        self.cluster.advance(CALLER_SECONDS)
        second = self.call(endpoint)
        self.assertEqual((first.is_lost, second.is_lost, second.heard), (True, False, b"HELLO"))

    def test_newRoot(self):
        """A new root and the renewal of the certificates close nothing."""
        self.serve()
        caller = self.call()
        self.ca("replace-key")
        self.cluster.advance(60)
        self.assertFalse(caller.is_lost)

    def test_dropDuringHandshake(self):
        """No protocol is made for a connection that was verified by roots which have been dropped since."""
        self.serve()
        self.patch(Verification, "is_locked_out", lambda verification, roots: True)
        self.assertNoConnection("old roots were dropped during the handshake")

    def test_subscriptionsEnd(self):
        """The subscriptions of a closed client end with its last connection."""
        self.serve()
        caller = self.call(endpoint := self.endpoint())
        plane = endpoint._subscriber.plane
        self.cluster.result(endpoint._client.close())
        caller.transport.loseConnection()
        self.cluster.advance(1)
        self.assertEqual(plane.subscriptions, {})

    def test_agent(self):
        """A drop ends a request of a L{MeshAgent} to an instance with an old certificate, and none to a renewed one."""
        port = self.successResultOf(self.listen("db", 8443, Site(Page("1"), reactor=self.cluster.clock)))
        self.addCleanup(lambda: self.cluster.result(port.stopListening()))
        self.cluster.advance(4)
        http = MeshAgent(self.cluster.clock, source="web", make_client=lambda: self.client("web"))
        old = http.request(b"POST", URL + b"wait")
        self.cluster.advance(1)
        self.ca("replace-key")
        self.cluster.advance(40)
        renewed = http.request(b"POST", URL + b"wait")
        self.cluster.advance(1)
        self.assertNoResult(old)
        self.ca("distrust")
        self.cluster.advance(CALLER_SECONDS)
        self.failureResultOf(old, ResponseNeverReceived)
        self.assertNoResult(renewed)
