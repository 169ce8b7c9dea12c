"""Follows the remedies that add, remove or move an agent. C{test_advice.py} has those that are only commands."""

import re

from tests import long_search, slow
from tests.features.doctor.faults import KEY, FaultTestCase, SecuredFaultTestCase
from tests.remedies import follows
from tests.remedies.membership_case import Membership
from txconsul.configuration.own_files import MANAGEMENT_TOKEN_FILE, SECURED_AGENT_FILE
from txconsul.remedies import gossip_keys, invitations, membership


@follows(membership.remove_former_server, membership.removal_command)
class FormerServer(Membership):
    """Client agents remember a failed server that the present servers have never known."""

    datacenters = ("dc1",)

    def lose_servers(self):
        self.begin(2, 2, datacenters=self.datacenters)
        self.server, self.lost, self.other = (self.cluster[name] for name in ("server1", "server2", "client2"))
        snapshot = self.client.ask("GET", f"/v1/snapshot?token={self.token}").body
        self.server.kill()
        self.lost.kill()
        self.cluster.advance(40)
        return snapshot

    def after_restore(self):
        snapshot = self.lose_servers()
        self.empty(self.server)
        self.found_own_cluster(self.server)
        token = self.server.files.get(MANAGEMENT_TOKEN_FILE, self.token.encode()).decode().strip()
        self.do(self.server, "PUT", "snapshot", snapshot, token)
        return self.advice()

    def after_recovery(self):
        self.lose_servers()
        self.server.configuration.pop("retry_join", None)
        self.recover(self.server)
        return self.advice()

    def advice(self):
        """Return the finding of a client agent, which is still there some time after the agents have returned."""
        self.cluster.advance(120)
        self.assertTrue(self.reports(self.other, self.lost))
        finding = self.finding(self.client, "server-down", 0)
        self.assertIn("it may have data that they lack", finding["Action"])
        return finding

    def follow(self, finding, *but):
        self.run_commands(finding, self.client if "run at client1" in finding["Action"] else self.server)
        self.assertRepaired(*but)

    def test_restore(self):
        """After a restore on a new server, a former server is reported until it is removed, and then by no doctor."""
        self.follow(self.after_restore())

    def test_recovery(self):
        """After a recovery, a lost server is reported until it is removed, and then by no doctor."""
        self.follow(self.after_recovery())


@long_search
class PlainFormerServerTests(FormerServer, FaultTestCase):
    def test_returnedEmpty(self):
        """If one server returns empty and leads, the client agents still report the one that has the data."""
        self.lose_servers()
        self.empty(self.server)
        self.found_own_cluster(self.server)
        self.advice()


@slow
class SecuredFormerServerTests(FormerServer, SecuredFaultTestCase):
    is_secured = True

    def test_missedGossip(self):
        """A client agent that has missed the gossip about the removal does not report the removed server either."""
        finding = self.after_restore()
        self.other.kill()
        self.cluster.part([self.client.name], [self.server.name])
        self.run_commands(finding, self.server)
        self.cluster.advance(10)
        self.cluster.mend()
        self.cluster.advance(30)
        self.assertEqual(self.status_at_client(), 4)
        self.assertFalse(self.reports(self.client, self.lost))

    def test_otherDatacenter(self):
        """After the removal of a former server of the primary, no doctor of a secondary reports it either."""
        self.datacenters = ("dc1", "dc2")
        self.follow(self.after_restore(), "two-voters")

    def test_members(self):
        """A removed former server has left in the gossip of client agents, which is all that older releases use."""
        self.run_commands(self.after_restore(), self.server)
        self.cluster.advance(3)
        self.assertEqual(self.status_at_client(), 3)

    def test_nameUsedAgain(self):
        """The failure of a new server is reported, although a removed one had its name."""
        self.run_commands(self.after_restore(), self.server)
        self.empty(self.lost)
        self.lost.invitation = ""
        self.add()
        self.cluster.start()
        self.assertRepaired()
        self.lost.kill()
        self.cluster.advance(60)
        self.assertEqual(self.finding(self.client, "removed-server")["Nodes"], [self.lost.name])

    def status_at_client(self):
        return {one["Name"]: one["Status"] for one in self.do(self.client, "GET", "agent/members")}[self.lost.name]


class ChangedServers(Membership):
    """The remedies that exist for both kinds of clusters."""

    @follows(membership.add_server)
    def test_replaceServer(self):
        """A new server that was set up like the founder joins in place of a lost one, and founds no cluster."""
        self.begin(3)
        self.followers[0].kill()
        finding, new = self.finding(self.client, "removed-server"), self.add()
        new.configuration |= {"secure": True} if self.is_secured else {"bootstrap_expect": 1, "retry_join": []}
        self.start_new(new, finding["Action"], self.leader)
        self.assertRepaired()

    @follows(membership.remove_running_server)
    def test_removeRunningServer(self):
        """After one of two voters was removed as advised, the other one still commits writes."""
        self.begin(2)
        self.command(self.leader, re.search(r'"txconsul (\w+)"', membership.remove_running_server())[1])
        self.cluster.until(lambda: not self.leader.is_up)
        self.do(self.client, "PUT", "kv/later")
        self.assertRepaired()

    def test_serverIsOnlyCutOff(self):
        """Removing a server that is only cut off loses no write, and it can return."""
        self.begin(3)
        cut_off = self.followers[0]
        self.cluster.part([cut_off.name], [name for name in self.cluster.agents if name != cut_off.name])
        self.run_commands(self.finding(self.client, "removed-server"), self.client)
        self.do(self.client, "PUT", "kv/meanwhile", b"2")
        self.cluster.mend()
        if self.is_secured:
            self.start_empty(cut_off, self.finding(cut_off, "removed-agent")["Action"], self.leader)
        self.assertRepaired()
        self.assertEqual(self.do(cut_off, "GET", "kv/meanwhile?raw&stale"), 2)

    @follows(membership.regain_quorum)
    def test_quorumIsOnlyCutOff(self):
        """In the smaller part of a split network, the advice leads to the leader of the others before any recovery."""
        self.begin(3)
        alone, asked = self.followers
        self.cluster.part([alone.name, self.client.name], [self.leader.name, asked.name])
        self.assertRegex(self.finding(alone, "lost-quorum")["Action"], "ask one of them.*Only if their data is lost")
        self.assertNotIn("lost-quorum", str(self.findings(asked)))
        self.cluster.mend()
        self.assertRepaired()

    @follows(membership.replace_copied_agent)
    def test_copiedAgent(self):
        """A copy of a client agent becomes an agent of its own, and the original is served."""
        self.begin(1)
        copy = self.add(server=False)
        copy.node_id, copy.files = self.client.node_id, dict(self.client.files)
        copy.configuration["node_name"] = self.client.name
        copy.start()
        text = self.finding(self.leader, "duplicate-agent")["Action"]
        self.assertIn("a name of its own", text)
        del copy.configuration["node_name"]
        self.start_empty(copy, text, self.leader, is_known=False)
        self.assertRepaired()

    @follows(membership.merge_clusters)
    def test_merge(self):
        """Of two clusters in one gossip pool, the chosen one remains with all servers and its data."""
        self.begin(3)
        other, problem = self.split()
        self.start_empty(other, self.finding(self.leader, problem)["Action"], self.leader)
        self.assertRepaired()


@slow
class PlainTests(ChangedServers, FaultTestCase):
    def split(self):
        """Let a server return empty with C{bootstrap_expect = 1}, and join the others."""
        other = self.followers[0]
        self.empty(other)
        self.found_own_cluster(other)
        self.command(self.leader, "join", other.address)
        return other, "separate-clusters"

    def test_mergeWithoutExpect(self):
        """Several emptied servers must lose C{bootstrap_expect}, since they may meet before they reach the others."""
        self.assertIn("Leave out a higher bootstrap_expect", membership.merge_clusters(is_secured=False))

    @follows(membership.form_cluster)
    def test_newServerIsOnlyCutOff(self):
        """A new server that has not reached its cluster is first told to check the network, and then joins."""
        self.begin(1, acl={})
        new = self.add()
        self.cluster.part([new.name], [self.leader.name, self.client.name])
        new.start()
        self.assertRegex(self.finding(new, "no-cluster")["Action"], "^If the cluster exists already, .* network")
        self.cluster.mend()
        self.cluster.advance(60)
        self.assertUnharmed(is_closed=False)

    @follows(gossip_keys.correct_gossip_key)
    def test_wrongGossipKey(self):
        """An agent with a wrong gossip key returns with the key that the advised command shows."""
        self.begin(1, encrypt=KEY)
        self.client.configuration["encrypt"] = "A" * 43 + "="
        self.client.kill()
        self.client.start()
        command = re.search(r"txconsul (keyring -\w+)", self.finding(self.leader, "wrong-gossip-key")["Action"])[1]
        self.client.kill()
        self.cluster.advance(45)
        self.client.configuration["encrypt"] = re.search(r"\S{43}=", self.command(self.leader, *command.split()))[0]
        self.client.start()
        self.assertRepaired()


@slow
class SecuredTests(ChangedServers, SecuredFaultTestCase):
    is_secured = True

    def split(self):
        """Recover a server alone, although the others run."""
        other = self.followers[0]
        other.kill()
        self.recover(other)
        return other, "foreign-leader"

    @follows(invitations.invite_again)
    def test_founderIsInvitedAgain(self):
        """The founder, one of two voters, gets new credentials, and founds no second cluster."""
        self.begin(2)
        founder, other = self.cluster.servers
        self.start_empty(founder, invitations.invite_again(founder.name), other)
        self.assertRepaired("two-voters")

    @follows(invitations.replace_agent_file)
    def test_damagedAgentFile(self):
        """The founder returns to its cluster by the steps in the error about its damaged file."""
        self.begin(3)
        founder = self.cluster["server1"]
        founder.kill()
        founder.files[SECURED_AGENT_FILE] = b"damaged"
        founder.start()
        self.cluster.until(lambda: founder.failure is not None and self.cluster.leader() is not None)
        self.start_empty(founder, str(founder.failure.value), self.client)
        self.assertRepaired()

    def refusal_of_empty_founder(self):
        """Start the founder, one of three servers, without its data. Return it, another server, and its error."""
        self.begin(3)
        founder, other, _ = self.cluster.servers
        self.empty(founder)
        founder.configuration["retry_join"] = [other.address]
        founder.start()
        self.cluster.until(lambda: founder.failure is not None and self.cluster.leader() is not None)
        return founder, other, str(founder.failure.value)

    @follows(invitations.join_or_stop_servers)
    def test_emptyFounderJoins(self):
        """A founder that has lost its disk returns to its cluster by the steps in its error."""
        founder, other, text = self.refusal_of_empty_founder()
        self.assertIn(f"remove-agent {founder.node_name}", text)
        self.command(other, "operator", "remove-agent", founder.node_name)
        self.start_new(founder, text, other)
        self.assertRepaired()

    @follows(invitations.join_or_stop_servers)
    def test_emptyFounderFounds(self):
        """A founder that has lost its disk founds a new cluster once the old servers and the named file are gone."""
        founder, _, text = self.refusal_of_empty_founder()
        self.assertIn("stop the old servers", text)
        for server in self.cluster.servers:
            server.kill()
        (name,) = [name for name in founder.files if text.endswith(name)]
        del founder.files[name]
        founder.start()
        self.cluster.until(lambda: MANAGEMENT_TOKEN_FILE in founder.files)
        self.assertTrue(founder.leads)

    @follows(invitations.join_as_second_founder)
    def test_secondFounder(self):
        """A server that has founded a second cluster joins the first one."""
        self.begin(1)
        second = self.add()
        second.configuration["retry_join"] = [self.leader.address]
        self.found_own_cluster(second)
        own_token, self.token = self.token, second.files[MANAGEMENT_TOKEN_FILE].decode().strip()
        text, self.token = self.finding(second, "second-founder")["Action"], own_token
        self.start_empty(second, text, self.leader, is_known=False)
        self.assertRepaired("two-voters")

    @follows(membership.move_agent)
    def test_moveAgent(self):
        """A client agent moves from a second cluster, which keeps no credentials of it."""
        self.begin(1)
        second, moved = self.add(), self.add(server=False)
        self.found_own_cluster(second)
        own_token, self.token = self.token, second.files[MANAGEMENT_TOKEN_FILE].decode().strip()
        self.start_new(moved, "invite create", second)
        self.cluster.advance(5)
        text = membership.move_agent(is_secured=True)
        self.command(second, *re.search("'txconsul (.*) NAME'", text)[1].split(), moved.name)
        self.assertEqual([agent["Name"] for agent in self.do(second, "GET", "operator/agents")], [second.name])
        second.kill()
        self.token = own_token
        self.empty(moved)
        self.start_new(moved, "invite create", self.leader)
        self.assertRepaired()

    @follows(invitations.free_name)
    def test_nameInUse(self):
        """A rebuilt machine gets its former name after the command in the error."""
        self.begin(1)
        self.empty(self.client)
        self.start_new(self.client, "invite create", self.leader)
        self.cluster.until(lambda: not self.client.is_up)
        self.command(self.leader, *re.search('"txconsul ([^"]+)"', str(self.client.failure.value))[1].split())
        self.client.start()
        self.cluster.advance(3)
        self.assertRepaired()
