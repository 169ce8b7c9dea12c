"""No imported data is lost or left over when a stream, an import or a deletion is interrupted."""

from tests import slow
from tests.clusters import MemoryClusterTestCase


@slow
class InterruptionTests(MemoryClusterTestCase):
    """The cluster C{one} has just exported ten instances to C{two}, which has a slow disk."""

    def setUp(self):
        self.start(datacenters=("dc1", "dc2"), seconds=5)
        self.one, self.two = self.cluster.servers
        token = self.one.ask("POST", "/v1/peering/token", {"PeerName": "two"}).json()
        self.request = {"PeerName": "one", **token}
        self.two.ask("POST", "/v1/peering/establish", self.request)
        web = {"Service": "web", "Port": 80, "Connect": {"Native": True}}
        for number in range(10):
            self.one.ask("PUT", "/v1/catalog/register", {"Node": f"n{number}", "Address": "10.9.0.1", "Service": web})
        self.cluster.advance(1)
        self.two.disk.sync_seconds = lambda: 0.1
        services = [{"Name": "web", "Consumers": [{"Peer": "two"}]}]
        self.one.ask("PUT", "/v1/config", {"Kind": "exported-services", "Name": "default", "Services": services})

    def imported(self, kind="service"):
        return len(self.two.ask("GET", f"/v1/health/{kind}/web?peer=one").json())

    def test_usedToken(self):
        """A token that is refused, or cannot be tried while the peer is down, does not change the peering."""
        self.cluster.until(self.imported, 10)
        peerings = self.two.agent.context.store.peerings
        before = peerings.by_name("one")
        for interrupt in (lambda: None, self.one.kill):
            interrupt()
            self.cluster.advance(1)
            self.assertEqual(self.two.ask("POST", "/v1/peering/establish", self.request).status, 500)
            self.assertEqual(peerings.by_name("one"), before)

    def test_failingAtNewLeader(self):
        """A lost connection is shown as such on both sides, also by leaders that have never had it."""
        self.cluster.until(self.imported, 10)
        self.cluster.part([self.one.name], [self.two.name])
        for server in self.cluster.servers:
            server.kill()
        self.cluster.start()
        states = [server.ask("GET", "/v1/peerings").json()[0]["State"] for server in self.cluster.servers]
        self.assertEqual(states, ["FAILING", "FAILING"])

    def test_lastGateway(self):
        """The peer learns that the last mesh gateway has gone while there was no stream."""
        self.one.ask("PUT", "/v1/agent/service/register", {"Kind": "mesh-gateway", "Name": "mesh", "Port": 8443})
        self.cluster.until(lambda: self.imported("connect"), 10)
        self.two.kill()
        self.one.ask("PUT", "/v1/agent/service/deregister/mesh")
        self.cluster.advance(2)
        self.two.start()
        self.cluster.advance(20)
        self.assertEqual(self.imported("connect"), 0)

    def remove_instances(self):
        """Remove all instances of the service, while a proxy and a mesh gateway stay."""
        proxy = {"Kind": "connect-proxy", "Name": "proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}
        for service in (proxy, {"Kind": "mesh-gateway", "Name": "mesh", "Port": 8443}):
            self.one.ask("PUT", "/v1/agent/service/register", service)
        self.cluster.until(self.virtual_address, 10)
        for number in range(10):
            self.one.ask("PUT", "/v1/catalog/deregister", {"Node": f"n{number}"})
        self.cluster.until(lambda: not self.imported(), 10)

    def leave_addresses(self):
        """Stop the peer's correction of virtual addresses."""
        self.two.agent.server.duties.getServiceNamed("virtual-addresses").stopService()

    def virtual_address(self):
        return self.two.agent.context.store.virtual_ips.of_service("web", "one")

    def test_addressAfterReturn(self):
        """A peer whose leader does not correct addresses, as in Consul, assigns one when an instance returns."""
        self.leave_addresses()
        self.remove_instances()
        self.cluster.advance(3)
        self.assertEqual(self.virtual_address(), "")
        self.one.ask("PUT", "/v1/agent/service/register", {"Name": "web"})
        self.cluster.until(self.virtual_address, 10)

    def test_addressOfResolver(self):
        """A service with a resolver has a virtual address at the peer also after its last instance has gone."""
        self.leave_addresses()
        self.one.ask("PUT", "/v1/config", {"Kind": "service-resolver", "Name": "web"})
        self.remove_instances()
        self.cluster.until(self.virtual_address, 10)

    def test_deletedDuringImport(self):
        """An instance that is being written when the peering is deleted is deleted too."""
        self.cluster.until(self.imported, 10)
        self.two.ask("DELETE", "/v1/peering/one")
        self.cluster.advance(5)
        self.assertEqual(self.imported(), 0)

    def test_deletedOnBothSides(self):
        """A peering can be deleted while its data is still being removed after the peer's deletion."""
        self.cluster.advance(3)
        self.one.ask("DELETE", "/v1/peering/two")
        self.cluster.until(lambda: self.imported() < 10, 10)
        self.two.ask("DELETE", "/v1/peering/one")
        self.cluster.advance(5)
        self.assertEqual(self.two.ask("GET", "/v1/peerings").json(), [])

    def test_establishedAgain(self):
        """The removal of a terminated peering's data ends when the peering is established again."""
        self.cluster.advance(3)
        self.one.ask("DELETE", "/v1/peering/two")
        self.cluster.advance(0.1)
        token = self.one.ask("POST", "/v1/peering/token", {"PeerName": "two"}).json()
        self.two.ask("POST", "/v1/peering/establish", {"PeerName": "one", **token})
        self.cluster.advance(10)
        self.assertEqual(self.imported(), 10)
