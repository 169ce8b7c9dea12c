"""Servers at addresses that the WAN pool still lists for servers of another datacenter."""

from collections import Counter

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.transports.mesh_gateway.datacenters import FederationTestCase
from txconsul.api.rpc.endpoint import RPCEndpoint
from txconsul.errors import BadRequest
from txconsul.testing import MemoryCluster

#: A request that has reached more servers is in a loop.
HOPS_MAX = 10


@slow
class ReusedAddressTests(SynchronousTestCase):
    """Servers of dc2 are replaced by servers of other datacenters, without TLS."""

    def begin(self, servers):
        """Start one server in dc1, and several in dc2."""
        self.hops = 0
        serve, calls = RPCEndpoint.serve, Counter()

        def count(endpoint, method, body, *arguments, **keywords):
            self.hops += b"wanted" in body
            key = int(self.cluster.clock.now), method, body
            calls[key] += 1
            if calls[key] > 10 * HOPS_MAX:  # end a loop, also one of the agents' own calls, so that no test hangs
                raise BadRequest("a loop")
            return serve(endpoint, method, body, *arguments, **keywords)

        self.patch(RPCEndpoint, "serve", count)
        self.cluster = MemoryCluster(datacenters=("dc1", "dc2"))
        for _ in range(servers - 1):
            self.cluster.add(datacenter="dc2")
        self.first, *self.servers = self.cluster.servers
        self.cluster.start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(15)

    def replace(self, servers, datacenters, *, is_new=False):
        """Restart servers in other datacenters, with their node IDs or as new nodes."""
        for server in servers:
            server.kill()
        for server, datacenter in zip(servers, datacenters, strict=True):
            server.rebuild(f"{server.node_id[:-4]}0000" if is_new else server.node_id)
            server.configuration |= {"datacenter": datacenter, "bootstrap_expect": 1, "retry_join": []}
            if is_new:
                server.configuration["node_name"] = f"new-{server.name}"
            server.start()
        self.cluster.advance(5)

    def read(self, agent, datacenter="dc2"):
        self.hops = 0
        response = agent.ask("GET", f"/v1/kv/wanted?raw&stale&dc={datacenter}")
        self.assertLessEqual(self.hops, HOPS_MAX)
        return response.text

    def assertNoPath(self):
        """Assert that requests for dc2 fail at each server, before and after gossip has found its servers failed."""
        for seconds in (0, 120):
            self.cluster.advance(seconds)
            for server in self.cluster.servers:
                self.assertIn("No path to datacenter", self.read(server))

    def test_renamed(self):
        """A server does not forward requests for its former datacenter to itself."""
        self.begin(1)
        self.replace(self.servers, ["dc3"])
        self.assertNoPath()

    def test_severalRenamed(self):
        """Renamed servers do not forward requests for their former datacenter to each other."""
        self.begin(3)
        self.replace(self.servers, ["dc3", "dc4", "dc5"])
        self.assertNoPath()

    def test_takenOver(self):
        """A new server at the address of a dead one does not forward requests for that one's datacenter to itself."""
        self.begin(1)
        self.replace(self.servers, ["dc3"], is_new=True)
        self.assertNoPath()

    def test_remainingServers(self):
        """A server at the address of a dead one forwards requests to the remaining servers of that one's datacenter."""
        self.begin(3)
        self.first.ask("PUT", "/v1/kv/wanted?dc=dc2", b"2")
        self.replace(self.servers[2:], ["dc3"], is_new=True)
        self.assertEqual((self.read(self.servers[2]), self.hops), ("2", 1))

    def test_returned(self):
        """A server is used again when it has its address back."""
        self.begin(2)
        renamed, returning = self.servers
        self.replace(self.servers, ["dc3", "dc4"])
        self.replace([returning], ["dc2"])
        self.cluster.advance(120)
        returning.ask("PUT", "/v1/kv/wanted", b"2")
        self.assertEqual(self.read(renamed), "2")


@slow
class OverlappingAddressTests(FederationTestCase):
    """Datacenters behind mesh gateways may use the same private addresses."""

    def test_sameAddress(self):
        """Two servers that advertise the same address forward requests to each other."""
        self.prepare(1)
        for server in self.cluster.servers:
            server.configuration["advertise_addr_wan"] = "192.168.0.1"
        self.federate()
        for here, there in (("dc1", "dc2"), ("dc2", "dc1")):
            response = self.request(self.server_of(here), "GET", f"catalog/service/consul?dc={there}")
            self.assertEqual(response.json()[0]["Datacenter"], there)
