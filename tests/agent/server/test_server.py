"""
A whole server in one deterministic test, with a disk in memory, a clock that the test advances, and a random seed.
"""

import io

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.server.one_server import OneServer
from txconsul.errors import DiskFull, InvalidRequest
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.operator.snapshot_requests import SnapshotRequest
from txconsul.records.query import Context


class ServerTests(SynchronousTestCase):
    """One server, from its first start."""

    def setUp(self) -> None:
        """A server that leads."""
        self.one = OneServer()

    @slow
    def test_leads(self) -> None:
        """The server elects itself, and its node is in the catalog."""
        self.successResultOf(self.one.server.ready)
        self.assertTrue(self.one.server.context.status.is_leader)
        self.assertEqual([node.node for node in self.one.server.store.catalog.nodes()[1]], ["a"])

    def test_everyMode(self) -> None:
        """A write is seen by reads of every consistency."""
        self.one.put(b"k", b"v")
        self.assertEqual(self.one.get(b"k"), b"v")
        self.assertEqual(self.one.get(b"k", require_consistent=True), b"v")
        self.assertEqual(self.one.get(b"k", allow_stale=True), b"v")

    def test_plugIsPulled(self) -> None:
        """After a crash, a key has its last acknowledged value and the same index as before."""
        for number in range(10):
            self.one.put(b"k", b"%d" % number)
        index = self.one.server.store.kv.get(b"k")[0]
        self.one.kill()
        self.one.start()
        self.assertEqual(self.one.get(b"k"), b"9")
        self.assertEqual(self.one.server.store.kv.get(b"k")[0], index)

    def test_diskIsFull(self) -> None:
        """While the disk is full, writes fail with L{DiskFull} and reads work. Writes work again when there is room."""
        self.one.put(b"k", b"1")
        self.one.disk.full = True
        self.assertRaises(DiskFull, self.one.put, b"k", b"2")
        self.assertEqual(self.one.get(b"k"), b"1")
        self.one.disk.full = False
        self.one.clock.advance(30)
        self.one.put(b"k", b"3")
        self.assertEqual(self.one.get(b"k"), b"3")

    def test_diskIsFullAtTheStart(self) -> None:
        """A server that starts on a full disk serves reads, and accepts writes as soon as there is room."""
        self.one.put(b"k", b"1")
        self.one.kill()
        self.one.disk.full = True
        self.one.start()
        self.assertEqual(self.one.get(b"k"), b"1")
        self.assertRaises(DiskFull, self.one.put, b"k", b"2")
        self.one.disk.full = False
        self.one.put(b"k", b"3")
        self.assertEqual(self.one.get(b"k"), b"3")

    def test_diskFails(self) -> None:
        """A write to a failing disk makes the server report exactly one failure."""
        self.one.disk.failing = True
        self.one.server.door.call(
            "KVS.Apply", KVSRequest(datacenter="dc1", op="set", dir_ent=DirEntry(key=b"k")), Context()
        ).addErrback(lambda reason: None)
        self.one.clock.advance(1)
        self.assertEqual(len(self.one.failures), 1)
        self.flushLoggedErrors()

    def test_lockDelay(self) -> None:
        """
        After the session that holds a lock is destroyed, another session gets the lock only when the lock delay of 15
        seconds has passed.
        """
        create = SessionRequest(
            datacenter="dc1", op="create", session=Session(node="a", lock_delay=15_000_000_000, behavior="release")
        )
        first, second = self.one.ask("Session.Apply", create), self.one.ask("Session.Apply", create)
        self.assertIs(self.one.put(b"lock", b"1", "lock", first), True)
        self.one.ask("Session.Apply", SessionRequest(datacenter="dc1", op="destroy", session=Session(id=first)))
        self.assertIs(self.one.put(b"lock", b"2", "lock", second), False)
        self.one.clock.advance(15)
        self.assertIs(self.one.put(b"lock", b"2", "lock", second), True)

    def test_archive(self) -> None:
        """
        Restoring a snapshot brings back a key's old value, also for a blocking query that was waiting. The next write
        gets a higher index than the one before the restore.
        """
        self.one.put(b"k", b"old")
        saved = self.one.ask("Snapshot.Save", SnapshotRequest(datacenter="dc1"))
        archive = b"".join(saved.pieces)
        self.one.put(b"k", b"new")
        index = self.one.server.store.kv.get(b"k")[0]
        waiting = self.one.get(b"k", min_query_index=index)
        self.one.ask("Snapshot.Restore", SnapshotRequest(datacenter="dc1", archive=io.BytesIO(archive)))
        self.assertEqual(self.successResultOf(waiting).value.value, b"old")
        self.assertEqual(self.one.get(b"k"), b"old")
        self.one.put(b"k", b"after")
        self.assertGreater(self.one.server.store.kv.get(b"k")[0], index)

    def test_noArchive(self) -> None:
        """An invalid archive changes nothing."""
        self.one.put(b"k", b"v")
        for data in (b"", b"no archive", b"\x1f\x8b" + bytes(100)):
            request = SnapshotRequest(datacenter="dc1", archive=io.BytesIO(data))
            self.assertRaises(InvalidRequest, self.one.ask, "Snapshot.Restore", request)
        self.assertEqual(self.one.get(b"k"), b"v")

    def test_stops(self) -> None:
        """A stopped server is no longer the leader, and has reported no failure."""
        self.one.put(b"k", b"v")
        stopped = self.one.server.stopService()
        self.one.clock.advance(1)
        self.successResultOf(stopped)
        self.assertFalse(self.one.server.context.status.is_leader)
        self.assertEqual(self.one.failures, [])
