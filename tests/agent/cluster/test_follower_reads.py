"""Linearizable reads at read replicas and followers, with a read index from the leader."""

from twisted.internet.defer import CancelledError, Deferred, gatherResults
from twisted.internet.task import deferLater

from tests import slow
from tests.agent.cluster.replicas import FAST, ReplicaTestCase, counter
from txconsul.net.http_client.http1 import Response
from txconsul.net.memory import Conditions
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"


def calls(server: MemoryAgent, method: str) -> int:
    """How often a method of a server was called."""
    assert server.agent is not None
    return server.agent.server.door.asked[method]


class ReadTestCase(ReplicaTestCase):
    """Three voters, a replica and the key C{a}."""

    def setUp(self) -> None:
        super().setUp()
        self.replica = self.add_replica()
        self.put("1")

    def put(self, value: str) -> None:
        """Write the key at the leader."""
        self.assertEqual(self.leader.ask("PUT", "/v1/kv/a", value).text, "true")

    def watch(self, query: str = "") -> Deferred[Response]:
        """Start a blocking query at the replica."""
        index = self.replica.ask("GET", "/v1/kv/a").index
        waiting = self.replica.request("GET", f"/v1/kv/a?raw&index={index}{query}")
        self.cluster.advance(0.1)
        return waiting


class ReadTests(ReadTestCase):
    """Reads that do not block."""

    def test_readsWrite(self) -> None:
        """
        A read at a replica returns the preceding write within 20 ms, without being forwarded. The headers show a known
        leader and a last contact of 0.
        """
        for mode in ("default", "consistent"):
            self.put(mode)
            response = self.cluster.result(self.replica.request("GET", f"/v1/kv/a?raw&{mode}"), 0.02)
            self.assertEqual(response.text, mode)
            self.cluster.advance(0.05)
            headers = self.replica.ask("GET", f"/v1/kv/a?{mode}").headers
            self.assertEqual((headers["x-consul-knownleader"], headers["x-consul-lastcontact"]), ("true", "0"))
        self.assertEqual(calls(self.leader, "KVS.Get"), 0)

    @slow
    def test_overlappingConsistentReads(self) -> None:
        """Consistent reads never wait for the next regular heartbeat, although the replica gets messages too."""
        self.cluster.advance(1.0)
        waiting = []
        for _ in range(4000):
            waiting.append(self.leader.request("GET", "/v1/kv/a?consistent"))
            self.cluster.advance(0.0003)
            if len(waiting) > 100:
                self.assertEqual(self.successResultOf(waiting.pop(0)).status, 200)
        self.cluster.advance(0.1)

    def test_followers(self) -> None:
        """A voter forwards reads, unless it has C{performance.follower_reads}."""
        follower = self.follower
        follower.ask("GET", "/v1/kv/a")
        self.assertEqual(calls(self.leader, "KVS.Get"), 1)
        follower.kill()
        follower.configuration["performance"] = {"raft_multiplier": 1, "follower_reads": True}
        follower.start()
        self.cluster.advance(3.0)
        self.put("2")
        self.assertEqual(follower.ask("GET", "/v1/kv/a?raw").text, "2")
        self.assertEqual(calls(self.leader, "KVS.Get"), 1)

    def test_shared(self) -> None:
        """Fifty concurrent reads at a replica cause at most five requests for the leader's read index."""
        before = calls(self.leader, "Status.ReadIndex")
        self.cluster.result(gatherResults([self.replica.request("GET", "/v1/kv/a") for _ in range(50)]))
        self.assertLessEqual(calls(self.leader, "Status.ReadIndex") - before, 5)

    def test_busy(self) -> None:
        """
        When 32 clients that start at different times each send 50 reads to a replica, they cause fewer than 60 requests
        for the leader's read index.
        """

        async def read(times: int) -> None:
            for _ in range(times):
                assert self.replica.agent is not None
                await self.replica.agent.server.door.call("KVS.Get", KeyRequest(key=b"a"), Context())
                await deferLater(self.cluster.clock, 0.0005)

        self.replica.ask("GET", "/v1/kv/a")
        before, clients = calls(self.leader, "Status.ReadIndex"), []
        for _ in range(32):
            clients.append(Deferred.fromCoroutine(read(50)))
            self.cluster.advance(0.0001)
        self.cluster.result(gatherResults(clients))
        self.assertLess(calls(self.leader, "Status.ReadIndex") - before, 60)

    def test_laterRead(self) -> None:
        """
        A read that arrives at a replica while an earlier request for the read index is under way still sees the latest
        write.
        """
        self.replica.ask("GET", "/v1/kv/a")
        leader, before = self.leader, calls(self.leader, "Status.ReadIndex")
        self.cluster.wire.between(self.replica.name, leader.name, Conditions(delay=0.05))
        first = self.replica.request("GET", "/v1/kv/a?raw")
        self.cluster.until(lambda: calls(leader, "Status.ReadIndex") > before)
        self.put("2")
        second = self.replica.request("GET", "/v1/kv/a?raw")
        self.cluster.advance(0.005)
        self.assertNoResult(first)
        self.assertEqual(self.cluster.result(second).text, "2")
        self.assertEqual(self.successResultOf(first).status, 200)

    @slow
    def test_consistent(self) -> None:
        """
        When the leader is cut off from the other voters, a default read at the replica succeeds at first, under the
        leader's lease. A consistent read fails, and so do default reads after it.
        """
        leader = self.leader
        self.replica.ask("GET", "/v1/kv/a")
        self.cluster.part([leader.name, self.replica.name], {"server1", "server2", "server3"} - {leader.name})
        self.assertEqual(self.replica.ask("GET", "/v1/kv/a").status, 200)
        self.assertEqual(self.replica.ask("GET", "/v1/kv/a?consistent").status, 500)
        self.assertEqual(self.replica.ask("GET", "/v1/kv/a").status, 500)

    def test_behind(self) -> None:
        """
        A replica with a slow disk forwards reads to the leader: the first after a short wait, the next at once. After
        it has caught up, it serves reads itself.
        """
        self.replica.disk.sync_seconds = lambda: 2.0
        self.put("2")
        for seconds in (0.5, 0.02):
            self.assertEqual(self.cluster.result(self.replica.request("GET", "/v1/kv/a?raw"), seconds).text, "2")
        self.assertEqual(calls(self.leader, "KVS.Get"), 2)
        self.assertGreaterEqual(counter(self.replica, "rpc.follower_read.forwarded"), 2)
        self.replica.disk.sync_seconds = lambda: 0.0
        self.cluster.advance(5.0)
        self.replica.ask("GET", "/v1/kv/a")
        self.assertEqual(calls(self.leader, "KVS.Get"), 2)

    def test_newLeader(self) -> None:
        """If the leader is paused, a read at the replica succeeds within seven seconds, long before the pause ends."""
        self.leader.pause(20.0)
        self.assertEqual(self.cluster.result(self.replica.request("GET", "/v1/kv/a?raw"), 7.0).text, "1")

    def test_leaderData(self) -> None:
        """A replica forwards a request for autopilot's health to the leader."""
        self.assertEqual(self.replica.ask("GET", "/v1/operator/autopilot/health").status, 200)
        self.assertEqual(calls(self.leader, "Operator.ServerHealth"), 1)

    def test_uncommittedRestore(self) -> None:
        """
        A replica does not return data from a restored snapshot that no majority has stored, neither before nor after
        the next election.
        """
        leader, other = self.leader, MemoryCluster().start()["server1"]
        for _ in range(50):
            other.ask("PUT", "/v1/kv/a", "never committed")
        archive = other.ask("GET", "/v1/snapshot").body
        self.put("2")
        voters = [self.cluster[name] for name in ("server1", "server2", "server3") if name != leader.name]
        assert leader.agent is not None and self.replica.agent is not None
        consensus, store = leader.agent.server.consensus, self.replica.agent.server.store
        tables = store.tables
        leader.request("PUT", "/v1/snapshot", archive).addErrback(lambda _: None)
        self.cluster.until(lambda: consensus._applier.keeps_state, 1.0)
        self.cluster.part([leader.name, self.replica.name], [voter.name for voter in voters])
        self.cluster.until(lambda: store.tables is not tables, 0.4)
        self.assertEqual(self.replica.ask("GET", "/v1/kv/a?raw").text, "2")
        leader.kill()
        self.cluster.mend()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        for _ in range(20):
            self.assertEqual(self.replica.ask("GET", "/v1/kv/a?raw").text, "2")


@slow
class BlockingTests(ReadTestCase):
    """Blocking queries wait at the replica."""

    @slow
    def test_wakes(self) -> None:
        """Blocking queries at a replica return with a change, or when their time is up."""
        for mode in ("", "&consistent"):
            waiting = self.watch(mode)
            self.cluster.advance(30.0)
            self.assertNoResult(waiting)
            self.put(f"new{mode}")
            self.assertEqual(self.cluster.result(waiting, 0.2).text, f"new{mode}")
        self.assertEqual(self.cluster.result(self.watch("&wait=3s"), 3.3).headers["x-consul-lastcontact"], "0")
        self.assertEqual(calls(self.leader, "KVS.Get"), 0)

    @slow
    def test_newLeader(self) -> None:
        """A blocking query stays at the replica during an election."""
        waiting = self.watch()
        self.leader.kill()
        self.cluster.advance(20.0)
        self.put("2")
        self.assertEqual(self.cluster.result(waiting, 0.2).text, "2")
        self.assertEqual(calls(self.leader, "KVS.Get"), 0)

    @slow
    def test_behind(self) -> None:
        """
        If a replica cannot store changes, its blocking queries move to the leader: one returns the change, and another
        returns when its original wait time is over.
        """
        waiting = self.watch()
        self.leader.ask("PUT", "/v1/kv/b", "1")
        index = self.replica.ask("GET", "/v1/kv/b").index
        unchanged = self.replica.request("GET", f"/v1/kv/b?index={index}&wait=32s")
        self.cluster.advance(10.0)
        self.replica.disk.full = True
        self.put("2")
        self.assertEqual(self.cluster.result(waiting, 5.0).text, "2")
        self.cluster.advance(14.0)
        self.assertNoResult(unchanged)
        self.assertEqual(self.cluster.result(unchanged, 8.0).index, index)
        assert self.replica.agent is not None
        self.assertEqual(self.replica.agent.context.blocking, 0)

    def test_clientGone(self) -> None:
        """Cancelled queries, and reads that are cancelled while they wait for an index, leave nothing behind."""
        assert self.replica.agent is not None
        server, request = self.replica.agent.server, KeyRequest(key=b"a", options=QueryOptions(min_query_index=1000))
        waiting = server.door.call("KVS.Get", request, Context())
        self.cluster.advance(0.1)
        self.assertEqual(server.context.blocking, 1)
        for read in (waiting, server.door.call("KVS.Get", request, Context())):
            read.cancel()
            self.failureResultOf(read, CancelledError)
        self.cluster.advance(2.0)
        self.assertEqual(server.context.blocking, 0)
        self.assertEqual(self.replica.ask("GET", "/v1/kv/a?raw").text, "1")

    def test_restored(self) -> None:
        """A blocking query at a replica returns the restored state after the restore of a snapshot."""
        archive = self.leader.ask("GET", "/v1/snapshot").body
        self.put("2")
        waiting = self.watch()
        self.leader.ask("PUT", "/v1/snapshot", archive)
        self.assertEqual(self.cluster.result(waiting, 1.0).text, "1")

    def test_stopped(self) -> None:
        """A blocking query at a replica returns when the replica stops."""
        waiting = self.watch()
        self.cluster.result(self.replica.stop(), 10.0)
        self.assertEqual(self.cluster.result(waiting, 1.0).text, "1")

    @slow
    def test_cutOff(self) -> None:
        """A blocking query at a replica that is cut off from all voters fails with "No cluster leader"."""
        waiting = self.watch()
        self.cluster.part([self.replica.name], ["server1", "server2", "server3"])
        self.assertEqual(self.cluster.result(waiting, 20.0).text, "No cluster leader")


@slow
class TokenTests(ReadTestCase):
    """The token is resolved after the read index is applied."""

    configuration = FAST | {
        "acl": {
            "enabled": True,
            "default_policy": "deny",
            "tokens": dict.fromkeys(("initial_management", "agent", "default"), ROOT),
        }
    }

    def create_token(self) -> dict[str, str]:
        """A token that may read everything."""
        policies = {"Policies": [{"Name": "global-management"}]}
        token: dict[str, str] = self.leader.ask("PUT", "/v1/acl/token", policies).json()
        return token

    def test_createdAndDeleted(self) -> None:
        """A new token works at once, and a deleted one does not."""
        token = self.create_token()
        target = f"/v1/kv/a?token={token['SecretID']}"
        self.assertEqual(self.replica.ask("GET", target).status, 200)
        self.leader.ask("DELETE", f"/v1/acl/token/{token['AccessorID']}")
        self.assertEqual(self.replica.ask("GET", target).status, 403)
        self.assertEqual(calls(self.leader, "KVS.Get"), 0)

    def test_wakes(self) -> None:
        """A blocking query that wakes does not return the change to a token that the leader has deleted since."""
        token = self.create_token()
        waiting = self.watch(f"&token={token['SecretID']}")
        self.replica.disk.sync_seconds = lambda: 0.05
        self.put("2")
        self.leader.ask("DELETE", f"/v1/acl/token/{token['AccessorID']}")
        self.assertEqual(self.cluster.result(waiting).status, 403)
