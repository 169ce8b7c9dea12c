"""Keys with a time of expiry, as the state has them."""

import io
from collections.abc import Iterator
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.state.driving import Driven, key_op
from txconsul.records.codec.gomsgpack import encode
from txconsul.records.kv.keys import DirEntry
from txconsul.state.db import ordered_table, sorted_rows
from txconsul.state.db.watches import kv_key
from txconsul.state.machine import StateMachine
from txconsul.state.schema.expiring_keys import NEXT_EXPIRY

_END = 2**63


class ExpiringKeysTests(SynchronousTestCase):
    """Blocks have 4 rows, and trees with 4 rows or more are removed in steps."""

    def setUp(self) -> None:
        self.patch(sorted_rows, "BLOCK_ROWS", 4)
        self.patch(ordered_table, "ROWS_AT_ONCE", 4)
        self.left: list[Iterator[object]] = []
        self.it = Driven()
        self.it.machine.later = lambda steps, seconds: self.left.append(steps)

    def expiring(self, machine: StateMachine | None = None) -> list[tuple[int, bytes]]:
        """The keys with their times, in the order in which they expire."""
        tables = (machine or self.it.machine).store.tables
        found = [*tables.expiring_keys.until(_END)]
        entries = [entry for key in found if (entry := tables.kv.get(key)) is not None]
        return [(entry.expires_at, entry.key) for entry in entries if entry.expires_at]

    def test_bytes(self) -> None:
        """An encoded key has the field C{ExpiresAt} only if the key has a time of expiry."""
        self.assertNotIn(b"ExpiresAt", encode(DirEntry(key=b"a")))
        self.assertIn(b"ExpiresAt", encode(DirEntry(key=b"a", expires_at=1)))

    def test_writes(self) -> None:
        """
        Each write of a key sets or removes its time of expiry. A write that changes only this time changes no index and
        wakes no watch, while one that also changes the value wakes the watch.
        """
        self.it.kv("set", b"a", b"1", expires_at=50)
        woken = self.it.watch(kv_key(b"a"))
        self.it.kv("set", b"a", b"1", expires_at=70)
        self.assertEqual(self.expiring(), [(70, b"a")])
        self.it.kv("cas", b"a", b"1", modify_index=1)
        self.assertEqual((self.expiring(), woken), ([], []))
        self.assertEqual(
            self.it.store.kv.get(b"a"), (1, DirEntry(key=b"a", value=b"1", create_index=1, modify_index=1))
        )
        self.it.kv("set", b"a", b"2", expires_at=90)
        self.assertEqual((self.expiring(), woken), ([(90, b"a")], [4]))

    def test_lostLock(self) -> None:
        """A locked key keeps its time of expiry when the session that holds the lock is destroyed."""
        self.it.register("n1")
        session = "11111111-aaaa-4aaa-8aaa-000000000001"
        self.it.session(session)
        self.assertIs(self.it.kv("lock", b"a", b"1", session=session, expires_at=50), True)
        self.it.destroy(session)
        entry = self.it.store.kv.get(b"a")[1]
        assert entry is not None
        self.assertEqual((entry.session, self.expiring()), ("", [(50, b"a")]))

    def test_nextExpiry(self) -> None:
        """The watch of the next expiry wakes only for a key that expires before all others."""
        self.it.kv("set", b"a", b"1", expires_at=50)
        woken = self.it.watch(NEXT_EXPIRY)
        self.it.kv("set", b"b", b"1", expires_at=60)
        self.it.kv("set", b"c", b"1")
        self.assertEqual(woken, [])
        self.it.kv("set", b"c", b"1", expires_at=40)
        self.assertEqual(woken, [self.it.index])

    @slow
    def test_anyOrder(self) -> None:
        """
        After random writes, failed transactions and deleted trees, the index of expiring keys has exactly the stored
        keys that have a time of expiry, sorted by that time.
        """
        for seed in range(60):
            rng = Random(seed)
            self.setUp()
            for _ in range(150):
                key, expires_at = bytes(rng.choices(b"ab", k=rng.randrange(1, 6))), rng.choice((0, rng.randrange(1, 9)))
                what = rng.random()
                if what < 0.6:
                    self.it.kv("set", key, rng.choice((b"1", b"2")), expires_at=expires_at)
                elif what < 0.7:
                    self.it.kv("delete", key)
                elif what < 0.8:
                    self.it.kv("delete-tree", key)
                elif what < 0.9:
                    changes = key_op("delete-tree", key[:1]), key_op("set", key, b"3")
                    self.it.txn(*changes, key_op("get", b"missing"))
                elif self.left:
                    next(self.left[0], None)
            entries = [*self.it.store.kv.list(b"")[1]]
            wanted = sorted((entry.expires_at, entry.key) for entry in entries if entry.expires_at)
            self.assertEqual(sorted({*self.expiring()}), wanted, f"seed {seed}")
            for steps in self.left:
                for _ in steps:
                    pass
            self.assertEqual(self.expiring(), wanted, f"seed {seed}")
            self.assertEqual(len(self.it.store.tables.expiring_keys), len(wanted), f"seed {seed}")

    def test_snapshot(self) -> None:
        """
        A restored snapshot has the same keys with the same times of expiry, in the same order. One of the 20 keys has
        the time 0, and so does not expire.
        """
        for number in range(20):
            self.it.kv("set", b"%02d" % number, b"1", expires_at=(number * 7) % 20)
        machine = StateMachine()
        for _ in machine.restore(io.BytesIO(b"".join(self.it.machine.freeze()))):
            pass
        self.assertEqual(len(self.expiring()), 19)
        self.assertEqual(self.expiring(machine), self.expiring())
