"""Programs that only call services in the mesh, and whose machine reboots while the servers are down."""

from tests import slow
from tests.client.mesh_programs import ProgramsTestCase
from txconsul.client import MeshClientEndpoint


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
