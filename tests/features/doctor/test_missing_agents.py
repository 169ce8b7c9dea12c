"""Agents and datacenters that should be there, and have not been seen since a start or a restore."""

import shlex

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.secure.operated import OperatedTestCase
from tests.cli.invoking import invoke
from txconsul.serf.messages import MemberStatus
from txconsul.testing import MemoryCluster

NEW_ID = "11111111-1111-4111-8111-111111111111"


class MissingTestCase(OperatedTestCase):
    def diagnosis(self, agent):
        """A new diagnosis, not one that is shared with the last request."""
        self.cluster.advance(2.1)
        return self.get(agent, "/v1/txconsul/diagnosis")

    def found(self, agent):
        """The kind and the nodes of each finding."""
        return [(one["Problem"], one.get("Nodes")) for one in self.diagnosis(agent)["Findings"] or ()]

    def statuses(self, agent):
        return {one["Name"]: one["Status"] for one in self.get(agent, "/v1/operator/agents")}

    def restart(self, server):
        """Restart the only server. In memory, it forgets the members of its pools."""
        server.kill()
        server.start()
        self.leader()

    def follow_advice(self, agent):
        """Run the command of the only finding."""
        (finding,) = self.diagnosis(agent)["Findings"]
        words = shlex.split(finding["Commands"][0])[1:]
        outcome = invoke(*words, agent=Connected(agent), environment={"CONSUL_HTTP_TOKEN": self.token})
        self.assertEqual(outcome.status, 0, outcome)

    def assert_awaited(self, agent, name):
        self.assertEqual(self.diagnosis(agent)["Verdict"], "incomplete")
        text = self.command(agent, "doctor")
        self.assertIn(f"incomplete. Not checked:\n- {name}: not seen since", text)
        self.assertNotIn("Nothing is wrong", text)


class SecuredTests(MissingTestCase):
    @slow
    def test_restart(self):
        """
        After the server restarts, the doctor reports a dead client agent as missing, but not agents that left or were
        removed. The finding survives a further restart, and goes for good when the advised command is run.
        """
        cluster = self.start(1, 3)
        server, (lost, left, removed) = cluster["server1"], cluster.clients
        self.ask(left, "PUT", "/v1/agent/leave")
        removed.kill()
        self.command(server, "remove-agent", removed.name)
        lost.kill()
        self.restart(server)
        self.assert_awaited(server, lost.name)
        statuses = {"server1": "alive", lost.name: "unseen", left.name: "left"}
        self.assertEqual(self.statuses(server), statuses)
        cluster.advance(60)
        self.assertEqual(self.nodes(server), ["server1"])
        self.restart(server)
        self.assertEqual(self.found(server), [("missing-agent", [lost.name])])
        self.assertEqual(self.statuses(server), statuses)
        self.follow_advice(server)
        self.restart(server)
        self.assertEqual(self.diagnosis(server)["Verdict"], "healthy")

    @slow
    def test_restore_at_new_address(self):
        """
        After the server is restored from a snapshot at a new address, the doctor reports the client agent as missing
        until that agent joins the new address. Once the agent has left, a restart of the server does not make it
        missing again.
        """
        cluster = self.start(1, 1)
        server, client = cluster["server1"], cluster["client1"]
        archive = self.ask(server, "GET", "/v1/snapshot").body
        server.kill()
        server.rebuild(NEW_ID)
        server.start("10.0.9.9")
        cluster.until(lambda: "management.token" in server.files, 30)
        self.ask(server, "PUT", "/v1/snapshot", archive, server.files["management.token"].decode().strip())
        self.assert_awaited(server, client.name)
        cluster.advance(60)
        self.assertEqual(self.found(server), [("missing-agent", [client.name])])
        client.kill()
        client.configuration["retry_join"] = [server.address]
        client.start()
        self.wait(lambda: self.diagnosis(server)["Verdict"] == "healthy", 5)
        self.ask(client, "PUT", "/v1/agent/leave")
        self.restart(server)
        self.assertEqual(self.diagnosis(server)["Verdict"], "healthy")

    def test_never_joined(self):
        """
        The doctor lists an agent that died right after its admission as not seen. A caller without C{node:read} gets
        the number of such agents, but no name.
        """
        cluster = self.start(1, 0)
        server, client = cluster["server1"], cluster.add(server=False)
        client.invitation = cluster.invite()
        client.start()
        cluster.until(lambda: self.state().agent(client.name) is not None, 10)
        client.kill()
        self.assert_awaited(server, client.name)
        self.ask(server, "PUT", "/v1/acl/policy", {"Name": "operator", "Rules": 'operator = "read"'})
        token = self.ask(server, "PUT", "/v1/acl/token", {"Policies": [{"Name": "operator"}]}).json()["SecretID"]
        text = self.ask(server, "GET", "/v1/txconsul/diagnosis", token=token).text
        self.assertIn("1 agent (names need node:read)", text)
        self.assertNotIn(client.name, text)

    @slow
    def test_removed_server(self):
        """The doctor stops reporting a failed server after C{remove-agent}, and only reports that two voters remain."""
        self.start(3, 0)
        lost, other = self.followers()
        lost.kill()
        self.wait(lambda: ("removed-server", [lost.name]) in self.found(other))
        self.command(other, "remove-agent", lost.name)
        self.assertEqual([problem for problem, _ in self.found(other)], ["two-voters"])

    @slow
    def test_datacenter(self):
        """
        If a trusted datacenter has not been seen since the server restarted, the diagnosis is incomplete and the link
        is unreachable. A minute later a finding names the datacenter, and the verdict is healthy once its server is
        back.
        """
        cluster = self.start(1, 0, datacenters=("dc1", "dc2"))
        server = cluster["server1"]
        for datacenter in ("dc1", "dc2"):
            self.wait(lambda: "Nothing is wrong" in self.command(server, "doctor", "-datacenter", datacenter))  # noqa: B023
        cluster["dc2-server1"].kill()
        self.restart(server)
        self.assert_awaited(server, "datacenter dc2")
        links = self.get(server, "/v1/txconsul/datacenters")["Datacenters"]
        self.assertEqual([link["State"] for link in links], ["ok", "unreachable"])
        cluster.advance(60)
        self.assertIn("dc2", self.diagnosis(server)["Findings"][0]["Cause"])
        cluster["dc2-server1"].start()
        self.wait(lambda: self.diagnosis(server)["Verdict"] == "healthy", 10)


class PlainTests(MissingTestCase):
    @slow
    def test_restart(self):
        """
        After the server of an unsecured cluster restarts, the doctor reports a dead client agent as missing, but not
        one that left. The advised command makes the verdict healthy again.
        """
        self.cluster, self.token = MemoryCluster(1, 2).start(), ""
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(1)
        server, (lost, left) = self.cluster["server1"], self.cluster.clients
        self.ask(left, "PUT", "/v1/agent/leave")
        lost.kill()
        self.restart(server)
        self.assert_awaited(server, lost.name)
        self.cluster.advance(60)
        self.assertEqual(self.nodes(server), ["server1"])
        self.assertEqual(self.found(server), [("missing-agent", [lost.name])])
        self.follow_advice(server)
        self.assertEqual(self.diagnosis(server)["Verdict"], "healthy")


@slow
class ForceLeaveTests(MissingTestCase):
    """A client agent has failed, and then the only server has restarted. Only the other client agent lists it."""

    def setUp(self):
        self.cluster, self.token = MemoryCluster(1, 2).start(), ""
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(1)
        self.server, (self.lost, self.other) = self.cluster["server1"], self.cluster.clients
        self.lost.kill()
        self.cluster.until(lambda: self.status_at_other() == MemberStatus.FAILED)
        self.restart(self.server)
        self.cluster.advance(70)
        self.assertIn([self.lost.name], [nodes for _, nodes in self.found(self.server)])

    def status_at_other(self):
        return self.other.agent.pools.lan.core.members.get(self.lost.name).status

    def test_atClient(self):
        """C{force-leave} at the client agent ends the server's finding."""
        self.ask(self.other, "PUT", f"/v1/agent/force-leave/{self.lost.name}")
        self.assertEqual(self.found(self.server), [])

    def test_atServer(self):
        """C{force-leave} at the server makes the client agent list the member as left."""
        self.ask(self.server, "PUT", f"/v1/agent/force-leave/{self.lost.name}")
        self.assertEqual(self.status_at_other(), MemberStatus.LEFT)


@slow
class ForceLeaveUnlistedTests(MissingTestCase):
    """A client agent has failed, and then another one has joined. Only the server lists it, and does not miss it."""

    def setUp(self):
        self.cluster, self.token = MemoryCluster(1, 1).start(), ""
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(1)
        self.server, (self.lost,) = self.cluster["server1"], self.cluster.clients
        self.lost.kill()
        self.cluster.until(lambda: self.member_at(self.server).status == MemberStatus.FAILED)
        self.cluster.advance(40)
        self.new = self.cluster.add(server=False)
        self.new.start()
        self.cluster.advance(5)
        self.assertIsNone(self.member_at(self.new))

    def member_at(self, agent):
        return agent.agent.pools.lan.core.members.get(self.lost.name)

    def test_left(self):
        """C{force-leave} at the new agent makes the server list the member as left."""
        self.ask(self.new, "PUT", f"/v1/agent/force-leave/{self.lost.name}")
        self.assertEqual(self.member_at(self.server).status, MemberStatus.LEFT)

    def test_pruned(self):
        """The new agent can prune a member that has left."""
        self.ask(self.server, "PUT", f"/v1/agent/force-leave/{self.lost.name}")
        self.ask(self.new, "PUT", f"/v1/agent/force-leave/{self.lost.name}?prune")
        self.assertIsNone(self.member_at(self.server))

    def test_unknown(self):
        """A name that no server lists is refused."""
        self.assertIn("No node found", self.new.ask("PUT", "/v1/agent/force-leave/nobody").text)
