"""Follows the remedies that keep a lost server, a removed agent or another cluster out."""

import re
import shlex

from tests import slow
from tests.features.doctor.faults import FaultTestCase, SecuredFaultTestCase
from tests.remedies import follows
from tests.remedies.following import configure
from tests.remedies.membership_case import Membership
from txconsul.remedies import invitations, membership


@follows(membership.remove_peer)
class UnknownVoter(Membership):
    """A voter is not in the gossip pool, because all other agents have restarted without it."""

    def forget(self):
        self.begin(3, autopilot={"cleanup_dead_servers": False})
        self.lost = self.followers[0]
        rest = [agent for agent in self.cluster.agents.values() if agent is not self.lost]
        self.cluster.part([self.lost.name], [agent.name for agent in rest])
        for agent in rest:
            agent.kill()
        for agent in rest:
            agent.start()
        self.cluster.until(lambda: any(agent.leads for agent in rest))
        finding = self.finding(self.leader, "server-down", 30)
        self.assertIn("not a member of the gossip pool", finding["Cause"])
        self.run_commands(finding, self.leader)
        self.advice = finding["Action"]
        self.do(self.leader, "PUT", "kv/meanwhile", b"2")
        self.assertEqual(self.voters(), sorted(agent.name for agent in rest if agent.is_server))

    def voters(self):
        group = self.do(self.leader, "GET", "operator/raft/configuration")["Servers"]
        return sorted(one["Node"] for one in group if one["Voter"])

    def test_lost(self):
        """A lost voter is removed by the command, and no doctor reports it any more."""
        self.forget()
        self.lost.kill()
        self.assertRepaired("two-voters")

    def test_onlyCutOff(self):
        """A removed voter that was only cut off votes again, and has the writes of that time."""
        self.forget()
        self.cluster.mend()
        self.assertRepaired()
        self.assertIn(self.lost.name, self.voters())
        self.assertEqual(self.do(self.lost, "GET", "kv/meanwhile?raw&stale"), 2)


@slow
class PlainVoterTests(UnknownVoter, FaultTestCase):
    pass


@slow
class SecuredVoterTests(UnknownVoter, SecuredFaultTestCase):
    is_secured = True

    def test_credentials(self):
        """The second command of the advice ends the admission of a lost voter."""
        self.forget()
        self.lost.kill()
        self.command(self.leader, *self.advice.split("'")[1].replace("NAME", self.lost.name).split()[1:])
        self.assertNotIn(self.lost.name, [agent["Name"] for agent in self.do(self.leader, "GET", "operator/agents")])


@slow
class OtherClusterTests(Membership, FaultTestCase):
    """Secured clusters do not meet in this way, since they trust different CAs."""

    def alive(self, agent):
        return sorted(one["Name"] for one in self.do(agent, "GET", "agent/members") if one["Status"] == 1)

    @follows(membership.separate_from_former_servers)
    def test_addressOfFailedServer(self):
        """A server forgets a failed one that now leads its own cluster, and both clusters keep their data."""
        self.begin(3, autopilot={"cleanup_dead_servers": False})
        other = self.followers[0]
        self.empty(other)
        self.cluster.advance(40)
        self.found_own_cluster(other)
        self.do(other, "PUT", "kv/own", b"2")
        text = self.finding(self.leader, "separate-clusters")["Action"]
        self.command(self.leader, *re.search("Run 'txconsul (.*) NAME' here", text)[1].split(), other.name)
        self.cluster.advance(60)
        self.assertEqual((self.alive(other), self.do(other, "GET", "kv/?keys")), ([other.name], ["own"]))
        self.assertFalse(self.reports(self.leader, other))
        other.kill()
        self.assertRepaired("two-voters")

    @follows(membership.rename_datacenter)
    def test_sharedName(self):
        """A second site with the name dc2 becomes dc3. Both keep their data, and requests reach the right one."""
        self.begin(1, datacenters=("dc1", "dc2"))
        first, site = self.cluster["dc2-server1"], [self.add(), self.add(server=False)]
        self.do(first, "PUT", "kv/site", b"2")
        server, client = site
        configure(server, {"datacenter": "dc2", "bootstrap_expect": 1, "retry_join": []})
        configure(server, {"retry_join_wan": [self.leader.address]})
        configure(client, {"datacenter": "dc2", "retry_join": [server.address]})
        for agent in site:
            agent.start()
        text = self.finding(self.leader, "shared-datacenter-name")["Action"]
        self.cluster.advance(10)
        self.do(client, "PUT", "kv/site", b"3")
        setting = re.search(r"give all its agents another name in the setting (\w+)", text)[1]
        for agent in site:
            self.cluster.result(agent.stop())
        listing, removal = (command.split() for command in re.findall("'txconsul (.*?)'", text))
        self.cluster.until(lambda: self.cluster.advance(3) or "failed" in self.command(self.leader, *listing), 180)
        self.command(self.leader, *[word.replace("NODE", server.name) for word in removal])
        for agent in site:
            configure(agent, {setting: "dc3"})
            agent.start()
        self.cluster.advance(10)
        self.assertRepaired()
        for agent in (self.client, client):
            self.assertEqual([self.do(agent, "GET", f"kv/site?raw&dc={name}") for name in ("dc2", "dc3")], [2, 3])


@slow
class InvitationTests(Membership, SecuredFaultTestCase):
    is_secured = True

    @follows(invitations.delete_open_invitation)
    def test_openInvitation(self):
        """A removed machine cannot return with its deleted invitation, and another agent that has used it is served."""
        self.begin(1)
        lost, kept = self.add(server=False), self.add(server=False)
        line = self.command(self.leader, "invite", "create", "-uses=5").split()[0]
        for agent in (lost, kept):
            agent.invitation = line
            agent.start()
        self.cluster.advance(5)
        self.empty(lost)
        text = self.command(self.leader, "operator", "remove-agent", lost.name)
        self.command(self.leader, *shlex.split(re.search("delete this one:\n +txconsul (.*)", text)[1]))
        lost.start()
        self.cluster.until(lambda: not lost.is_up)
        self.assertIn("invitation", str(lost.failure.value))
        self.assertNotIn(lost.name, [one["Name"] for one in self.do(self.leader, "GET", "operator/agents")])
        self.assertTrue(kept.is_up)
        self.assertRepaired()

    def miss_gossip_key(self):
        """Let the client agent miss a new gossip key, and return without a way to the RPC port. Return the advice."""
        self.begin(1)
        self.client.kill()
        self.cluster.advance(60)
        self.command(self.leader, "operator", "rotate-gossip-key")
        self.cluster.wire.block(self.client.name, self.leader.name, "TCP", 8300)
        self.client.start()
        self.cluster.advance(30)
        return self.finding(self.leader, "wrong-gossip-key")["Action"]

    @follows(invitations.renew_credentials)
    def test_blockedPort(self):
        """An agent with an outdated gossip key needs no invitation, but only a way to the RPC port."""
        self.assertRegex(self.miss_gossip_key(), "reaches a server's RPC port .*Only if its log says")
        self.cluster.mend()
        self.assertRepaired()

    def test_invitedAgain(self):
        """An agent with an outdated gossip key returns with a new invitation."""
        text = self.miss_gossip_key()
        self.cluster.mend()
        self.start_empty(self.client, text, self.leader)
        self.assertRepaired()
