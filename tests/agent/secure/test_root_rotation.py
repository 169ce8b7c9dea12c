"""C{txconsul operator rotate-authority}, and what happens to roots by themselves."""

from tests import slow
from tests.agent.secure.operated import DAY, OperatedTestCase, SteadyLoad, secured
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.connect.ca.root_lifetimes import ROOTS_MAX
from txconsul.leader.secure import root_rotation


@slow
class RotationTests(OperatedTestCase):
    def wait_for_all(self, roots):
        """Wait until all running agents trust this many roots, and have certificates of the last one."""

        def is_done():
            authority = self.state().cluster.authority
            issuer = read_certificate(authority.roots[-1]).subject
            agents = [secured(agent) for agent in self.cluster.agents.values() if agent.is_up]
            is_same = all(one.trust.roots == authority.roots and one.certificate.issuer == issuer for one in agents)
            return is_same and len(authority.roots) == roots

        self.wait(is_done, 70)

    @slow
    def test_no_request_fails(self):
        """
        No request fails during two rotations of the root and a distrust of the old roots. An invitation from before the
        rotations still admits an agent.
        """
        cluster = self.start()
        client, invitation = cluster["client1"], cluster.invite()
        load = SteadyLoad(cluster, [client, *self.followers()], 0.5)
        for _ in range(2):
            self.assertIn("The earlier root is trusted until 2023-12-1", self.command(client, "rotate-authority"))
            self.command(client, "raft", "transfer-leader")
        self.wait_for_all(3)
        late = cluster.add(server=False)
        late.invitation = invitation
        late.start()
        self.wait(lambda: "client2" in self.nodes(client), 30)
        self.assertIn("No other is trusted", self.command(client, "rotate-authority", "-distrust"))
        self.wait_for_all(1)
        cluster.advance(1)
        self.assertEqual(load.finish(), [])

    @slow
    def test_by_themselves(self):
        """An earlier root is trusted for as long as its certificates last. A root is replaced at half of its life."""
        self.patch(root_rotation, "CHECK_SECONDS", 10.0)
        cluster = self.start(1, 1)
        client = cluster["client1"]
        self.command(client, "rotate-authority")
        for jump, days, roots in ((0, 29, 2), (0, 2, 1), (1725, 1, 1), (2, 1, 2), (0, 31, 1)):
            self.step_clocks(jump * DAY)
            self.pass_days(days)
            self.wait_for_all(roots)
            self.assertTrue(self.works(client))
        self.assertEqual(len(self.state().cluster.authority.links), 3)

    @slow
    def test_limit(self):
        """The number of trusted roots has a limit. An agent that has missed all rotations still connects."""
        cluster = self.start(1, 1)
        server, client = cluster["server1"], cluster["client1"]
        client.kill()
        for _ in range(ROOTS_MAX - 1):
            self.command(server, "rotate-authority")
        self.assertIn("16 roots are trusted already", self.command(server, "rotate-authority", status=1))
        client.start()
        self.wait_for_all(ROOTS_MAX)
        self.assertTrue(self.works(client))

    def test_distrust_closes_connections(self):
        """A connection with a certificate of a distrusted root stays only if its key has a record."""
        cluster = self.start(1, 2)
        server, (unknown, recorded) = cluster["server1"], cluster.clients
        self.assertTrue(self.works(unknown) and self.works(recorded))
        writer = server.agent.server.context.secure
        cluster.result(writer.exclusively(lambda: writer.delete(writer.state.agent(unknown.name))))
        self.assertTrue(self.works(unknown))
        before = {transport: peer.key for transport, peer in server.agent.tls.open_connections()}
        self.command(server, "rotate-authority", "-distrust")
        cluster.advance(1)
        after = {before[transport] for transport, _ in server.agent.tls.open_connections() if transport in before}
        self.assertEqual(after, {writer.state.agent(recorded.name).key})
        self.assertFalse(self.works(unknown))
