"""Deleting a tree of keys at one index. Its rows are removed later, in steps."""

from collections.abc import Iterator

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven, key_op
from txconsul.state.db import ordered_table, sorted_rows
from txconsul.state.db.watches import kv_key, kv_prefix


class TreeTests(SynchronousTestCase):
    """Blocks have 4 rows, and trees with 4 rows or more are removed in steps."""

    def setUp(self) -> None:
        self.patch(sorted_rows, "BLOCK_ROWS", 4)
        self.patch(ordered_table, "ROWS_AT_ONCE", 4)
        self.left: list[Iterator[object]] = []
        self.it = Driven()
        self.it.machine.later = lambda steps, seconds: self.left.append(steps)

    def keys(self) -> list[bytes]:
        """Return the keys of the whole store."""
        return [entry.key for entry in self.it.store.kv.list(b"")[1]]

    def test_goneAtOnce(self) -> None:
        """No read returns a part of a deleted tree while its rows are being removed; later writes stay."""
        for number in range(100):
            self.it.kv("set", b"t/%02d" % number, b"old")
        self.it.kv("set", b"u", b"other")
        woken = self.it.watch(kv_key(b"t/50")), self.it.watch(kv_prefix(b"t/9")), self.it.watch(kv_key(b"u"))
        self.it.kv("delete-tree", b"t/")
        gone = self.it.index
        self.assertEqual(woken, ([gone], [gone], []))
        self.assertEqual(self.keys(), [b"u"])
        self.assertIsNone(self.it.store.kv.get(b"t/50")[1])
        self.it.kv("set", b"t/50", b"new")
        (steps,) = self.left
        # for each block, one step to find its keys, and one to free its rows
        self.assertEqual(len(list(steps)), 2 * 25)
        found = self.it.store.kv.get(b"t/50")[1]
        assert found is not None
        self.assertEqual((found.value, found.create_index), (b"new", gone + 1))
        self.assertEqual(sorted(self.it.store.tables.kv.rows), [b"t/50", b"u"])

    def test_reapedTombstones(self) -> None:
        """
        Reaped tombstones are ignored at once, for indexes and in snapshots, although their rows are removed later.
        """
        for number in range(20):
            self.it.kv("set", b"t/%02d" % number)
        for number in range(10):
            self.it.kv("delete", b"t/%02d" % number)
        deleted = self.it.index
        self.it.kv("set", b"other")
        self.assertEqual(self.it.store.kv.list(b"t/")[0], deleted)
        self.it.reap(deleted + 100)
        self.assertEqual(self.it.store.kv.list(b"t/")[0], 20)
        self.assertEqual(self.it.store.kv.list(b"t/00")[0], self.it.store.kv.index)
        self.assertNotIn(b"t/00", b"".join(self.it.machine.freeze()))
        self.it.kv("delete", b"t/15")
        self.assertEqual(self.it.store.kv.list(b"t/")[0], self.it.index)
        (steps,) = self.left
        self.assertGreater(len([*steps]), 1)
        self.assertEqual([*self.it.store.tables.tombstones.rows], [b"t/15"])

    def test_locksComeBack(self) -> None:
        """After a refused transaction, the locks of the tree that it would have deleted still exist."""
        self.it.register("n1")
        self.it.session("s1")
        for number in range(9):
            self.it.kv("lock", b"t/%d" % number, b"", session="s1")
        self.it.txn(key_op("delete-tree", b"t/"), key_op("check-not-exists", b"t/"), key_op("get", b"none"))
        self.it.destroy("s1")
        self.assertEqual([entry.session for entry in self.it.store.kv.list(b"t/")[1]], [""] * 9)
