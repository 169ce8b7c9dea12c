"""A restored snapshot: of an earlier time, or of another cluster."""

from itertools import count
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.door.blocking_query import AFTER_RESTORE_SECONDS
from txconsul.testing import MemoryAgent, MemoryCluster

ROOT = "11111111-2222-3333-4444-555555555555"


class RestoredTests(SynchronousTestCase):
    """The leader begins anew with the restored state."""

    def start(self, **more: Any) -> tuple[MemoryCluster, MemoryAgent]:
        """Start a datacenter, with one server unless C{more} says otherwise."""
        cluster = MemoryCluster(**more).start()
        self.addCleanup(cluster.stop)
        return cluster, cluster["server1"]

    def snapshot(self, server: MemoryAgent) -> bytes:
        """Save a snapshot."""
        archive: bytes = server.ask("GET", "/v1/snapshot").body
        return archive

    def restore(self, server: MemoryAgent, archive: bytes) -> None:
        """Restore a snapshot."""
        answer = server.ask("PUT", "/v1/snapshot", archive, headers={"X-Consul-Token": ROOT})
        self.assertEqual(answer.status, 200, answer.text)

    def test_sessions(self) -> None:
        """A restored session that is not renewed expires, and releases its lock."""
        cluster, server = self.start(servers=3)
        session = server.ask("PUT", "/v1/session/create", '{"TTL": "10s"}').json()["ID"]
        self.assertTrue(server.ask("PUT", f"/v1/kv/lock?acquire={session}", "me").json())
        archive = self.snapshot(server)
        server.ask("PUT", f"/v1/session/destroy/{session}")
        self.restore(server, archive)
        self.assertEqual(server.ask("GET", "/v1/kv/lock").json()[0].get("Session"), session)
        cluster.advance(21)
        self.assertIsNone(server.ask("GET", "/v1/kv/lock").json()[0].get("Session"))

    def test_nodes(self) -> None:
        """
        After the restore of another cluster's snapshot, this cluster's agents can soon create sessions. A node that
        only the snapshot has is removed after a minute.
        """
        _, other = self.start(clients=2, seed=2)
        cluster, server = self.start(clients=1)
        self.restore(server, self.snapshot(other))
        cluster.advance(10)
        for agent in cluster.agents.values():
            answer = agent.ask("PUT", "/v1/session/create")
            self.assertEqual(answer.status, 200, answer.text)
        for expected in (["client1", "client2", "server1"], ["client1", "server1"]):
            nodes = [row["Node"] for row in server.ask("GET", "/v1/catalog/nodes").json()]
            self.assertEqual(nodes, expected)
            cluster.advance(60)

    def test_services(self) -> None:
        """
        A restored service that its agent no longer has is still in the catalog after two seconds, and gone after seven.
        """
        cluster, server = self.start()
        server.ask("PUT", "/v1/agent/service/register", '{"Name": "old"}')
        cluster.advance(5)
        archive = self.snapshot(server)
        server.ask("PUT", "/v1/agent/service/deregister/old")
        self.restore(server, archive)
        cluster.advance(2)
        self.assertIn("old", server.ask("GET", "/v1/catalog/services").json())
        cluster.advance(5)
        self.assertNotIn("old", server.ask("GET", "/v1/catalog/services").json())

    def test_newerServices(self) -> None:
        """Agents soon register the services that are newer than the snapshot, not all together, and show no event."""
        cluster, server = self.start(clients=4)
        cluster.advance(10)
        archive = self.snapshot(server)
        for client in cluster.clients:
            client.ask("PUT", "/v1/agent/service/register", '{"Name": "new"}')
        cluster.advance(1)
        self.restore(server, archive)
        counts = []
        for _ in range(28):
            counts.append(len(server.ask("GET", "/v1/catalog/service/new").json()))
            cluster.advance(0.25)
        self.assertEqual((counts[0], counts[-1]), (0, 4))
        self.assertGreater(len(set(counts)), 2)
        self.assertEqual([agent.ask("GET", "/v1/event/list").json() for agent in cluster.agents.values()], [[]] * 5)

    def test_accessControl(self) -> None:
        """After a snapshot of a cluster without ACLs, the initial management token still works."""
        _, other = self.start()
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT}}
        cluster, server = self.start(configuration={"acl": acl})
        self.restore(server, self.snapshot(other))
        cluster.advance(1)
        answer = server.ask("GET", "/v1/acl/token/self", headers={"X-Consul-Token": ROOT})
        self.assertEqual(answer.status, 200, answer.text)

    def test_authority(self) -> None:
        """After a snapshot of a cluster without a certificate authority, there is a new one."""
        _, other = self.start(configuration={"connect": {"enabled": False}})
        cluster, server = self.start()
        self.restore(server, self.snapshot(other))
        cluster.advance(1)
        self.assertEqual(len(server.ask("GET", "/v1/connect/ca/roots").json()["Roots"]), 1)


@slow
class LostIndexTests(SynchronousTestCase):
    """Which blocking queries return early after a snapshot has replaced the state."""

    def start(self, servers=1, seed=1, **settings):
        self.cluster = MemoryCluster(servers, seed=seed, configuration=settings).start()
        self.addCleanup(self.cluster.stop)
        self.leader = self.cluster.leader()
        self.follower = next((one for one in self.cluster.servers if not one.leads), None)
        self.index = self.write("a")
        self.archive = self.leader.ask("GET", "/v1/snapshot").body

    def write(self, key, value=""):
        self.leader.ask("PUT", f"/v1/kv/{key}", value)
        return self.leader.ask("GET", f"/v1/kv/{key}").json()[0]["ModifyIndex"]

    def lose_write(self):
        index = self.write("a", "lost")
        self.leader.ask("PUT", "/v1/snapshot", self.archive)
        return index

    def waits(self, agent, index):
        responses = []
        request = agent.request("GET", f"/v1/kv/a?stale&index={index}").addBoth(responses.append)
        self.addCleanup(request.cancel)
        self.cluster.advance(1.1)
        return not responses

    def without_follower(self, change):
        """Make a change, which the follower then gets in a snapshot."""
        store = self.follower.agent.server.store
        tables = store.tables
        self.cluster.part([self.follower.name], [one.name for one in self.cluster.servers if one is not self.follower])
        result = change()
        self.cluster.mend()
        self.cluster.until(lambda: store.tables is not tables)
        return result

    def test_indexes(self):
        """
        After a restore, a blocking query with the index of a lost write returns early. Queries with the key's current
        index or a much higher one wait.
        """
        self.start()
        lost = self.lose_write()
        self.assertEqual([self.waits(self.leader, one) for one in (self.index, lost, lost + 99)], [True, False, True])

    def test_later(self):
        """
        C{AFTER_RESTORE_SECONDS} after a restore, a blocking query with the index of a lost write waits like any other.
        """
        self.start()
        lost = self.lose_write()
        self.cluster.advance(AFTER_RESTORE_SECONDS + 1)
        self.assertTrue(self.waits(self.leader, lost))

    def test_missedWrite(self):
        """
        After a restore, a blocking query with the index of a lost write returns early even at a follower that never had
        that write.
        """
        self.start(3)
        self.assertFalse(self.waits(self.follower, self.without_follower(self.lose_write)))

    def test_laterSnapshot(self):
        """
        A blocking query with the index of a lost write also returns early after the restore of another cluster's
        snapshot with higher indexes.
        """
        self.start()
        for number in range(30):
            self.write(number)
        archive = self.leader.ask("GET", "/v1/snapshot").body
        self.start(seed=2)
        self.archive = archive
        self.assertFalse(self.waits(self.leader, self.lose_write()))

    def test_caughtUp(self):
        """At a follower that has merely caught up, a query with the index of another key waits."""

        def write_many():
            indexes = [self.write(number) for number in range(20)]
            self.leader.ask("GET", "/v1/snapshot")
            self.cluster.advance(2)
            return indexes[-1]

        self.start(3, raft_trailing_logs=1)
        self.assertTrue(self.waits(self.follower, self.without_follower(write_many)))


class IndexTests(SynchronousTestCase):
    """Indexes after a restore."""

    start, snapshot, restore = RestoredTests.start, RestoredTests.snapshot, RestoredTests.restore
    values = count()

    def write(self, agent: MemoryAgent) -> int:
        """Write a key, and return its index."""
        self.assertEqual(agent.ask("PUT", "/v1/kv/key", str(next(self.values))).status, 200)
        index: int = agent.ask("GET", "/v1/kv/key").json()[0]["ModifyIndex"]
        return index

    def move(self) -> tuple[MemoryAgent, int]:
        """Restore a snapshot of an hour ago on a new server. Return that server, and the lost one's last index."""
        cluster, server = self.start(configuration={"kv_events": {"enabled": True}})
        archive = self.snapshot(server)
        last = max(self.write(server) for _ in range(30))
        server.kill()
        server.rebuild(ROOT)
        server.wall_offset = 3600
        cluster.start()
        self.restore(server, archive)
        return server, last

    def test_newServer(self) -> None:
        """On a new server, the index jumps by a million and the snapshot's age in milliseconds."""
        server, _ = self.move()
        self.assertApproximates(self.write(server), 4_600_000, 60_000)

    def test_events(self) -> None:
        """A reader of the lost server's events gets status 410, however much the new server has written."""
        server, last = self.move()
        for _ in range(60):
            self.write(server)
        self.assertEqual(server.ask("GET", f"/v1/txconsul/kv/events?from={last}").status, 410)

    def test_inPlace(self) -> None:
        """The index does not jump in the cluster that has saved the snapshot."""
        _, server = self.start()
        before = self.write(server)
        self.restore(server, self.snapshot(server))
        self.assertIn(self.write(server) - before, range(1, 100))
