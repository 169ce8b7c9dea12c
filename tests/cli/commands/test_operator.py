"""C{txconsul operator}."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke

CONFIG = {"CleanupDeadServers": True, "LastContactThreshold": "200ms", "MaxTrailingLogs": 250, "ModifyIndex": 7}
PATH = "/v1/operator/autopilot/configuration"


def ask(target: str, body: Any, *words: str, status: int = 200) -> tuple[Outcome, FakeAgent]:
    """Run a command against an agent that gives one answer."""
    agent = FakeAgent({target: answer(json.dumps(body), status)})
    return invoke("operator", *words, agent=agent), agent


class RaftTests(SynchronousTestCase):
    """C{operator raft}."""

    def test_listPeers(self) -> None:
        """The table shows how far each follower is behind the leader."""
        servers = [
            {"ID": id, "Node": f"n{id}", "Address": f"{id}:8300", "Voter": id != "c", "LastIndex": last}
            | {"Leader": id == "a", "ProtocolVersion": "3"}
            for id, last in (("a", 100), ("b", 99), ("c", 90))
        ]
        found, _ = ask("GET /v1/operator/raft/configuration", {"Servers": servers}, "raft", "list-peers")
        self.assertEqual(found.out.decode().splitlines(), [
            "Node  ID  Address  State     Voter  RaftProtocol  Commit Index  Trails Leader By",
            "na    a   a:8300   leader    true   3             100           -",
            "nb    b   b:8300   follower  true   3             99            1 commit",
            "nc    c   c:8300   follower  false  3             90            10 commits",
        ])  # fmt: skip

    def test_neverNegative(self) -> None:
        """A follower whose index is above the leader's trails by 0 commits. Without a leader, there is no number."""
        for has_leader, ending in ((True, "  0 commits\n"), (False, "  no leader\n")):
            servers = [{"Leader": has_leader, "LastIndex": 45}, {"LastIndex": 47}]
            found, _ = ask("GET /v1/operator/raft/configuration", {"Servers": servers}, "raft", "list-peers")
            self.assertTrue(found.out.decode().endswith(ending), found)

    def test_stale(self) -> None:
        """-stale lets any server answer."""
        target = "GET /v1/operator/raft/configuration?stale="
        self.assertEqual(ask(target, {"Servers": None}, "raft", "list-peers", "-stale")[0].status, 0)

    def test_removePeer(self) -> None:
        """C{raft remove-peer -id} requests the removal of that server, and reports it."""
        found, _ = ask("DELETE /v1/operator/raft/peer?id=x", "", "raft", "remove-peer", "-id=x")
        self.assertEqual((found.status, found.out), (0, b'Removed peer with id "x"\n'))

    def test_transferLeader(self) -> None:
        """C{raft transfer-leader} prints "Success", or an error with exit status 1 if the transfer has failed."""
        target = "POST /v1/operator/raft/transfer-leader"
        self.assertEqual(ask(target, {"Success": True}, "raft", "transfer-leader")[0].out, b"Success\n")
        found, _ = ask(target, {"Success": False}, "raft", "transfer-leader")
        self.assertEqual(found.err, "Error transfering leadership: Failed to transfer leadership\n")
        self.assertEqual(found.status, 1)


class AutopilotTests(SynchronousTestCase):
    """C{operator autopilot}."""

    def test_setConfig(self) -> None:
        """Settings without a flag stay. The request has the index of the settings that were read."""
        agent = FakeAgent({f"GET {PATH}": answer(json.dumps(CONFIG)), f"PUT {PATH}?cas=7": answer("true")})
        found = invoke(
            "operator", "autopilot", "set-config", "-min-quorum=3", "-cleanup-dead-servers=false", agent=agent
        )
        self.assertEqual((found.status, found.out), (0, b"Configuration updated!\n"))
        sent = json.loads(agent.bodies[-1])
        self.assertEqual(sent, {**CONFIG, "MinQuorum": 3, "CleanupDeadServers": False})

    def test_setConfigRaced(self) -> None:
        """C{set-config} fails if the settings have changed since they were read."""
        agent = FakeAgent({f"GET {PATH}": answer(json.dumps(CONFIG)), f"PUT {PATH}?cas=7": answer("false\n")})
        found = invoke("operator", "autopilot", "set-config", "-min-quorum=3", agent=agent)
        self.assertEqual(found.status, 1)
        self.assertIn(b"please try again", found.out)

    def test_state(self) -> None:
        """The text has each server with its metadata."""
        server = {"Name": "n1", "Address": "1:8300", "Healthy": True, "LastContact": "5ms", "Meta": {"rack": "r1"}}
        body = {"Healthy": False, "FailureTolerance": 0, "Leader": "a", "Voters": ["a"], "Servers": {"a": server}}
        found, _ = ask("GET /v1/operator/autopilot/state", body, "autopilot", "state")
        lines = found.out.decode().splitlines()
        self.assertEqual(lines[0], "Healthy:                      false")
        self.assertIn("      Last Contact:    5ms", lines)
        self.assertIn('         "rack": "r1"', lines)

    def test_json(self) -> None:
        """-format=json shows the answer with indentation."""
        body = {"Healthy": True, "Servers": {}}
        found, _ = ask("GET /v1/operator/autopilot/state", body, "autopilot", "state", "-format=json")
        self.assertEqual(found.out.decode(), json.dumps(body, indent=4) + "\n")


class UsageTests(SynchronousTestCase):
    """C{operator usage instances}."""

    def test_everywhere(self) -> None:
        """C{usage instances -all-datacenters} prints the billable instances of each datacenter, and the totals."""
        counts = {"Services": 2, "BillableServiceInstances": 3, "Nodes": 4, "ConnectServiceInstances": {"x": 1}}
        body = {"Usage": {"dc2": counts, "dc1": counts}}
        found, _ = ask("GET /v1/operator/usage?global=", body, "usage", "instances", "-all-datacenters")
        text = found.out.decode()
        self.assertIn("Billable Service Instances Total: 6\ndc1 Billable Service Instances: 3\ndc2", text)
        self.assertIn("Total           4             6\n", text)
        self.assertIn("Total           8\n", text)
        self.assertIn("Total                     2\n", text)
