"""The agent for twisted.web, with servers of the mesh in a cluster in memory."""

import socket
from io import BytesIO

from twisted.internet.defer import CancelledError
from twisted.internet.error import ConnectError
from twisted.internet.task import Cooperator
from twisted.web.client import FileBodyProducer, ResponseNeverReceived
from twisted.web.http_headers import Headers
from twisted.web.iweb import IAgent
from twisted.web.server import Site
from zope.interface.verify import verifyObject

from tests import slow
from tests.client.mesh_programs import Page, ProgramsTestCase
from txconsul.client.mesh.transport import CheckedTransport
from txconsul.client.web.pools import IDLE_SECONDS
from txconsul.client.web.twisted import MeshAgent

URL = b"http://db.service.consul/"


@slow
class MeshAgentTests(ProgramsTestCase):
    def setUp(self):
        super().setUp()
        self.http = MeshAgent(self.cluster.clock, source="web", make_client=lambda: self.client("web"))

    def serve_page(self, version="stable", number=8443):
        site = Site(page := Page(version), reactor=self.cluster.clock)
        port = self.successResultOf(self.listen("db", number, site, meta={"version": version}))
        self.addCleanup(lambda: self.cluster.result(port.stopListening()))
        self.cluster.advance(4)
        return page

    def send(self, url=URL, method=b"GET", **more):
        """Send a request, and return the version of the instance that has responded."""
        return self.cluster.result(self.http.request(method, url, **more)).headers.getRawHeaders("Version")[0]

    def split(self, **weights):
        splits = [{"ServiceSubset": name, "Weight": weight} for name, weight in weights.items()]
        self.write("service-splitter", "db", Splits=splits)
        self.cluster.advance(2)

    def test_interface(self):
        verifyObject(IAgent, self.http)

    @slow
    def test_splitter(self):
        """Each request follows the splitter, also after a rollback, over one connection to each instance."""
        pages = self.serve_page(), self.serve_page("canary", 8444)
        self.write("service-defaults", "db", Protocol="http")
        subsets = {page.version: {"Filter": f"Service.Meta.version == {page.version}"} for page in pages}
        self.write("service-resolver", "db", Subsets=subsets)
        self.split(stable=50, canary=50)
        self.assertEqual({self.send() for _ in range(40)}, {"stable", "canary"})
        self.split(stable=100)
        self.assertEqual({self.send() for _ in range(20)}, {"stable"})
        self.assertEqual([len(set(page.seen)) for page in pages], [1, 1])

    def test_scheme(self):
        """The instance gets the URL's scheme, unless the caller names another. The caller's headers do not change."""
        page, headers = self.serve_page(), Headers()
        self.send(URL.replace(b"http", b"https"), headers=headers)
        self.send(headers=Headers({"X-Forwarded-Proto": ["own"]}))
        self.assertEqual(([scheme for _, scheme, _ in page.seen], headers), (["https", "own"], Headers()))

    def test_otherService(self):
        """A service gets no request that is meant for another one at its address, even over an open connection."""
        page = self.serve_page()
        self.claim("bank", 8443)
        self.send()
        error = self.assertRaises(ConnectError, self.send, b"http://bank.service.consul/")
        self.assertIn("/svc/db answers instead of", str(error))
        self.assertEqual(len(page.seen), 1)

    def test_otherHost(self):
        """A host that is no service is refused, with an example of one."""
        for url in b"http://db/", b"https://db.test/":
            self.assertIn("as http://web.service.consul/ does", str(self.assertRaises(ConnectError, self.send, url)))

    def test_withoutSource(self):
        """An agent without a source is refused, since it would not use the mesh."""
        for source in "", None:
            self.assertRaises(ValueError, MeshAgent, None, source=source, make_client=lambda: self.client("web"))

    def test_noInstance(self):
        self.assertIn("service 'db' has no healthy instance", str(self.assertRaises(ConnectError, self.send)))

    def test_silentAgent(self):
        """A request fails after the timeout if the agent does not respond."""
        self.agent.pause(60)
        self.assertIn("'db' cannot be looked up", str(self.assertRaises(ConnectError, self.send)))

    def test_unreachableInstance(self):
        """A request that was not sent goes to the next instance, also with a body."""
        self.serve_page()
        self.claim("db", 9)
        cooperator = Cooperator(scheduler=lambda step: self.cluster.clock.callLater(0, step))
        for _ in range(10):
            self.assertEqual(self.send(method=b"POST", bodyProducer=FileBodyProducer(BytesIO(), cooperator)), "stable")

    def test_lostConnection(self):
        """After a lost connection, only a request without an effect is repeated."""
        page = self.serve_page()
        self.send(method=b"HEAD")
        for method in b"DELETE", b"GET":
            self.assertRaises(ResponseNeverReceived, self.send, URL + b"drop", method)
        self.assertEqual([method for method, _, _ in page.seen], [b"HEAD", b"DELETE", b"GET", b"GET", b"GET"])

    def test_cancel(self):
        """A request can be cancelled at each step, and is not repeated."""
        page = self.serve_page()
        for step in range(100):
            request = self.http.request(b"GET", URL + b"wait")
            self.cluster.advance(step * 0.0002)
            request.cancel()
            self.assertRaises(CancelledError, self.cluster.result, request, 1)
            if page.seen:
                break
        self.cluster.advance(1)
        self.assertEqual(len(page.seen), 1)

    def idle_transport(self):
        (connection,) = (one for pool in self.http._pools.all() for idle in pool._connections.values() for one in idle)
        return connection.transport

    def test_longIdle(self):
        """A connection is not used again after its idle time, even if the reactor has not run since."""
        page = self.serve_page()
        self.send()
        self.cluster.advance(IDLE_SECONDS - 1)
        self.send()
        self.cluster.clock.now += IDLE_SECONDS + 0.1
        self.send()
        self.assertEqual([port == page.seen[0][2] for _, _, port in page.seen], [True, True, False])

    def test_unreadEnd(self):
        """A connection is not used again if its end has arrived, but the reactor has not read that yet."""
        page, (near, far) = self.serve_page(), map(self.enterContext, socket.socketpair())
        self.send()
        self.idle_transport().transport.fileno = near.fileno
        self.send()
        far.close()
        self.send()
        self.assertEqual([port == page.seen[0][2] for _, _, port in page.seen], [True, True, False])

    def test_frozenInstance(self):
        """C{close} does not wait for an instance that reads nothing."""
        self.serve_page()
        self.send()
        self.patch(CheckedTransport, "dataReceived", lambda transport, data: None)
        self.cluster.result(self.http.close(), 1)

    def test_close(self):
        """C{close} ends the connections, and the agent can be used again."""
        page = self.serve_page()
        self.send()
        self.cluster.result(self.http.close())
        self.send()
        self.assertEqual(len(set(page.seen)), 2)
