"""The shares, open files and metrics of a server's relays. The server is that of the open datacenter dc1."""

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.testing import StringTransport

from tests.agent.configuring import ConfigurationTestCase
from txconsul.agent.dial_out import relay_counts, relays
from txconsul.agent.dial_out.relays import Relays
from txconsul.agent.dial_out.targets import OPEN_SECONDS, LinkTarget, NoWay
from txconsul.agent.listeners.limited_network import RELAYS, LimitedNetwork
from txconsul.metrics.metrics import Metrics
from txconsul.testing import MemoryCluster

TILL = LinkTarget("dc3", "node", "till")


class RelaysTestCase(ConfigurationTestCase):
    """Relays of 16 mesh connections at most. All datacenters but dc1 and dc9 are closed."""

    def setUp(self):
        super().setUp()
        self.patch(relays, "MESH_RELAYS_MAX", 16)
        self.cluster = MemoryCluster(0)
        configuration = self.load("-server", "-bind=10.0.0.1")
        self.network = LimitedNetwork(self.cluster.wire.host("server", "10.0.0.1"), configuration)
        self.network.divide(65536)
        self.metrics = Metrics()
        self.forwarded = []
        self.is_silent = False
        self.relays = Relays("dc1", self.network, self.metrics, None, self.connect, lambda name: name != "dc9")

    async def connect(self, target, protocol):
        self.forwarded.append(target)
        if self.is_silent:
            await Deferred()
        protocol.makeConnection(StringTransport(lenient=True))

    def serve(self, datacenter, target=TILL):
        return Deferred.fromCoroutine(self.relays.serve(LinkTarget(datacenter, "caller"), target))

    def fill(self, datacenter, target=TILL):
        """Ask until a request is refused, which must happen at once. Return the other requests."""
        requests = []
        while not hasattr(getattr(request := self.serve(datacenter, target), "result", None), "trap"):
            requests.append(request)
        self.refusal = self.failureResultOf(request, NoWay).getErrorMessage()
        return requests


class SiteShareTests(RelaysTestCase):
    def test_halfOfTheRest(self):
        """Each site gets half of the relays that the others leave."""
        self.assertEqual([len(self.fill(name)) for name in ("dc2", "dc4", "dc5")], [8, 4, 2])

    def test_ownAgents(self):
        """The calls of this datacenter's agents count for the site that they call."""
        self.assertEqual([len(self.fill("dc1", LinkTarget(name, "node", "till"))) for name in ("dc2", "dc3")], [8, 4])

    def test_unfinishedRequests(self):
        """Requests that never finish count for their site, until they are cancelled."""
        self.is_silent = True
        requests = self.fill("dc2")
        for request in requests:
            request.addErrback(lambda reason: None).cancel()
        self.assertEqual((len(requests), len(self.fill("dc2"))), (8, 8))

    def test_ended(self):
        """A relay is free again when its caller's connection does not come, and the other one has ended."""
        for request in self.fill("dc2"):
            near = self.successResultOf(request)
            far = near.relay.far
            near.discard()
            far.connectionLost()
        self.assertEqual((self.network.share(RELAYS).count, len(self.fill("dc2"))), (0, 8))

    def test_servers(self):
        """A site whose mesh calls have its share still reaches other sites' servers, up to another limit."""
        self.relays._servers._maximum = 6
        self.assertEqual((len(self.fill("dc2")), len(self.fill("dc2", LinkTarget("dc3", "server")))), (8, 3))

    def test_originIsPassedOn(self):
        """A forwarded request for an instance names its site, whichever the caller has named."""
        for caller in ("dc2", "dc1"):
            self.serve(caller, LinkTarget("dc3", "node", "till", origin="dc4"))
        self.serve("dc2", LinkTarget("dc3", "server"))
        self.assertEqual([target.origin for target in self.forwarded], ["dc2", "", ""])

    def test_originOfOpenServer(self):
        """A request that an open server has passed on counts for the site from which it comes."""
        self.fill("dc9", LinkTarget("dc3", "node", "till", origin="dc2"))
        self.assertEqual((len(self.fill("dc2")), len(self.fill("dc9"))), (0, 4))

    def test_stop(self):
        """A stopping server aborts its relays."""
        far = self.successResultOf(self.serve("dc2")).relay.far
        self.relays.stopService()
        self.assertTrue(far.transport.disconnected)


class ForwardedRequestTests(RelaysTestCase):
    """Three requests of dc2 to a site that does not respond. Two may be unanswered."""

    def setUp(self):
        super().setUp()
        self.patch(relays, "FORWARDED_MAX", 2)
        self.is_silent = True
        self.requests = [self.serve("dc2") for _ in range(3)]

    def test_othersPass(self):
        """The third request waits, and another site's request is passed on."""
        self.serve("dc4")
        self.assertEqual([target.origin for target in self.forwarded], ["dc2", "dc2", "dc4"])

    def test_takesFreePlace(self):
        """A waiting request is passed on when an earlier one has ended."""
        self.requests[0].addErrback(lambda reason: None).cancel()
        self.cluster.advance(0.1)
        self.assertEqual(len(self.forwarded), 3)

    def test_refusedInTime(self):
        """A request that gets no place is refused before its caller gives up, and frees its relay."""
        self.cluster.advance(OPEN_SECONDS - 1)
        self.failureResultOf(self.requests.pop(), NoWay)
        self.assertEqual(self.network.share(RELAYS).count, 4)


class RelayFileTests(RelaysTestCase):
    def test_fewFiles(self):
        """With few open files, a site gets half of the relays that fit, and the refusal names that limit."""
        self.network.divide(40)
        fitting = self.network.files_left(self.network.share(RELAYS)) // 2
        self.assertEqual((fitting, len(self.fill("dc2"))), (6, 3))
        self.assertIn("limit of open files", self.refusal)

    def test_leavesServerPort(self):
        """A connection that the server port has accepted counts only for the relays, once it is relayed."""
        near = self.successResultOf(self.serve("dc2"))
        far, port = near.relay.far, self.network._limits["RPC"]
        self.network.listen("tcp:8300:interface=10.0.0.1", Factory.forProtocol(lambda: near))
        caller = self.cluster.result(self.cluster.client.connect("tcp:10.0.0.1:8300", Factory.forProtocol(Protocol)))
        self.cluster.advance(1)
        self.assertEqual((port.count, self.network.share(RELAYS).count), (0, 2))
        caller.transport.loseConnection()
        self.cluster.advance(1)
        far.connectionLost()
        self.assertEqual((port.count, self.network.share(RELAYS).count), (0, 0))


class RelayMetricTests(RelaysTestCase):
    def values(self, datacenter):
        labels = {"datacenter": datacenter, "kind": "mesh"}
        names = ("connections", "rx_bytes", "tx_bytes", "refused")
        counts = {name: self.metrics.counter(f"dial_out.relay.{name}", **labels).count for name in names}
        return counts | {"open": self.metrics.level("dial_out.relay.open", **labels).value}

    def call(self, datacenter):
        """Send one byte and get two. Return both ends."""
        near = self.successResultOf(self.serve(datacenter))
        near.makeConnection(StringTransport(lenient=True))
        near.dataReceived(b"?")
        near.relay.far.dataReceived(b"ok")
        return near, near.relay.far

    def test_fromSite(self):
        """A site's call counts for that site, and is open until both connections have ended."""
        ends = self.call("dc2")
        self.assertEqual(self.values("dc2"), {"connections": 1, "rx_bytes": 1, "tx_bytes": 2, "refused": 0, "open": 1})
        for end in ends:
            end.connectionLost()
        self.assertEqual(self.values("dc2")["open"], 0)

    def test_toSite(self):
        """In a call of this datacenter's agent, the response counts as received from the site."""
        self.call("dc1")
        self.assertEqual(self.values("dc3"), {"connections": 1, "rx_bytes": 2, "tx_bytes": 1, "refused": 0, "open": 1})

    def test_refused(self):
        """A refusal counts for its site."""
        self.fill("dc2")
        self.assertEqual(self.values("dc2")["refused"], 1)

    def test_boundedLabels(self):
        """Sites beyond the limit share one series."""
        self.patch(relay_counts, "DATACENTERS_MAX", 1)
        for name in ("dc2", "dc4", "dc5", "dc2"):
            self.call(name)
        self.assertEqual([self.values(name)["connections"] for name in ("dc2", "dc4", "(other)")], [2, 0, 2])
