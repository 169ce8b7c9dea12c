"""Mesh calls between an office and a closed site, each with three servers and a client agent, during outages."""

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Factory, Protocol

from tests import slow
from tests.closed_sites import ClosedSitesTestCase
from txconsul.client import Client, MeshClientEndpoint, MeshServerEndpoint
from txconsul.net.endpoints import NetworkServerEndpoint

#: Seconds within which calls must work again.
RECOVERY_SECONDS = 10


class Greeting(Protocol):
    def connectionMade(self):
        self.transport.write(b"hello")


class Greeted(Protocol):
    def __init__(self):
        self.greeted = Deferred()

    def dataReceived(self, data):
        self.transport.loseConnection()
        self.greeted.callback(None)


@slow
class RelayOutageTests(ClosedSitesTestCase):
    def setUp(self):
        cluster = self.start_sites(servers=3, clients=1)
        entry = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "allow"}]}
        self.do("dc1", "PUT", "config", entry)
        self.endpoints = []
        for name, other in (("client1", "dc2"), ("dc2-client1", "dc1")):
            agent = cluster[name]
            client = Client("127.0.0.1:8500", network=agent.host_network, token=cluster.management_token)
            listener = NetworkServerEndpoint(agent.host_network, f"tcp:7000:interface={agent.address}")
            cluster.result(MeshServerEndpoint(client, "db", listener).listen(Factory.forProtocol(Greeting)))
            self.endpoints.append(MeshClientEndpoint(client, "db", source="web", datacenter=other))
        cluster.advance(5)
        self.assert_recovered("the start")

    async def call(self, endpoint):
        await (await endpoint.connect(Factory.forProtocol(Greeted))).greeted

    def assert_recovered(self, cause):
        """After the time for the recovery, with calls all along, each new call works at once in both directions."""
        for _ in range(RECOVERY_SECONDS):
            for endpoint in self.endpoints:
                Deferred.fromCoroutine(self.call(endpoint)).addErrback(lambda reason: None)
            self.cluster.advance(1)
        results = []
        for endpoint in self.endpoints * 8:
            Deferred.fromCoroutine(self.call(endpoint)).addBoth(results.append)
        self.cluster.advance(1)
        self.assertEqual(results, [None] * 16, cause)

    def test_killed(self):
        """Calls work again after the leader of either side has lost its power."""
        for datacenter in ("dc1", "dc2"):
            leader = self.cluster.leader(datacenter)
            leader.kill(silent=True)
            self.assert_recovered(leader.name)

    def test_cut(self):
        """Calls work again after a short and after a long cut of the site."""
        for seconds in (7, 40):
            self.cut_off("dc2")
            self.cluster.advance(seconds)
            self.cluster.mend()
            self.assert_recovered(f"a cut of {seconds} s")
