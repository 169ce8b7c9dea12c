"""C{txconsul operator remove-agent} and C{list-agents}."""

import json

from tests import slow
from tests.agent.secure.operated import OperatedTestCase, SteadyLoad, secured
from txconsul.agent.secure.renewal import CredentialsRenewal
from txconsul.leader.secure import removal

NEW_ID = "11111111-1111-4111-8111-111111111111"


@slow
class ClientRemovalTests(OperatedTestCase):
    @slow
    def test_client(self):
        """
        C{remove-agent} invalidates a client agent's tokens and removes it from the catalog and the gossip pool, while
        no other agent's request fails. A new machine can then use its name.
        """
        cluster = self.start(3, 2)
        lost, other = cluster.clients
        credentials = secured(lost).credentials
        self.assertTrue(self.works(lost))
        self.assertRegex(self.command(other, "list-agents"), r"client1 +client +alive +" + lost.node_id)
        load = SteadyLoad(cluster, [other, *self.followers()])
        output = self.command(other, "remove-agent", "CLIENT1")
        self.assertIn("Removed the client agent client1 from datacenter dc1", output)
        self.assertIn("rotate-gossip-key -local-only -datacenter=dc1", output)
        for server in cluster.servers:
            for token in (credentials.agent_token, credentials.dns_token):
                self.assertEqual(self.ask(server, "GET", "/v1/acl/token/self?stale", token=token).status, 403)
        self.assertNotIn("invite delete", output)  # its invitation is used up
        self.assertNotIn("client1", self.nodes(other))
        self.assertNotIn("client1", self.command(other, "list-agents"))
        self.assertFalse(self.works(lost))
        cluster.advance(5)
        self.assertEqual(load.finish(), [])
        self.assertIn("the agent client1 was removed from the cluster", "\n".join(self.logged))
        members = self.get(other, "/v1/agent/members")
        self.assertEqual([one for one in members if one["Name"] == "client1" and one["Status"] == 1], [])
        self.assertIn("Removed the client agent", self.command(other, "remove-agent", "client1"))

        lost.kill()
        lost.rebuild(NEW_ID)
        lost.invitation = ""
        cluster.start()
        self.wait(lambda: "client1" in self.nodes(other), 30)
        self.assertTrue(self.works(lost))

    def test_open_invitation(self):
        """The removal names the invitation with which the agent can return, also in a secondary datacenter."""
        cluster = self.start(1, 0, datacenters=("dc1", "dc2"))
        primary, secondary = cluster.servers
        line = cluster.invite(via=secondary, Uses=3)
        first, second = clients = [cluster.add(server=False, datacenter="dc2") for _ in range(2)]
        for client in clients:
            client.invitation = line
            client.start()
        self.wait(lambda: len(self.nodes(secondary)) == 3)
        [id] = [one["ID"] for one in self.get(secondary, "/v1/invitations") if one["Uses"] == 3]
        for _ in range(2):  # also when its record is gone
            output = self.command(primary, "remove-agent", "-datacenter=dc2", first.node_name)
            self.assertIn("(2 of 3 used)", output)
            self.assertIn(f"txconsul invite delete -datacenter=dc2 {id}", output)
        self.assertEqual(self.get(secondary, "/v1/invitations")[0]["RemovedAgent"], first.node_name)
        self.assertEqual(self.ask(primary, "DELETE", f"/v1/invitation/{id}?dc=dc2").status, 200)
        self.assertNotIn("invite delete", self.command(secondary, "remove-agent", second.node_name))

    def test_name_at_another_address(self):
        """The name of an agent that has just been lost can be used at once."""
        cluster = self.start(1, 2)
        lost, other = cluster.clients
        lost.kill(silent=True)
        self.command(other, "remove-agent", lost.name)
        lost.rebuild(NEW_ID)
        lost.invitation = cluster.invite()
        lost.start("10.0.1.9")
        self.wait(lambda: b'"passing"' in self.ask(other, "GET", "/v1/health/node/client1").body, 2)

    @slow
    def test_long_gone(self):
        """A client agent is removed a year after it has gone. One that has run meanwhile gets a new year."""
        self.patch(removal, "SEARCH_SECONDS", 10.0)
        cluster = self.start(1, 3)
        gone, returning = cluster.clients[:2]

        def leave(agent):
            self.ask(agent, "PUT", "/v1/agent/leave")
            self.wait(lambda: not agent.is_up, 60)

        def agents_after(days):
            cluster.advance(20)
            self.pass_days(days)
            return sorted(self.state().agents)

        leave(gone)
        leave(returning)
        self.assertEqual(len(agents_after(364)), 4)
        self.patch(removal, "SEARCH_SECONDS", 100.0)  # no search sees it run
        cluster.advance(10)
        returning.start()
        self.wait(lambda: returning.node_name in self.nodes(cluster["server1"]), 60)
        leave(returning)
        self.patch(removal, "SEARCH_SECONDS", 10.0)
        cluster.advance(100)
        self.assertEqual(agents_after(2), ["client2", "client3", "server1"])
        self.assertEqual(agents_after(364), ["client3", "server1"])

    @slow
    def test_stays_in_gossip(self):
        """An agent that goes on with gossip does not return to the catalog. Its key is forgotten after 30 days."""
        self.patch(CredentialsRenewal, "_on_error", lambda self, error: True)
        self.patch(removal, "SEARCH_SECONDS", 10.0)
        cluster = self.start(1, 2)
        server, lost = cluster["server1"], cluster["client1"]
        output = self.command(lost, "remove-agent", "client1")
        self.assertIn("Began to remove the client agent client1", output)
        self.assertIn("rotate-gossip-key", output)
        cluster.advance(2)
        cluster.result(lost.agent.pools.join([server.address]))
        cluster.advance(5)
        self.assertIn(("client1", 1), [(one["Name"], one["Status"]) for one in self.get(server, "/v1/agent/members")])
        self.assertEqual(self.nodes(server), ["client2", "server1"])
        self.assertRegex(self.command(server, "doctor", status=2), r"(?s)client1\..*rotate-gossip-key")
        self.assertFalse(self.works(lost))
        self.pass_days(29)
        self.assertEqual(len(self.state().removed), 1)
        self.pass_days(2)
        self.assertEqual(self.state().removed, {})
        self.assertEqual(self.nodes(server), ["client2", "server1"])
        self.assertFalse(self.works(lost))

    @slow
    def test_restart_without_leader(self):
        """A restarted server refuses the key before it has a leader, and so before it has its state."""
        cluster = self.start(3, 1)
        self.command(cluster["server1"], "remove-agent", "client1")
        cluster.advance(1)
        keys = set(self.state().removed)
        for server in cluster.servers:
            server.kill()
        server.start()
        cluster.advance(2)
        self.assertEqual((secured(server).trust.removed_keys, len(keys)), (keys, 1))

    def test_refusals(self):
        """
        C{remove-agent} fails with the cause for an unknown name, the only server, or no name. Removing agents and
        rotating the CA need C{acl:write}, and listing them is denied without a token.
        """
        client = self.start(1, 1)["client1"]
        for name, error in (("x", "404 .*no such agent in datacenter dc1"), ("server1", "409 .*is the only server")):
            self.assertRegex(self.command(client, "remove-agent", name, status=1), error)
        self.assertIn("Must specify the name", self.command(client, "remove-agent", status=1))
        rules = 'acl = "read"\noperator = "write"\nnode_prefix "" { policy = "write" }'
        self.ask(client, "PUT", "/v1/acl/policy", {"Name": "all-but-acl", "Rules": rules})
        token = json.loads(self.ask(client, "PUT", "/v1/acl/token", {"Policies": [{"Name": "all-but-acl"}]}).body)
        for method, target, status in (
            ("DELETE", "agent/client1", 403),
            ("PUT", "authority/rotate", 403),
            ("GET", "agents", 200),
            ("GET", "authority", 200),
        ):
            self.assertEqual(self.ask(client, method, f"/v1/operator/{target}", token=token["SecretID"]).status, status)
            self.assertEqual(self.ask(client, method, f"/v1/operator/{target}", token="").status, 403)


@slow
class ServerRemovalTests(OperatedTestCase):
    def assert_removed(self, lost, old_root):
        """The server is out of Raft and the catalog, and all others trust only a new root."""
        others = [agent for agent in self.cluster.agents.values() if agent is not lost and agent.is_up]
        self.cluster.until(lambda: all(old_root not in secured(agent).trust.roots for agent in others), 60)
        self.assertNotIn(lost.node_id, self.raft_addresses())
        self.assertIsNone(self.state().agent(lost.name))
        for agent in others:
            self.assertEqual(agent.files["secure/ca.pem"].decode(), self.state().cluster.authority.roots[-1])
            self.assertNotIn(lost.name, self.nodes(agent))
            self.assertTrue(self.works(agent))

    def test_follower(self):
        """
        Removing a follower makes all other agents trust only a new root, which the removed server never gets, and
        deletes the open invitations. No request fails meanwhile.
        """
        cluster = self.start()
        (lost, other), client = self.followers(), cluster["client1"]
        old_root = secured(lost).trust.roots[-1]
        cluster.invite("server")
        load = SteadyLoad(cluster, [other, self.leader()])
        output = self.command(client, "remove-agent", lost.name)
        self.assertIn(f"Removed the server {lost.name}", output)
        self.assertIn("txconsul operator rotate-gossip-key\n", output)
        self.assertEqual(len(self.state().cluster.authority.roots), 1)
        self.assert_removed(lost, old_root)
        self.assertEqual(load.finish(), [])
        self.assertEqual(self.get(client, "/v1/invitations"), [])
        self.assertFalse(self.works(lost))
        self.assertEqual(secured(lost).trust.roots, (old_root,))
        self.assertIn(f"the agent {lost.name} was removed from the cluster", "\n".join(self.logged))

    def test_leader_down_to_one(self):
        """The leader can be removed through itself, also when the other one needs its vote."""
        self.start(2, 0)
        lost = self.leader()
        old_root = secured(lost).trust.roots[-1]
        self.assertIn(lost.name, self.command(lost, "remove-agent", lost.name))
        self.assert_removed(lost, old_root)

    def test_dead(self):
        """
        A running server cannot be removed if a dead one would leave the rest without a quorum. The dead server can be
        removed despite C{min_quorum}, and a new machine can then use its name.
        """
        cluster = self.start(configuration={"autopilot": {"min_quorum": 3, "server_stabilization_time": "1s"}})
        (lost, other), client = self.followers(), cluster["client1"]
        old_root = secured(lost).trust.roots[-1]
        lost.kill(silent=True)
        refusal = self.command(other, "remove-agent", other.name, status=1)
        self.assertIn(f"no quorum, since these do not respond: {lost.name}.", refusal)
        self.assertIn("Removed the server", self.command(other, "remove-agent", lost.name))
        self.assert_removed(lost, old_root)
        lost.rebuild(NEW_ID)
        lost.invitation, lost.address = "", "10.0.0.9"
        cluster.start()
        self.assertIn(NEW_ID, self.raft_addresses())
        self.wait(lambda: lost.name in self.nodes(client), 30)

    def test_new_leader_in_each_phase(self):
        """The removal of a server completes although the leader is restarted after each of its five phases."""
        cluster = self.start(4, 0)
        lost = self.followers()[0]
        old_root, key = secured(lost).trust.roots[-1], self.state().agent(lost.name).key
        self.leader().request(
            "DELETE", f"/v1/operator/agent/{lost.name}", b"", {"X-Consul-Token": self.token}
        ).addErrback(lambda _: None)
        for has_reached in (
            lambda state: state.cluster.leaving,
            lambda state: lost.node_id not in self.raft_addresses(),
            lambda state: key in state.removed,
            lambda state: state.agent(lost.name) is None,
            lambda state: state.cluster.distrusts,
        ):
            cluster.until(lambda: cluster.leader() and has_reached(self.state()), 60)  # noqa: B023
            leader = self.leader()
            leader.kill()
            leader.start()
        self.assert_removed(lost, old_root)
        self.assertEqual(len(self.state().cluster.authority.links), 2)

    def test_agents_that_were_off(self):
        """A server and a client agent that have missed the distrust come back by themselves."""
        cluster = self.start(4, 1, configuration={"autopilot": {"cleanup_dead_servers": False}})
        (lost, off, _), client = self.followers(), cluster["client1"]
        old_root = secured(lost).trust.roots[-1]
        client.kill()
        off.kill()
        self.command(self.leader(), "remove-agent", lost.name)
        self.leader().kill()
        client.start()
        off.start()
        self.wait(lambda: self.works(off) and self.works(client))
        self.assert_removed(lost, old_root)
