"""The leader deletes expired keys."""

from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import BEGINNING, SECOND, Served
from txconsul.errors import DiskFull
from txconsul.leader.kv.expiry import BATCH, KeyExpiry
from txconsul.records.kv.keys import DirEntry, ExpiringWriteRequest, KVSRequest
from txconsul.records.txn import TxnKVOp, TxnOp, TxnRequest


class KeyExpiryTests(SynchronousTestCase):
    """One leader."""

    def setUp(self) -> None:
        self.served = Served()
        self.consensus, self.clock = self.served.consensus, self.served.clock
        self.offset = 0
        self.releases: dict[str, tuple[int, int, int]] = {}
        self.expiry = KeyExpiry(
            self.served.store,
            self.consensus,
            lambda: self.releases,
            lambda: self.served.leader.wall() + self.offset,
            self.clock,
            self.served.term,
        )
        self.served.leader.expiry = self.expiry
        self.expiry.startService()
        self.addCleanup(self.expiry.stopService)

    def put(self, key: bytes, seconds: float = 0.0, value: bytes = b"1") -> None:
        """Write a key; with a number of seconds, it expires."""
        write = KVSRequest(op="set", dir_ent=DirEntry(key=key, value=value))
        if seconds:
            request = ExpiringWriteRequest(ttl=int(seconds * SECOND), write=write)
            self.assertIs(self.successResultOf(self.served.call("KVS.ApplyExpiring", request)), True)
        else:
            self.successResultOf(self.served.call("KVS.Apply", write))

    def lives(self, key: bytes) -> bool:
        """Whether a key exists."""
        return self.served.store.kv.get(key)[1] is not None

    def test_onTime(self) -> None:
        """A key is deleted at its expiry time and not before, by a C{delete-cas} command that carries that time."""
        self.put(b"later", 20)
        self.put(b"a", 10)
        self.clock.advance(9.999)
        self.assertTrue(self.lives(b"a"))
        self.clock.advance(0.001)
        self.clock.advance(0)
        self.assertEqual((self.lives(b"a"), self.lives(b"later")), (False, True))
        _, command = self.consensus.proposed[-1]
        expires_at = (BEGINNING + 1010 * SECOND) // 1_000_000
        self.assertEqual(
            command, KVSRequest(op="delete-cas", dir_ent=DirEntry(key=b"a", modify_index=2, expires_at=expires_at))
        )

    def test_nothingToDo(self) -> None:
        """Once the last key with a TTL has expired, no timer remains, and the key without a TTL is still there."""
        self.put(b"a")
        self.put(b"b", 5)
        self.clock.advance(6)
        self.clock.advance(0)
        self.assertEqual((self.lives(b"a"), self.lives(b"b")), (True, False))
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_otherServers(self) -> None:
        """
        C{other_servers} lists a server that runs Consul, but neither one that runs txconsul nor one whose release is
        unknown.
        """
        self.assertEqual(self.expiry.other_servers(), [])
        self.releases["id-a"] = (0, 0, 0)
        self.clock.advance(1)
        self.assertEqual(self.expiry.other_servers(), ["127.0.0.1:8300"])
        self.releases["id-a"] = (0, 1, 0)
        self.clock.advance(1)
        self.assertEqual(self.expiry.other_servers(), [])

    def test_clockJumps(self) -> None:
        """If the time of day jumps forward, keys are deleted within a second."""
        self.put(b"a", 3600)
        self.offset = 3600 * SECOND
        self.clock.advance(1)
        self.clock.advance(0)
        self.assertFalse(self.lives(b"a"))

    def test_many(self) -> None:
        """All keys are deleted even if more than two batches of them expire at the same time."""
        for number in range(2 * BATCH + 1):
            self.put(b"%d" % number, 5)
        self.clock.advance(5)
        self.assertEqual(len(self.served.store.kv.list(b"")[1]), 0)

    def test_renewedMeanwhile(self) -> None:
        """
        An expired key is not deleted while a write that renews it waits to be applied. A waiting write that is bound to
        fail does not protect its key.
        """
        self.put(b"renewed", 5)
        self.put(b"locked", 5)
        renewal = KVSRequest(op="set", dir_ent=DirEntry(key=b"renewed", value=b"1"))
        attempt = KVSRequest(op="lock", dir_ent=DirEntry(key=b"locked", value=b"1", session="another"))
        self.consensus.waiting = [renewal, attempt]
        self.clock.advance(5)
        self.assertEqual((self.lives(b"renewed"), self.lives(b"locked")), (True, False))
        self.consensus.waiting = []
        self.put(b"renewed")
        self.clock.advance(10)
        self.assertTrue(self.lives(b"renewed"))

    def test_afterRenewals(self) -> None:
        """
        C{after_renewals} returns the expiry time that a key will have after the waiting writes, ignoring those that
        will fail. It returns C{None} if the last write is a transaction or the waiting writes are unknown.
        """
        self.put(b"a", 5)
        entry = self.served.store.kv.get(b"a")[1]
        first, second = (KVSRequest(op="cas", dir_ent=replace(entry, expires_at=time)) for time in (7, 8))
        stale = KVSRequest(op="cas", dir_ent=replace(entry, modify_index=0, expires_at=9))
        other = KVSRequest(op="set", dir_ent=replace(entry, key=b"b", expires_at=9))
        transaction = TxnRequest(ops=(TxnOp(kv=TxnKVOp(verb="set", dir_ent=replace(entry, expires_at=0))),))
        for waiting, expected in (
            ([stale, other], entry.expires_at),
            ([first, second, stale], 8),
            ([first, transaction], None),
            ([transaction, first], 7),
            (None, None),
        ):
            self.consensus.waiting = waiting
            self.assertEqual(self.expiry.after_renewals(entry), expected)

    def test_restoring(self) -> None:
        """Nothing is deleted while a snapshot is being restored."""
        self.put(b"a", 5)
        self.consensus.waiting = None
        self.clock.advance(6)
        self.assertTrue(self.lives(b"a"))
        self.consensus.waiting = []
        self.clock.advance(1)
        self.assertFalse(self.lives(b"a"))

    def test_refusedByTheDisk(self) -> None:
        """If a deletion cannot be written, it is repeated."""
        self.put(b"a", 5)
        self.consensus.refused = DiskFull()
        self.clock.advance(6)
        self.assertTrue(self.lives(b"a"))
        self.consensus.refused = None
        self.clock.advance(1)
        self.assertFalse(self.lives(b"a"))

    def test_leadershipLost(self) -> None:
        """A new term of leadership does not wait for the deletions of an earlier one."""
        self.put(b"a", 5)
        lost: Deferred[Any] = Deferred()
        self.patch(self.consensus, "propose", lambda data, record: lost)
        self.clock.advance(5)
        self.expiry.stopService()
        del self.consensus.propose
        self.expiry.startService()
        self.assertFalse(self.lives(b"a"))
