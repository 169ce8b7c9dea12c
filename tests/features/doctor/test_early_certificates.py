"""Certificates and authorities that are not valid yet."""

from tests import slow
from tests.agent.secure.operated import DAY, OperatedTestCase
from tests.features.doctor.faults import FaultTestCase


class SecuredTests(OperatedTestCase):
    def titles(self, agent):
        self.cluster.advance(2.1)
        return sorted(one["Title"] for one in self.get(agent, "/v1/txconsul/diagnosis")["Findings"] or ())

    @slow
    def test_corrected_clock(self):
        """Both roots are reported if the founder's clock was ahead. After the advice, a new agent joins."""
        cluster = self.start(1, 0)
        server = cluster["server1"]
        server.kill()
        self.step_clocks(-2 * DAY)
        server.start()
        self.leader()
        roots = [f"The root certificate of the {name} is not yet valid" for name in ("secured agents", "service mesh")]
        self.assertEqual(self.titles(server), roots)
        self.command(server, "rotate-authority")
        configuration = self.get(server, "/v1/connect/ca/configuration")
        configuration["Config"]["PrivateKeyBits"] = 384
        self.assertEqual(self.ask(server, "PUT", "/v1/connect/ca/configuration", configuration).status, 200)
        self.wait(lambda: not self.titles(server), 5)
        client = cluster.add(server=False)
        client.wall_offset = server.wall_offset
        cluster.start()
        self.assertTrue(self.works(client))


class FileTests(FaultTestCase):
    @slow
    def test_cut_off_agent(self):
        """An agent that cannot reach the servers, because its clock is before its certificates, says that."""
        self.start(1)
        self.client.kill()
        self.client.wall_offset -= 2 * DAY
        self.leader.kill()
        self.client.start()
        self.until_found(self.client, "early-certificate")

    @slow
    def test_all_clocks(self):
        """
        If all clocks are two days behind, the leader reports C{early-certificate} for the server and for the client
        agent.
        """
        self.start(1, acl={})
        for agent in self.cluster.agents.values():
            agent.wall_offset -= 2 * DAY
        self.cluster.advance(20)
        found = [one for finding in self.findings(self.leader) for one in (finding, *finding.get("Consequences", ()))]
        named = {node for one in found if one["Problem"] == "early-certificate" for node in one.get("Nodes", ())}
        self.assertEqual(named, {"server1", "client1"})
