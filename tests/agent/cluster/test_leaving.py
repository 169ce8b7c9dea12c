"""Whole servers that leave their group, on a network in memory."""

from io import BytesIO
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import LoopingCall
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.datacenters import ClusterTestCase
from tests.cli.invoking import FakeAgent, invoke
from txconsul.cli.api_client import APIResponse
from txconsul.testing import MemoryAgent, MemoryCluster


class LeavingTests(ClusterTestCase):
    """One of three servers leaves."""

    def setUp(self) -> None:
        self.begin("dc1")

    def leave(self, leaving: MemoryAgent) -> list[MemoryAgent]:
        """Ask it over HTTP, and see it end. @return: the others."""
        answer = leaving.ask("PUT", "/v1/agent/leave")
        self.assertEqual((answer.status, answer.text), (200, ""))
        self.assertNotIn("x-consul-leave-incomplete", answer.headers)
        self.cluster.advance(1.0)
        self.assertFalse(leaving.is_up)
        return [one for one in self.cluster.servers if one is not leaving]

    def peers(self, agent: MemoryAgent) -> int:
        """The number of servers in the group."""
        return len(agent.ask("GET", "/v1/status/peers").json())

    def statuses(self, agent: MemoryAgent, query: str = "") -> list[int]:
        """The statuses of all members."""
        return [one["Status"] for one in agent.ask("GET", f"/v1/agent/members{query}").json()]

    @slow
    def test_leader(self) -> None:
        """A leader transfers the leadership before it leaves. The other two servers accept writes."""
        leader = self.leader()
        others = self.leave(leader)
        self.assertIn(self.leader(), others)
        for one in others:
            self.assertEqual(one.ask("PUT", "/v1/kv/a", "1").text, "true")
            self.assertEqual(self.peers(one), 2)
            self.assertEqual(sorted(self.statuses(one)), [1, 1, 3])
            self.assertEqual(sorted(self.statuses(one, "?wan=1")), [1, 1, 3])
        nodes = {one["Node"] for one in others[0].ask("GET", "/v1/catalog/nodes").json()}
        self.assertEqual(nodes, {one.name for one in others})

    def test_stopped(self) -> None:
        """A leader that stops without leaving transfers the leadership: no write waits for an election, or fails."""
        leader, follower = self.leader(), self.others()[0]
        stopped = leader.stop()
        written = follower.request("PUT", "/v1/kv/a", "1")
        self.assertEqual(self.cluster.result(written, 0.2).text, "true")
        self.cluster.result(stopped)
        self.assertEqual(self.peers(follower), 3)

    def test_oneAfterAnother(self) -> None:
        """Three servers can leave one after the other, and no response marks the leave as incomplete."""
        self.leave(self.leader())
        last = self.leader()
        self.leave(next(one for one in self.cluster.servers if one.is_up and one is not last))
        self.leave(last)

    def test_withoutLeader(self) -> None:
        """The command fails if no leader can remove the server."""
        leaving, other = self.others()
        self.leader().kill()
        other.kill()
        response = leaving.ask("PUT", "/v1/agent/leave")
        self.assertIn("x-consul-leave-incomplete", response.headers)
        agent = FakeAgent({"PUT /v1/agent/leave": APIResponse(response.status, response.headers, BytesIO())})
        outcome = invoke("leave", agent=agent)
        self.assertEqual((response.status, outcome.status, outcome.out), (200, 1, b""))
        self.assertIn("may still count for the quorum", outcome.err)

    def test_follower(self) -> None:
        """The leader removes a leaving follower from the group, and keeps the leadership."""
        leader = self.leader()
        others = self.leave(self.others()[0])
        self.assertIs(self.leader(), leader)
        for one in others:
            self.assertEqual(self.peers(one), 2)


class ReturnTests(SynchronousTestCase):
    """All voters leave together, and return."""

    @slow
    def test_others(self) -> None:
        """
        Voters that left together and return find the servers that were not voters yet. Their C{retry_join} must name
        these too, as in Consul: who has left is not joined by its former members.
        """
        cluster = MemoryCluster(3).start()
        voters = cluster.servers
        others = [cluster.add(), cluster.add()]
        for one in others:
            one.start()
        cluster.advance(0.5)
        for one in voters:
            one.request("PUT", "/v1/agent/leave")
        cluster.until(lambda: not any(one.is_up for one in voters), 30)
        for one in voters:
            one.configuration["retry_join"] = [other.name for other in cluster.servers if other is not one]
            one.start()
        cluster.until(lambda: all(one.ask("GET", "/v1/kv/a").status == 404 for one in cluster.servers), 120)


class RollingRestartTests(SynchronousTestCase):
    """All servers are restarted, one after the other, while a client agent gets requests."""

    @slow
    def test_nothingFails(self) -> None:
        """
        While the servers restart one after the other, all writes and reads at a client agent succeed without waiting
        for an election.
        """
        cluster = MemoryCluster(3, 1).start()
        self.addCleanup(cluster.stop)
        client = cluster.clients[0]
        asked: list[Deferred[Any]] = []

        def ask() -> None:
            asked.append(client.request("PUT", "/v1/kv/a", "1"))
            asked.append(client.request("GET", "/v1/catalog/nodes"))

        asking = LoopingCall(ask)
        asking.clock = cluster.clock
        for server in cluster.servers:
            asking.start(0.01)
            cluster.advance(0.1)
            cluster.result(server.stop())
            server.start()
            cluster.advance(0.5)
            asking.stop()
            cluster.advance(0.3)
            self.assertEqual({self.successResultOf(one).status for one in asked}, {200}, server)
            asked.clear()
            cluster.advance(15.0)  # it gets its vote back
