"""The events of keys in a datacenter: at each server, and across restarts, restored snapshots and client agents."""

import json
from typing import Any

from tests import slow
from tests.clusters import MemoryClusterTestCase
from txconsul.state.kv_events import changes
from txconsul.testing import MemoryAgent

EVENTS = "/v1/txconsul/kv/events"
#: A snapshot leaves almost nothing of the log.
CONFIGURATION = {"kv_events": {"enabled": True}, "performance": {"raft_multiplier": 1}, "raft_trailing_logs": 1}


def after(agent: MemoryAgent, index: int, query: str = "") -> list[tuple[int, str]]:
    """The events after an index: index and key."""
    answer = agent.ask("GET", f"{EVENTS}?from={index}{query}")
    if answer.status != 200:
        raise AssertionError(answer)
    lines = [json.loads(line) for line in answer.body.splitlines()]
    return [(line["Index"], event["Key"]) for line in lines for event in line.get("Events", ())]


@slow
class EventsTests(MemoryClusterTestCase):
    """Three servers and a client agent."""

    def setUp(self) -> None:
        self.start(3, 1, configuration=CONFIGURATION)

    def put(self, *keys: str) -> list[Any]:
        """Write keys. @return: their indexes and names."""
        found = []
        for key in keys:
            self.assertTrue(self.cluster["server1"].ask("PUT", f"/v1/kv/{key}", "1").json())
            (entry,) = self.cluster["server1"].ask("GET", f"/v1/kv/{key}").json()
            found.append((entry["ModifyIndex"], key))
        return found

    def settled(self, agent: MemoryAgent, expected: list[Any]) -> None:
        """A follower may be a moment behind."""
        first = expected[0][0] - 1
        self.cluster.until(lambda: after(agent, first, "&wait=1s") == expected, 10)

    def test_anyAgent(self) -> None:
        """Each server has the same events, and client agents get them from there."""
        written = self.put("a", "b", "c")
        for agent in self.cluster.agents.values():
            self.settled(agent, written)
            self.settled(agent, written[1:])

    def test_expiry(self) -> None:
        """An expired key is an event of its own type. A key may have the name of the route."""
        server = self.cluster["server2"]
        index = json.loads(server.ask("GET", EVENTS).body)["Index"]
        self.assertEqual(server.ask("PUT", f"{EVENTS}?ttl=5s", "x").text, "true")
        self.cluster.advance(10)
        lines = [
            json.loads(line) for line in server.ask("GET", f"{EVENTS}?from={index}&prefix=events").body.splitlines()
        ]
        self.assertEqual([event["Type"] for line in lines for event in line["Events"]], ["put", "expire"])

    def test_gap(self) -> None:
        """A waiting reader gets status 410 at a write with too many events of its keys. Others pass that write."""
        self.patch(changes, "EVENTS_MAX", 1)
        (index, _), server = self.put("a/1", "a/2")[-1], self.cluster["server1"]
        waiting = [server.request("GET", f"{EVENTS}?from={index}&prefix={p}&wait=5s") for p in ("", "a/1", "b")]
        self.cluster.advance(1)
        server.ask("DELETE", "/v1/kv/a/?recurse")
        self.put("b")
        responses = [*map(self.cluster.result, waiting)]
        self.assertEqual([response.status for response in responses], [410, 410, 200])
        self.assertIn(b'"Key":"b"', responses[2].body)

    def test_indexOfAnotherCluster(self) -> None:
        """Each agent responds with status 410 to an index that the leader has not reached."""
        responses = [agent.request("GET", f"{EVENTS}?from=1000000") for agent in self.cluster.agents.values()]
        self.assertEqual([self.cluster.result(response).status for response in responses], [410] * 4)

    def test_followerBehind(self) -> None:
        """A follower that stays behind a reader's index gets the events from the leader."""
        follower = next(server for server in self.cluster.servers if not server.agent.server.consensus.is_leader)
        self.patch(follower.agent.server.machine.observer, "applied", lambda index: None)
        first, second = self.put("a", "b")
        self.assertEqual(after(follower, first[0]), [second])

    def test_followerCatchesUp(self) -> None:
        """A follower that is briefly behind a reader's index does not ask the leader."""
        follower = next(server for server in self.cluster.servers if not server.agent.server.consensus.is_leader)
        delay = self.patch(follower.agent.server.machine.observer, "applied", lambda index: None)
        ((index, _),) = self.put("a")
        waiting = follower.request("GET", f"{EVENTS}?from={index}&wait=5s")
        self.cluster.advance(1)
        delay.restore()
        self.put("b")
        self.assertEqual(self.cluster.result(waiting).status, 200)
        others = [server.agent.server.door for server in self.cluster.servers if server is not follower]
        self.assertEqual([door.asked["KVS.Events"] for door in others], [0, 0])

    def test_wrongClock(self) -> None:
        """A clock that is a year ahead deletes no events, also after a restart."""
        written, server = self.put("a"), self.cluster["server3"]
        self.cluster.advance(3)
        self.cluster.result(server.stop())
        server.wall_offset = 365 * 86400
        server.start()
        written += self.put("b")
        self.cluster.advance(10)
        self.settled(server, written)

    @slow
    def test_restart(self) -> None:
        """The history survives a restart, and what happened meanwhile is added."""
        first = self.put("a", "b")
        self.cluster.advance(3)
        server = self.cluster["server3"]
        for stop in (lambda: self.cluster.result(server.stop()), server.kill):
            stop()
            first += self.put(f"c{len(first)}")
            server.start()
            self.cluster.advance(10)
            self.settled(server, first)

    def test_restoredSnapshot(self) -> None:
        """After a restored snapshot, every server refuses older indexes, and has newer events."""
        written = self.put("a", "b")
        archive = self.cluster["server1"].ask("GET", "/v1/snapshot").body
        waiting = self.cluster["server1"].request("GET", f"{EVENTS}?from={written[-1][0]}&wait=60s")
        self.assertEqual(self.cluster["server1"].ask("PUT", "/v1/snapshot", archive).status, 200)
        self.assertEqual(self.cluster.result(waiting).status, 410)
        self.cluster.advance(10)
        later = self.put("c")
        for agent in self.cluster.agents.values():
            self.settled(agent, later)
            self.assertEqual(agent.ask("GET", f"{EVENTS}?from={written[0][0]}").status, 410)

    @slow
    def test_newServer(self) -> None:
        """
        A server that joins from a snapshot has the events of later writes, and responds with status 410 for earlier
        ones. An old server has both.
        """
        written = self.put("a", "b")
        for server in self.cluster.servers:
            assert server.agent is not None
            self.cluster.result(server.agent.server.consensus.snapshot())
        new = self.cluster.add()
        new.start()
        self.cluster.advance(20)
        later = self.put("c")
        self.settled(new, later)
        self.assertEqual(new.ask("GET", f"{EVENTS}?from={written[0][0]}").status, 410)
        self.settled(self.cluster["server1"], written + later)
