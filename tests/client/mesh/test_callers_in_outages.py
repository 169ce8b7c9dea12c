"""Programs that only call services in the mesh, and whose machine reboots while the servers are down."""

from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase
from twisted.web.server import Site

from tests import slow
from tests.client.mesh_programs import Page, ProgramsTestCase
from txconsul.agent.stored.cleanup import RETURN_SECONDS
from txconsul.client import Client, MeshClientEndpoint, MeshServerEndpoint
from txconsul.client.web.twisted import MeshAgent
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk


@slow
class CallerTests(ProgramsTestCase):
    """C{db} serves, and C{web} is not registered."""

    def setUp(self):
        super().setUp()
        self.serve()
        self.disk = self.agent.cache_disk

    def run_job(self):
        client = self.client("web")
        self.assertWorks(MeshClientEndpoint(client, "db", source="web"))
        self.cluster.result(client.close())
        self.cluster.advance(6)

    def leaf(self, service):
        target = f"/v1/agent/connect/ca/leaf/{service}"
        return self.agent.ask("GET", target, headers={"X-Consul-Token": self.token(service)})

    def reboot(self):
        self.cluster.part(["server1"], ["client1"])
        self.agent.kill(silent=True)
        self.agent.start()
        self.cluster.advance(30)

    def test_job(self):
        """A job that has ended before the outage runs again after a reboot, while the network is silent."""
        self.run_job()
        self.reboot()
        self.run_job()

    def test_laterRuns(self):
        """A caller's later runs write nothing to the disk."""
        self.run_job()
        writes = len(self.disk.writes)
        self.run_job()
        self.assertEqual(self.disk.writes[writes:], [])

    def test_onlyFetched(self):
        """A certificate that was only fetched is not stored, and the refusal says that no server checked its token."""
        self.assertEqual(self.leaf("web").status, 200)
        self.cluster.advance(1)
        self.reboot()
        response = self.leaf("web")
        self.assertEqual((response.status, "No server could check the token" in response.text), (403, True))

    def test_deletedToken(self):
        """All files of an idle caller are deleted with its token."""
        files = {*self.disk.contents}
        self.run_job()
        token = self.agent.ask("GET", "/v1/acl/token/self", headers={"X-Consul-Token": self.token("web")}).json()
        self.ask("DELETE", f"acl/token/{token['AccessorID']}")
        self.cluster.advance(35)
        self.assertEqual({*self.disk.contents}, files)


@slow
class OtherDatacenterTests(SynchronousTestCase):
    """There are no ACLs. Each datacenter has three servers, and C{db} serves HTTP in the second one."""

    def setUp(self):
        self.cluster = cluster = MemoryCluster(
            3, 1, datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1"}
        )
        self.agent, far_agent = cluster.clients
        self.agent.cache_disk = CacheDisk()
        self.addCleanup(cluster.stop)
        cluster.start().advance(5)
        self.host = host = cluster.wire.host("programs", "10.9.0.1")
        plain = SimpleNamespace(listen=lambda factory: host.listen("tcp:8443:interface=10.9.0.1", factory))
        site = Site(Page("far"), reactor=cluster.clock)
        port = self.successResultOf(MeshServerEndpoint(self.client(far_agent), "db", plain).listen(site))
        self.addCleanup(lambda: cluster.result(port.stopListening()))
        cluster.advance(5)

    def client(self, agent):
        return Client(f"{agent.address}:8500", network=self.host, environment={}, idle_max=0)

    def run_job(self):
        http = MeshAgent(self.cluster.clock, source="web", make_client=lambda: self.client(self.agent))
        response = self.cluster.result(http.request(b"GET", b"http://db.service.dc2.consul/"))
        self.assertEqual(response.headers.getRawHeaders("Version"), ["far"])
        self.cluster.result(http.close())
        self.cluster.advance(6)

    def test_meshAgent(self):
        """A job runs long after a reboot while one server remains without a leader, and again when all are down."""
        self.run_job()
        own_servers = self.cluster.servers[:3]
        for failing in (own_servers[1:], own_servers[:1]):
            for server in failing:
                server.kill()
            self.agent.kill(silent=True)
            self.agent.start()
            self.cluster.advance(RETURN_SECONDS + 15)
            self.run_job()
