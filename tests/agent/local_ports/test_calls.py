"""Calls of Python programs between an office and a site that only dials out."""

from twisted.internet.protocol import Factory

from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, run_ca
from tests.client.mesh_programs import Capitals, Greeter
from tests.closed_sites import ClosedSitesTestCase
from txconsul.client import Client, MeshClientEndpoint, MeshServerEndpoint
from txconsul.net.endpoints import NetworkServerEndpoint
from txconsul.records.mesh.call_constants import PATH
from txconsul.testing.cache_disk import CacheDisk


@slow
class RelayedCallTests(ClosedSitesTestCase):
    """C{web} runs at the office's client agent, and may call C{till} at the site's."""

    def setUp(self):
        cluster = self.start_sites(clients=1)
        self.office, self.site = cluster["client1"], cluster["dc2-client1"]
        self.intend("allow")
        self.port = self.serve(self.site)

    def client(self, agent):
        return Client("127.0.0.1:8500", network=agent.host_network, token=self.cluster.management_token, environment={})

    def intend(self, action):
        entry = {"Kind": "service-intentions", "Name": "till", "Sources": [{"Name": "web", "Action": action}]}
        self.do("dc1", "PUT", "config", entry)
        self.cluster.advance(3)

    def serve(self, agent):
        plain = NetworkServerEndpoint(agent.host_network, f"tcp:7000:interface={agent.address}")
        port = self.cluster.result(
            MeshServerEndpoint(self.client(agent), "till", plain).listen(Factory.forProtocol(Capitals))
        )
        self.cluster.advance(4)
        return port

    def endpoint(self, datacenter="dc2"):
        return MeshClientEndpoint(self.client(self.office), "till", source="web", datacenter=datacenter)

    def call(self, endpoint):
        caller = self.cluster.result(endpoint.connect(Factory.forProtocol(Greeter)))
        self.cluster.advance(2)
        return caller

    def test_deny(self):
        """A deny ends a running call and refuses the next. The site records both calls with their caller."""
        endpoint = self.endpoint()
        allowed = self.call(endpoint)
        self.assertEqual((allowed.heard, allowed.is_lost), (b"HELLO", False))
        self.intend("deny")
        denied = self.call(endpoint)
        self.assertEqual((allowed.is_lost, denied.heard, denied.is_lost), (True, b"", True))
        self.cluster.advance(5)
        calls = self.do("dc2", "GET", PATH.removeprefix("/v1/")).json()["Calls"]
        seen = {(one["Source"], one["SourceDatacenter"], one["Destination"], one["Allowed"]) for one in calls}
        self.assertEqual(seen, {("web", "dc1", "till", True), ("web", "dc1", "till", False)})

    def test_lockout(self):
        """A lockout of the old roots ends a running call, and the next one works with new certificates."""
        endpoint = self.endpoint()
        old = self.call(endpoint)
        outcome = run_ca(self, self.cluster, self.office, *LOCK_OUT, token=self.cluster.management_token)
        self.assertEqual(outcome.status, 0, outcome)
        self.cluster.advance(5)
        self.assertEqual((old.heard, old.is_lost, self.call(endpoint).heard), (b"HELLO", True, b"HELLO"))

    def test_failover(self):
        """Calls fail over to the site while the office has no instance, and return when it has one."""
        resolver = {"Kind": "service-resolver", "Name": "till", "Failover": {"*": {"Datacenters": ["dc2"]}}}
        self.do("dc1", "PUT", "config", resolver)
        endpoint = self.endpoint("")
        self.assertEqual(self.call(endpoint).heard, b"HELLO")
        self.serve(self.cluster["server1"])
        self.assertEqual(self.call(endpoint).transport.getPeer().host, self.cluster["server1"].address)

    def test_restartWithoutServers(self):
        """An agent that restarts without servers gives a caller no stored instance of the site, until they return."""
        self.office.kill()
        self.office.cache_disk = CacheDisk()
        self.office.start()
        self.cluster.advance(3)
        self.call(self.endpoint())
        self.cluster.advance(10)
        self.kill("dc1")
        self.office.start()
        self.cluster.advance(3)
        path = "health/connect/till?dc=dc2&passing&cached&stale"
        self.assertIn(self.site.address, self.do("dc1", "GET", path).text)
        self.assertEqual(self.do("dc1", "GET", f"{path}&reachable").json(), [])
        endpoint = self.endpoint()
        with self.assertRaisesRegex(Exception, "no healthy instance"):
            self.call(endpoint)
        self.cluster["server1"].start()
        self.cluster.advance(30)
        self.assertEqual(self.call(endpoint).heard, b"HELLO")

    def test_restartKeepsPorts(self):
        """A client agent and a server that were killed listen at their local ports again, before any caller asks."""
        for agent in (self.office, self.cluster["server1"]):
            reading = self.client(agent).request("GET", "/v1/health/connect/till?dc=dc2&reachable")
            service = self.cluster.result(reading).json()[0]["Service"]
            self.cluster.advance(1)
            agent.kill()
            agent.start()
            self.cluster.advance(3)
            description = f"tcp:{service['Address']}:{service['Port']}"
            self.cluster.result(agent.host_network.connect(description, Factory.forProtocol(Greeter)))

    def test_doctor(self):
        """The office's doctor names an instance that cannot be relayed, and why."""
        service = {"Service": "scale", "Kind": "connect-proxy", "SocketPath": "/run/scale.sock"}
        service["Proxy"] = {"DestinationServiceName": "till"}
        self.do("dc2", "PUT", "catalog/register", {"Node": "machine", "Address": "192.168.1.1", "Service": service})
        self.assertEqual(self.call(self.endpoint()).heard, b"HELLO")
        (finding,) = self.findings("dc1")
        self.assertIn("callers lack 1 of the instances of till in dc2: they have no TCP port", finding["Cause"])
