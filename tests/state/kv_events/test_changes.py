"""Events of the key-value store: what each change of a key gives, and the history of them."""

import json
from base64 import b64decode
from typing import Any
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.basics.steps import finish
from txconsul.errors import Corrupt, DiskFailed, EventsGone, IndexNotReached, Unavailable
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry
from txconsul.records.raft.log import Entry
from txconsul.records.txn import TxnKVOp, TxnOp, TxnRequest
from txconsul.state.kv_events import changes as kv_events
from txconsul.state.kv_events import large_writes
from txconsul.state.kv_events.history import READ_ENTRIES_MAX, SIZE_UNIT, EventHistory, HistoryLimits
from txconsul.state.kv_events.publisher import WOKEN_AT_ONCE, Feed, PrefixReaders
from txconsul.storage.memory import MemoryDisk, MemoryLogStore

SESSION = "11111111-0000-0000-0000-000000000001"
SECOND = 1_000_000_000


class Following(Driven):
    """
    A state machine with a feed.

    @ivar now: the time of day, in ns.
    @ivar later: the steps that remain of a long wake-up.
    """

    def __init__(self, disk: MemoryDisk | None = None, limits: HistoryLimits | None = None, index: int = 0) -> None:
        """@param index: that of the snapshot with the state, which is empty."""
        super().__init__()
        self.now = 1_800_000_000 * SECOND
        self.index = self.applied_index = index
        self.later: list[Any] = []
        self.disk = disk or MemoryDisk()
        log = MemoryLogStore(self.disk)
        self.history = EventHistory(log, limits or HistoryLimits(), lambda: self.now, lambda _: (self.now, False))
        self.feed = self.machine.observer = Feed(
            self.store, self.history, lambda: self.applied_index, self.later.append, index
        )
        if index:
            self.feed.replaced()

    def apply(self, type_: int, record: Any) -> Any:
        """Apply a command."""
        result = super().apply(type_, record)
        self.applied_index = self.index
        return result

    def events(self, after: int = 0, prefix: bytes = b"") -> list[tuple[Any, ...]]:
        """Index, type, key, old and new value, and session of each event."""
        self.feed.last(after)
        _, lines = self.history.read(after, prefix, None)
        return [
            (
                message["Index"],
                event["Type"],
                event["Key"],
                *(value and b64decode(value).decode() for value in (event["OldValue"], event["Value"])),
                event["Session"],
            )
            for message in map(json.loads, lines.splitlines())
            for event in message["Events"]
        ]


class EventsTests(SynchronousTestCase):
    """What a change gives."""

    def setUp(self) -> None:
        """A state with a node, which is at index 1."""
        self.following = Following()
        self.following.register("n1")

    def test_putAndDelete(self) -> None:
        """
        Setting and deleting a key give C{put} and C{delete} events with the old and the new value. Writing the same
        value again, or deleting a missing key, gives no event.
        """
        kv = self.following.kv
        kv("set", b"a", b"1")
        kv("set", b"a", b"1")
        kv("set", b"a", b"2")
        kv("delete", b"b")
        kv("delete", b"a")
        expected = [(2, "put", "a", None, "1", ""), (4, "put", "a", "1", "2", ""), (6, "delete", "a", "2", None, "")]
        self.assertEqual(self.following.events(), expected)

    def test_locks(self) -> None:
        """
        Acquiring a lock, writing the locked key and releasing the lock give C{lock}, C{put} and C{unlock} events that
        name the session. The end of the session gives an C{unlock} event too.
        """
        following = self.following
        following.session(SESSION)
        following.kv("lock", b"a", b"1", session=SESSION)
        following.kv("set", b"a", b"2")
        following.kv("unlock", b"a", b"3", session=SESSION)
        following.kv("lock", b"a", b"3", session=SESSION)
        following.deregister("n1")
        expected = [
            (3, "lock", "a", None, "1", SESSION),
            (4, "put", "a", "1", "2", SESSION),
            (5, "unlock", "a", "2", "3", SESSION),
            (6, "lock", "a", "3", "3", SESSION),
            (7, "unlock", "a", "3", "3", SESSION),
        ]
        self.assertEqual(following.events(), expected)

    def test_transaction(self) -> None:
        """All events of one index are one message, in the order of the changes. A refused command has none."""
        changes = [("set", b"a", b"1"), ("set", b"b", b"2"), ("set", b"a", b"3"), ("delete", b"b", b"")]
        operations = tuple(
            [TxnOp(kv=TxnKVOp(verb=verb, dir_ent=DirEntry(key=key, value=value))) for verb, key, value in changes]
        )
        self.following.apply(Command.TXN, TxnRequest(ops=operations))
        failing = TxnOp(kv=TxnKVOp(verb="check-not-exists", dir_ent=DirEntry(key=b"a")))
        self.following.apply(Command.TXN, TxnRequest(ops=(*operations, failing)))
        expected = [
            (2, "put", "a", None, "1", ""),
            (2, "put", "b", None, "2", ""),
            (2, "put", "a", "1", "3", ""),
            (2, "delete", "b", "2", None, ""),
        ]
        self.assertEqual(self.following.events(), expected)
        self.assertEqual(self.following.history.read(0, b"", None)[1].count(b"\n"), 1)
        self.assertEqual(self.following.events(prefix=b"b"), [expected[1], expected[3]])

    def test_expiry(self) -> None:
        """
        A deletion that carries the key's time of expiry gives an C{expire} event, and one without it a C{delete} event.
        """
        kv = self.following.kv
        for key in (b"a", b"b", b"c"):
            kv("set", key, b"1", expires_at=1000)
        kv("delete-cas", b"a", modify_index=2, expires_at=1000)
        kv("delete-cas", b"b", modify_index=3)
        expired = DirEntry(key=b"c", modify_index=4, expires_at=1000)
        self.following.apply(Command.TXN, TxnRequest(ops=(TxnOp(kv=TxnKVOp(verb="delete-cas", dir_ent=expired)),)))
        self.assertEqual(
            [event[:3] for event in self.following.events(4)],
            [(5, "expire", "a"), (6, "delete", "b"), (7, "expire", "c")],
        )

    def test_expiryAlone(self) -> None:
        """A write that only sets, moves or removes the time of expiry gives an event with the new time."""
        for expires_at in (0, 2000, 2000, 1000, 0):
            self.following.kv("set", b"a", b"1", expires_at=expires_at)
        lines = map(json.loads, self.following.history.read(2, b"", None)[1].splitlines())
        times = {line["Index"]: line["Events"][0].get("ExpiresAt") for line in lines}
        self.assertEqual(times, {3: 2000, 5: 1000, 6: None})

    def test_tree(self) -> None:
        """Deleting a tree gives a C{delete} event for each of its keys, all with the same index."""
        for key in (b"a/1", b"a/2", b"b"):
            self.following.kv("set", key, b"1")
        self.following.kv("delete-tree", b"a/")
        self.assertEqual(
            self.following.events(4), [(5, "delete", "a/1", "1", None, ""), (5, "delete", "a/2", "1", None, "")]
        )

    def test_hugeTree(self) -> None:
        """
        Deleting a tree that exceeds the limit of bytes or of events leaves a gap: a reader gets the events before it,
        and then L{EventsGone}. Later writes give events again.
        """
        for limit, most in (("ENTRY_BYTES_MAX", 3000), ("EVENTS_MAX", 2)):
            self.patch(kv_events, limit, most)
            began = self.following.index
            for key in (b"a/1", b"a/2", b"a/3"):
                self.following.kv("set", key, b"1" * 2000)
            self.following.kv("delete-tree", b"a/")
            self.assertEqual(len(self.following.events(began)), 3)
            index = self.following.index
            self.assertRaises(EventsGone, self.following.events, index - 1)
            self.following.kv("set", b"b", b"%d" % index)
            self.assertEqual([event[0] for event in self.following.events(index)], [index + 1])
            self.patch(kv_events, limit, 1 << 20)


class LargeWriteTests(SynchronousTestCase):
    """A write of over two keys is large."""

    def setUp(self) -> None:
        self.patch(kv_events, "EVENTS_MAX", 2)
        self.following = Following()

    def delete_tree(self, keys: int) -> int:
        """Write and delete some keys, and return the deletion's index."""
        for number in range(keys):
            self.following.kv("set", b"a/%d" % number, b"1")
        self.following.kv("delete-tree", b"a/")
        return self.following.index

    def test_steps(self) -> None:
        """Applying a large deletion encodes none of its events, and each later step encodes one piece."""
        self.patch(large_writes, "PIECE_EVENTS", 4)
        self.delete_tree(10)
        (steps,) = self.following.later
        with patch.object(kv_events, "KVEvent", wraps=kv_events.KVEvent) as event:
            self.assertEqual([event.call_count for _ in steps][:3], [4, 8, 10])

    def test_waiting(self) -> None:
        """A large write is not kept while too many others wait for their steps."""
        self.patch(large_writes, "WAITING_MAX", 2)
        indexes = [self.delete_tree(3) for _ in range(3)]
        kept = [finish(self.following.history.large.pieces(index)) is not None for index in indexes]
        self.assertEqual(kept, [True, True, False])

    def test_trimmed(self) -> None:
        """A large write leaves the memory when its entry leaves the history."""
        self.following = Following(limits=HistoryLimits(entries=1))
        index, history = self.delete_tree(3), self.following.history
        self.assertTrue(finish(history.large.pieces(index)))
        self.following.kv("set", b"b", b"1")
        history.trim()
        self.assertIsNone(finish(history.large.pieces(index)))


class HistoryTests(SynchronousTestCase):
    """What is kept, and what a restart does."""

    def writing(self, count: int, limits: HistoryLimits, seconds: int = 0) -> Following:
        """A history of so many writes, with a pause after each."""
        following = Following(limits=limits)
        for number in range(count):
            following.kv("set", b"a", b"%d" % number)
            following.now += seconds * SECOND
        following.history.trim()
        return following

    def test_entries(self) -> None:
        """
        With a limit of 5 entries, the history keeps the events of the last 5 writes. Asking for older ones raises
        L{EventsGone}.
        """
        for count in range(8):
            gone = max(0, count - 5)
            self.assertEqual(len(self.writing(count, HistoryLimits(entries=5)).events(gone)), count - gone)
        following = self.writing(20, HistoryLimits(entries=5))
        self.assertEqual([event[0] for event in following.events(15)], [16, 17, 18, 19, 20])
        self.assertRaises(EventsGone, following.events, 14)

    def test_age(self) -> None:
        """
        Events that are older than the history's time limit are dropped, and asking for them raises L{EventsGone}. After
        all events were dropped, the next write is recorded as usual.
        """
        following = self.writing(20, HistoryLimits(seconds=50.0), seconds=10)
        self.assertEqual([event[0] for event in following.events(15)], [16, 17, 18, 19, 20])
        self.assertRaises(EventsGone, following.events, 14)
        following.now += 1000 * SECOND
        following.history.trim()
        self.assertRaises(EventsGone, following.events, 19)
        self.assertEqual(following.events(20), [])
        following.kv("set", b"a", b"x")
        self.assertEqual(len(following.events(20)), 1)

    def test_bytes(self) -> None:
        """
        A history that is limited to four times C{SIZE_UNIT} keeps 3 or 4 of 20 events. Each event takes four thirds of
        a unit, since it has an old and a new value of half a unit each, in base64.
        """
        following = Following(limits=HistoryLimits(bytes=4 * SIZE_UNIT))
        for number in range(20):
            following.kv("set", b"a", b"%d" % number + b"x" * (SIZE_UNIT // 2))
        following.history.trim()
        self.assertIn(following.history.last - following.history.start, (3, 4))

    def test_longRead(self) -> None:
        """
        One read of the history covers at most C{READ_ENTRIES_MAX} indexes, and returns the index at which the next read
        continues.
        """
        following = Following()
        following.kv("set", b"a", b"1")
        following.applied_index = following.index = READ_ENTRIES_MAX + 10
        following.machine.applied(following.index)
        following.kv("set", b"b", b"1")
        index, lines = following.history.read(1, b"", None)
        self.assertEqual((index, lines), (READ_ENTRIES_MAX + 1, b""))
        index, lines = following.history.read(index, b"", None)
        self.assertEqual((index, lines.count(b"\n")), (READ_ENTRIES_MAX + 11, 1))

    def restarted(self, disk: MemoryDisk, snapshot: int) -> Following:
        """The next run of a server, with the state of a snapshot."""
        return Following(disk, index=snapshot)

    def test_restart(self) -> None:
        """
        After a crash, the log entries since the snapshot are applied again, and the history has each event exactly
        once.
        """
        first = Following()
        for key in b"abcdef":
            first.kv("set", bytes([key]), b"1")
        first.disk.synced(4)
        first.disk.crash()
        second = self.restarted(first.disk, 2)
        self.assertEqual(second.history.last, 4)
        for key in b"cdef":
            second.kv("set", bytes([key]), b"1")
        self.assertEqual([(event[0], event[2]) for event in second.events()], [*enumerate("abcdef", 1)])

    def test_gap(self) -> None:
        """
        If a server restarts from a snapshot that is newer than its last event, the old events are gone, and the history
        begins at the snapshot's index.
        """
        first = Following()
        first.kv("set", b"a", b"1")
        first.disk.synced(1)
        second = self.restarted(first.disk, 5)
        second.kv("set", b"b", b"1")
        self.assertRaises(EventsGone, second.events, 1)
        self.assertEqual([event[0] for event in second.events(5)], [6])

    def test_replaced(self) -> None:
        """
        If the state is replaced while the server runs, the earlier events are discarded, even those with a higher index
        than the new state.
        """
        following = Following()
        for key in b"abc":
            following.kv("set", bytes([key]), b"1")
        following.index = following.applied_index = 2
        following.feed.replaced()
        following.kv("set", b"x", b"1")
        self.assertRaises(EventsGone, following.events, 1)
        self.assertEqual([event[2] for event in following.events(2)], ["x"])

    def test_gapWithoutPrefix(self) -> None:
        """A gap as 0.15.0 or 0.16.0 has stored it concerns every prefix."""
        for note in None, b"\x93\x01\x94\xa4none\xa0\xa0\xa0\x80":
            disk = MemoryDisk()
            MemoryLogStore(disk).append([Entry(index=1, term=0, data=b"\xc0", extensions=note)])
            disk.synced(1)
            self.assertRaises(EventsGone, Following(disk).events, prefix=b"shop/")

    def test_ahead(self) -> None:
        """Asking for the events after an index that the server has not reached raises L{IndexNotReached}."""
        self.assertRaises(IndexNotReached, Following().events, 1)

    def test_fullDisk(self) -> None:
        """
        If an event cannot be written because the disk is full, asking for it raises L{EventsGone}. Once the disk has
        room, new events are recorded again.
        """
        following = Following()
        following.kv("set", b"a", b"1")
        following.disk.full = True
        following.kv("set", b"b", b"1")
        self.assertRaises(EventsGone, following.events, 1)
        following.disk.full = False
        following.kv("set", b"c", b"1")
        self.assertEqual([event[2] for event in following.events(2)], ["c"])

    def test_damage(self) -> None:
        """If the history cannot be read, a new one begins."""
        following = Following()
        following.kv("set", b"a", b"1")
        with patch.object(MemoryLogStore, "entries", side_effect=Corrupt("kv-events: damaged")):
            error = self.assertRaises(EventsGone, following.history.read, 0, b"", None)
        self.assertIn("kv-events: damaged", str(error))
        self.assertEqual(following.history.start, 1)
        following.kv("set", b"b", b"1")
        self.assertEqual([event[2] for event in following.events(1)], ["b"])

    def test_failedDisk(self) -> None:
        """
        After the history's disk has failed, the feed raises L{Unavailable} with the cause, but keys are still written.
        """
        following = Following()
        self.patch(following.history, "add", lambda *arguments: (_ for _ in ()).throw(DiskFailed("broken")))
        following.kv("set", b"a", b"1")
        following.kv("set", b"b", b"1")
        self.assertIn("broken", str(self.assertRaises(Unavailable, following.feed.last)))
        self.assertIsNotNone(following.store.kv.get(b"b")[1])


class WaitingTests(SynchronousTestCase):
    """Who waits for a prefix is called when there is an event."""

    def setUp(self) -> None:
        self.following = Following()
        self.called: list[tuple[str, int]] = []

    def reader(self, name: str) -> Any:
        """A callback that notes its name and the index of the first event."""
        return lambda group: self.called.append((name, group.first))

    def wait(self, name: str, prefix: bytes) -> tuple[PrefixReaders, Any]:
        reader = self.reader(name)
        return self.following.feed.wait(prefix, reader), reader

    def test_prefixes(self) -> None:
        """
        A write calls the waiting readers whose prefix matches its key. A reader that was called is not called by the
        next write.
        """
        for name, prefix in (("all", b""), ("a", b"a"), ("ab", b"ab"), ("b", b"b")):
            self.wait(name, prefix)
        self.following.kv("set", b"a", b"1")
        self.assertEqual(self.called, [("all", 1), ("a", 1)])
        self.following.kv("set", b"ab", b"1")
        self.assertEqual(self.called[2:], [("ab", 2)])

    def test_cancelled(self) -> None:
        """A cancelled reader is not called, while another reader of the same prefix is."""
        first, second = self.wait("1", b"a"), self.wait("2", b"a")
        self.following.feed.cancel(*first)
        self.following.kv("set", b"a", b"1")
        self.assertEqual(self.called, [("2", 1)])
        self.following.feed.cancel(*second)
        self.following.feed.cancel(*self.wait("3", b"a"))
        self.following.kv("set", b"a", b"2")
        self.assertEqual(self.called, [("2", 1)])

    def test_many(self) -> None:
        """
        A write calls only C{WOKEN_AT_ONCE} waiting readers immediately. The others, unless cancelled, are called once
        in later steps, with the index of that write, even if a second write comes in between.
        """
        readers = [self.wait(str(number), b"a") for number in range(2 * WOKEN_AT_ONCE + 10)]
        self.following.kv("set", b"a", b"1")
        self.assertEqual(len(self.called), WOKEN_AT_ONCE)
        self.following.kv("set", b"a", b"2")
        self.assertEqual(len(self.called), WOKEN_AT_ONCE)
        self.following.feed.cancel(*readers[-1])
        for steps in self.following.later:
            self.assertEqual(len([*steps]), 1)
        self.assertEqual(self.called, [(str(number), 1) for number in range(2 * WOKEN_AT_ONCE + 9)])
