"""Commands for the key-value store."""

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.errors import InvalidRequest
from txconsul.records.kv.keys import DirEntry, TombstoneRequest
from txconsul.state.db.watches import kv_key, kv_prefix, table
from txconsul.state.schema import tables

S1, S2 = "11111111-aaaa-4aaa-8aaa-000000000001", "22222222-aaaa-4aaa-8aaa-000000000002"


class WritingTests(SynchronousTestCase):
    """Set, compare, delete."""

    def setUp(self) -> None:
        self.it = Driven()
        self.kv = self.it.store.kv

    def test_setKeepsTheCreateIndex(self) -> None:
        """A key keeps its CreateIndex and gets a new ModifyIndex."""
        self.it.kv("set", b"a", b"1", flags=7)
        self.it.kv("set", b"a", b"2")
        self.assertEqual(self.kv.get(b"a"), (2, DirEntry(key=b"a", value=b"2", create_index=1, modify_index=2)))

    def test_sameValueChangesNothing(self) -> None:
        """Writing the same value keeps the index and wakes no watch; other flags count as a change."""
        self.it.kv("set", b"a", b"1")
        woken = self.it.watch(kv_key(b"a"), kv_prefix(b""))
        self.it.kv("set", b"a", b"1")
        self.assertEqual(self.kv.get(b"a")[0], 1)
        self.assertEqual(self.kv.index, 1)
        self.assertEqual(woken, [])
        self.it.kv("set", b"a", b"1", flags=1)
        self.assertEqual(self.kv.get(b"a")[0], 3)
        self.assertEqual(woken, [3])

    def test_nothingIsLikeEmpty(self) -> None:
        """A missing value and an empty one are the same, in writes and reads."""
        self.it.kv("set", b"a", None)
        self.it.kv("set", b"a", b"")
        self.assertEqual(self.kv.get(b"a")[0], 1)
        self.it.kv("set", b"b", b"")
        entry = self.kv.get(b"b")[1]
        assert entry is not None
        self.assertIsNone(entry.value)

    def test_cas(self) -> None:
        """
        The operation C{cas} writes a key only if the given index is the key's ModifyIndex. The index 0 means that the
        key must not exist.
        """
        self.assertIs(self.it.kv("cas", b"a", b"1", modify_index=4), False)
        self.assertIs(self.it.kv("cas", b"a", b"1", modify_index=0), True)
        self.assertIs(self.it.kv("cas", b"a", b"2", modify_index=0), False)
        self.assertIs(self.it.kv("cas", b"a", b"2", modify_index=2), True)
        self.assertEqual(self.kv.get(b"a")[0], 4)

    def test_deleteCAS(self) -> None:
        """
        The operation C{delete-cas} deletes a key only if the given index is its ModifyIndex. For a missing key, it
        reports success.
        """
        self.it.kv("set", b"a")
        self.assertIs(self.it.kv("delete-cas", b"a", modify_index=9), False)
        self.assertIs(self.it.kv("delete-cas", b"a", modify_index=1), True)
        self.assertIs(self.it.kv("delete-cas", b"a", modify_index=1), True)
        self.assertIsNone(self.kv.get(b"a")[1])

    def test_deleteTree(self) -> None:
        """delete-tree deletes all keys with the prefix; without a prefix, all keys."""
        for key in (b"a", b"a/1", b"a/2", b"ab", b"b"):
            self.it.kv("set", key)
        self.it.kv("delete-tree", b"a/")
        self.assertEqual(self.kv.keys(b"")[1], [b"a", b"ab", b"b"])
        self.it.kv("delete-tree", b"")
        self.assertEqual(self.kv.keys(b"")[1], [])
        self.assertEqual(self.kv.index, 7)

    def test_deletedTreeWakes(self) -> None:
        """
        C{delete-tree} wakes watches on a deleted key, or on a prefix of one, and no others, whatever the tree's size.
        """
        for keys_min in (0, tables.TREE_KEYS_MIN):
            self.patch(tables, "TREE_KEYS_MIN", keys_min)
            it = Driven()
            for key in (b"a/1", b"a/b/2", b"ab"):
                it.kv("set", key)
            touched = (kv_key(b"a/1"), kv_prefix(b"a/b/"), kv_prefix(b"a"), kv_prefix(b""), table("kvs"))
            woken = [it.watch(one) for one in touched]
            others = [it.watch(one) for one in (kv_key(b"a/none"), kv_key(b"ab"), kv_prefix(b"a/c"), kv_prefix(b"ab"))]
            it.kv("delete-tree", b"a/")
            self.assertEqual((woken, others), ([[4]] * len(touched), [[]] * len(others)))

    def test_unknownOperation(self) -> None:
        """An unknown operation is refused with Consul's text."""
        refusal = self.it.kv("twist", b"a")
        self.assertIsInstance(refusal, InvalidRequest)
        self.assertEqual(str(refusal), "Invalid KVS operation 'twist'")


class IndexTests(SynchronousTestCase):
    """The index of a prefix does not change with other keys."""

    def setUp(self) -> None:
        self.it = Driven()
        self.kv = self.it.store.kv

    def test_emptyStore(self) -> None:
        """Reads of an empty store return the index 1, not 0."""
        self.assertEqual(self.kv.get(b"a"), (1, None))
        self.assertEqual(self.kv.list(b""), (1, []))
        self.assertEqual(self.kv.keys(b"a/"), (1, []))

    def test_prefix(self) -> None:
        """
        A prefix has the highest index of its keys; an empty prefix, or a missing key, has that of the whole store.
        """
        self.it.kv("set", b"x/1")
        self.it.kv("set", b"x/2")
        self.it.kv("set", b"y")
        self.assertEqual(self.kv.list(b"x/")[0], 2)
        self.assertEqual(self.kv.keys(b"x/", b"/")[0], 2)
        self.assertEqual(self.kv.list(b"")[0], 3)
        self.assertEqual(self.kv.list(b"none/")[0], 3)
        self.assertEqual(self.kv.get(b"none")[0], 3)

    def test_tombstones(self) -> None:
        """After a delete, the prefix has the index of the delete, also after later writes elsewhere."""
        self.it.kv("set", b"x/1")
        self.it.kv("set", b"x/2")
        self.it.kv("delete", b"x/2")
        self.it.kv("set", b"y")
        self.assertEqual(self.kv.list(b"x/")[0], 3)
        self.it.kv("delete", b"x/2")
        self.assertEqual(self.kv.list(b"x/")[0], 3)
        self.it.kv("delete-tree", b"x/")
        self.it.kv("set", b"y", b"2")
        self.assertEqual(self.kv.list(b"x/"), (6, []))

    def test_reaping(self) -> None:
        """
        Reaping removes the tombstones (records of deleted keys) up to an index and keeps later ones. A prefix whose
        tombstone was removed has the index of the whole store. An unknown tombstone operation is refused.
        """
        for key in (b"x", b"y"):
            self.it.kv("set", key)
            self.it.kv("delete", key)
        self.it.reap(2)
        self.assertEqual(self.it.store.tables.tombstones.rows, {b"y": 4})
        self.assertEqual(self.kv.list(b"y")[0], 4)
        self.it.kv("set", b"z")
        self.assertEqual(self.kv.list(b"x")[0], 6)
        refusal = self.it.apply(5, TombstoneRequest(op="sow"))
        self.assertEqual(str(refusal), "Invalid Tombstone operation 'sow'")

    def test_keysAreCutAtTheSeparator(self) -> None:
        """Keys are cut after the first separator behind the prefix, without duplicates, in order."""
        for key in (b"a", b"a/b", b"a/b/c", b"a/d/e", b"a/d/f", b"b"):
            self.it.kv("set", key)
        self.assertEqual(self.kv.keys(b"", b"/")[1], [b"a", b"a/", b"b"])
        self.assertEqual(self.kv.keys(b"a/", b"/")[1], [b"a/b", b"a/b/", b"a/d/"])
        self.assertEqual(self.kv.keys(b"a", b"/")[1], [b"a", b"a/"])


class LockTests(SynchronousTestCase):
    """Locks of sessions."""

    def setUp(self) -> None:
        self.it = Driven()
        self.kv = self.it.store.kv
        self.it.register("n1")
        self.it.session(S1)
        self.it.session(S2)

    def test_lockAndUnlock(self) -> None:
        """
        While a session holds a lock, another session can neither acquire nor release it. The lock index rises with each
        new holder, but not when the holder locks again.
        """
        self.assertIs(self.it.kv("lock", b"k", b"1", session=S1), True)
        self.assertIs(self.it.kv("lock", b"k", b"2", session=S2), False)
        self.assertIs(self.it.kv("lock", b"k", b"2", session=S1), True)
        self.assertIs(self.it.kv("unlock", b"k", b"3", session=S2), False)
        self.assertIs(self.it.kv("unlock", b"k", b"3", session=S1), True)
        self.assertIs(self.it.kv("lock", b"k", b"4", session=S2), True)
        entry = self.kv.get(b"k")[1]
        assert entry is not None
        self.assertEqual((entry.lock_index, entry.session, entry.value), (2, S2, b"4"))
        self.assertEqual(self.kv.held_by(S2), [b"k"])

    def test_sessionIsChecked(self) -> None:
        """
        Locking is refused without a session or with an unknown one, and unlocking without a session. Unlocking a key
        that does not exist returns C{False}.
        """
        self.assertEqual(str(self.it.kv("lock", b"k")), "missing session")
        self.assertEqual(str(self.it.kv("lock", b"k", session="gone")), 'invalid session "gone"')
        self.assertEqual(str(self.it.kv("unlock", b"k")), "missing session")
        self.assertIs(self.it.kv("unlock", b"k", session=S1), False)

    def test_setKeepsTheHolder(self) -> None:
        """A plain write to a locked key changes its value but not the session that holds the lock."""
        self.it.kv("lock", b"k", b"1", session=S1)
        self.it.kv("set", b"k", b"2", session=S2)
        entry = self.kv.get(b"k")[1]
        assert entry is not None
        self.assertEqual((entry.session, entry.value), (S1, b"2"))
