"""What an agent warns of is in its log, and in the doctor of every agent."""

from tests import slow
from tests.agent.cluster.problems import ACL, ProblemsTestCase


@slow
class ACLsOffTests(ProblemsTestCase):
    def restart(self, agent, acl):
        agent.kill()
        agent.configuration["acl"] = acl
        agent.start()
        self.cluster.advance(30)

    def test_client(self):
        """A client agent without ACLs is named, whether or not it has a token for its report."""
        self.make(acl=ACL)
        self.start()
        for acl in ({**ACL, "enabled": False}, {}):
            self.restart(self.client, acl)
            self.assertFinds("acls-off", "ACLs are off at client1")
        self.restart(self.client, ACL)
        self.assertHealthyAfter(5)

    @slow
    def test_server(self):
        """A server without ACLs is named by the other agents."""
        self.make(3, acl=ACL)
        self.start()
        self.restart(self.cluster["server3"], {**ACL, "enabled": False})
        self.assertFinds("acls-off", "ACLs are off at server3", self.client)

    def test_none(self):
        """A client agent's warning that its ACLs are off ends when the only server switches its ACLs off too."""
        self.make(acl=ACL)
        self.client.configuration["acl"] = {**ACL, "enabled": False}
        self.start()
        self.assertFinds("acls-off", "ACLs are off at client1", self.client)
        self.restart(self.server, {})
        self.cluster.advance(60)
        self.assertEqual(self.client.agent._basic.warnings.codes, ())
