"""Gossip alone changes neither the Raft group nor the catalog of a secured cluster."""

from twisted.internet.defer import Deferred

from tests import slow
from tests.agent.secure.operated import OperatedTestCase, SteadyLoad
from txconsul.raft.autopilot import ChangeKind, ServerChange


@slow
class AdmissionTests(OperatedTestCase):
    def test_client_with_tags_of_a_server(self):
        """A client agent that gossips a server's tags is not added to Raft, and does not become that server."""
        cluster = self.start(2, 1)
        (follower,), client = self.followers(), cluster["client1"]
        before, pool = self.raft_addresses(), client.agent.pools.lan
        load = SteadyLoad(cluster, [self.leader()], 1.0)
        for id in (client.node_id, follower.node_id):
            pool.change_tags({**follower.agent.pools.lan.core.tags, "id": id})
            cluster.advance(12)
            self.assertEqual(self.raft_addresses(), before)
            servers = self.get(self.leader(), "/v1/catalog/service/consul")
            self.assertEqual(sorted(one["Node"] for one in servers), ["server1", "server2"])
        self.assertEqual(load.finish(), [])

    def test_changes(self):
        """
        The leader refuses to remove a running server from Raft, or to add a server at an address that belongs to
        another agent. The Raft group stays unchanged.
        """
        cluster = self.start()
        (one, other), client = self.followers(), cluster["client1"]
        before, server = self.raft_addresses(), self.leader().agent.server
        admission, membership = server.guards.admission, server.duties.membership
        for change in (
            ServerChange(ChangeKind.REMOVE, one.node_id, "10.0.9.9:8300"),
            ServerChange(ChangeKind.FORCE_LEAVE, one.node_id, before[one.node_id], one.name),
            ServerChange(ChangeKind.ADD_VOTER, one.node_id, f"{client.address}:8300"),
            ServerChange(ChangeKind.ADD_VOTER, one.node_id, before[other.node_id]),
            ServerChange(ChangeKind.ADD_NONVOTER, client.node_id, f"{client.address}:8300"),
        ):
            self.assertNotEqual(cluster.result(Deferred.fromCoroutine(admission.refusal(change))), "", change)
            cluster.result(membership.carry_out(lambda: [change]))  # noqa: B023
            self.assertEqual(self.raft_addresses(), before)

    def test_leaving_and_failing(self):
        """A server that has failed is removed, and so is one that leaves, while it is still needed for the quorum."""
        cluster = self.start(3, 0)
        failing, leaving = self.followers()
        failing.kill()
        cluster.until(lambda: failing.node_id not in self.raft_addresses(), 90)
        self.assertEqual(self.ask(leaving, "PUT", "/v1/agent/leave").status, 200)
        cluster.until(lambda: not leaving.is_up, 30)
        self.assertEqual([*self.raft_addresses()], [self.leader().node_id])
        self.assertTrue(self.works(self.leader()))

    def test_all_servers_move(self):
        """Servers that all return with new addresses elect a leader, although they have no state until then."""
        cluster = self.start(3, 0)
        for server in cluster.servers:
            server.kill()
        for number, server in enumerate(cluster.servers, 11):
            server.configuration["retry_join"] = [other.name for other in cluster.servers]
            server.start(f"10.0.0.{number}")
        moved = {server.node_id: f"{server.address}:8300" for server in cluster.servers}
        cluster.until(lambda: cluster.leader() and self.raft_addresses() == moved, 60)
        self.assertTrue(self.works(self.followers()[0]))
