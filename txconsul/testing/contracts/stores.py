"""
Tests that every provider of ILogStore, IStableStore, ISnapshotStore and IRaftStoreProvider must pass.

A test case of your provider inherits one of these classes and C{TestCase}. It defines how to create a store, and how
to open it again as a new process would.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.trial.unittest import TestCase
from zope.interface.verify import verifyObject

from txconsul.interfaces import ILogStore, IRaftStoreProvider, ISnapshotSink, ISnapshotStore, IStableStore
from txconsul.metrics.metrics import Metrics
from txconsul.providers.plugin_calls import start_call
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration, Entry, EntryType, Server, Suffrage
from txconsul.storage.backend import RaftStores, StoreContext
from txconsul.storage.disk_thread import DiskThread
from txconsul.storage.repairs import PostponedRepairs
from txconsul.system.reactor_types import global_reactor
from txconsul.testing.contracts.calling import call_in_thread, call_now

if TYPE_CHECKING:
    from twisted.trial.unittest import SynchronousTestCase as _TestCase
else:
    _TestCase = object


#: A term that no cluster reaches in practice, and that fits the integers of any database.
_HIGH_TERM = 2**31 - 1
#: How long a test waits for a store's own threads.
_DISK_SECONDS = 30.0
#: The group in the snapshots of these tests.
SERVERS = Configuration(
    servers=(
        Server(id="a" * 36, address="127.0.0.1:8300"),
        Server(id="b" * 36, address="127.0.0.2:8300", suffrage=Suffrage.NONVOTER),
    )
)


def entries(first: int, count: int, term: int = 1, size: int = 10) -> list[Entry]:
    """Consecutive commands."""
    return [Entry(index=first + i, term=term, data=bytes([i % 251]) * size) for i in range(count)]


class _WaitsForDisk(_TestCase):
    """Tests of a store whose operations end later."""

    def settle(self) -> None:
        """Complete all disk operations, if the test case controls them."""

    def result[T](self, deferred: Deferred[T]) -> T:
        """Return the result of a Deferred after all disk operations. A C{TestCase} runs the reactor to wait for it."""
        self.settle()
        deferred.chainDeferred(done := Deferred[T]())
        if not done.called and isinstance(self, TestCase):
            reactor: Any = global_reactor()
            done.addTimeout(_DISK_SECONDS, reactor).addBoth(lambda outcome: reactor.crash() or outcome)
            reactor.run(installSignalHandlers=False)
        return self.successResultOf(done)


class LogStoreContract(_WaitsForDisk):
    """Tests of an L{ILogStore<txconsul.interfaces.ILogStore>}."""

    def make_store(self) -> ILogStore:
        """A new, empty log."""
        raise NotImplementedError

    def reopen(self, store: ILogStore) -> ILogStore:
        """Open the log again, as a new process would."""
        raise NotImplementedError

    def test_interface(self) -> None:
        """The store provides ILogStore."""
        verifyObject(ILogStore, self.make_store())

    def test_emptyLog(self) -> None:
        """An empty log starts and ends at 0, has no entries, and a sync returns immediately."""
        log = self.make_store()
        self.assertEqual((log.first, log.last), (0, 0))
        self.assertEqual(self.result(start_call(log.sync)), 0)
        for lookup in (log.entry, log.term):
            self.assertRaises(KeyError, lookup, 1)
            self.assertRaises(KeyError, lookup, 0)
        self.assertRaises(KeyError, log.entries, 1, 2, 100)

    def test_appendedAtOnceDurableLater(self) -> None:
        """Entries can be read as soon as they are appended; a sync returns the newest durable index."""
        log = self.make_store()
        expected = entries(1, 3)
        log.append(expected)
        self.assertEqual((log.first, log.last), (1, 3))
        self.assertEqual([log.entry(i) for i in (1, 2, 3)], expected)
        self.assertEqual(self.result(start_call(log.sync)), 3)

    def test_everyFieldComesBack(self) -> None:
        """All fields of an entry are stored; None and empty bytes are different."""
        log = self.make_store()
        expected = [
            Entry(index=7, term=3, type=EntryType.NOOP, data=None),
            Entry(index=8, term=3, type=EntryType.CONFIGURATION, data=b"", extensions=b""),
            Entry(
                index=9, term=4, type=EntryType.COMMAND, data=b"\0" * 5, extensions=b"e" * 300, appended_at=b"\1" * 15
            ),
            Entry(index=10, term=_HIGH_TERM, type=EntryType.BARRIER, data=bytes(100_000)),
        ]
        log.append(expected)
        self.result(start_call(log.sync))
        reopened = self.reopen(log)
        self.assertEqual(reopened.entries(7, 11, 1 << 30), expected)
        self.assertEqual([reopened.term(i) for i in (7, 8, 9, 10)], [3, 3, 4, _HIGH_TERM])

    def test_anyFirstIndex(self) -> None:
        """The first entry of an empty log may have any index."""
        log = self.make_store()
        log.append(entries(1000, 2))
        self.assertEqual((log.first, log.last), (1000, 1001))

    def test_gapIsRefused(self) -> None:
        """Entries that do not follow the newest one are refused, and nothing is stored."""
        log = self.make_store()
        log.append(entries(1, 3))
        for first in (3, 5):
            self.assertRaises(ValueError, log.append, entries(first, 2))
        self.assertEqual(log.last, 3)

    def test_rangesAreBoundedByBytes(self) -> None:
        """A range returns its first entry in any case, and then as many as fit."""
        log = self.make_store()
        log.append(entries(1, 10, size=10))
        self.result(start_call(log.sync))
        for store in (log, self.reopen(log)):
            self.assertEqual([e.index for e in store.entries(2, 9, 35)], [2, 3, 4])
            self.assertEqual([e.index for e in store.entries(2, 9, 30)], [2, 3, 4])
            self.assertEqual([e.index for e in store.entries(2, 9, 0)], [2])
            self.assertEqual([e.index for e in store.entries(9, 99, 1000)], [9, 10])

    def test_syncsFireInOrder(self) -> None:
        """Overlapping syncs fire in order, the later ones with the later entries."""
        log = self.make_store()
        fired: list[tuple[str, int]] = []
        for index, name in enumerate("abc", 1):
            log.append(entries(index, 1))
            last = start_call(log.sync).addCallback(lambda durable, name: fired.append((name, durable)), name)
        self.result(last)
        self.assertEqual([name for name, _ in fired], ["a", "b", "c"])
        for (_, index), least in zip(fired, (1, 2, 3), strict=True):
            self.assertGreaterEqual(index, least)
        self.assertEqual(fired[-1][1], 3)

    def test_syncedEntriesSurvive(self) -> None:
        """Synced entries exist after a restart."""
        log = self.make_store()
        log.append(entries(1, 5))
        log.append(entries(6, 5, term=2))
        self.result(start_call(log.sync))
        reopened = self.reopen(log)
        self.assertEqual((reopened.first, reopened.last), (1, 10))
        self.assertEqual(reopened.entries(1, 11, 1 << 20), entries(1, 5) + entries(6, 5, term=2))
        self.assertEqual([reopened.term(5), reopened.term(6)], [1, 2])

    def test_truncate(self) -> None:
        """After a truncation, other entries can replace the deleted ones, and the truncation is durable."""
        log = self.make_store()
        log.append(entries(1, 10))
        self.result(start_call(log.sync))
        log.truncate_after(4)
        self.assertEqual((log.first, log.last), (1, 4))
        self.assertRaises(KeyError, log.entry, 5)
        self.assertRaises(KeyError, log.term, 5)
        log.append(entries(5, 2, term=3))
        for store in (log, self._sync_and_reopen(log)):
            self.assertEqual(store.last, 6)
            self.assertEqual([e.term for e in store.entries(1, 7, 1 << 20)], [1, 1, 1, 1, 3, 3])
            self.assertEqual([store.term(i) for i in (4, 5)], [1, 3])

    def test_truncateUnsynced(self) -> None:
        """Entries can be truncated before they are durable."""
        log = self.make_store()
        log.append(entries(1, 10))
        log.truncate_after(4)
        log.append(entries(5, 1, term=2))
        log.truncate_after(2)
        log.append(entries(3, 1, term=3))
        reopened = self._sync_and_reopen(log)
        self.assertEqual([e.term for e in reopened.entries(1, 9, 1 << 20)], [1, 1, 3])

    def test_truncateDuringSync(self) -> None:
        """Entries that replace those of a running sync are not taken for durable when it ends."""
        log = self.make_store()
        log.append(entries(1, 5))
        running = start_call(log.sync)
        log.truncate_after(2)
        log.append(entries(3, 2, term=2))
        self.result(running)
        for store in (log, self._sync_and_reopen(log)):
            self.assertEqual(store.entries(1, 9, 1 << 20), entries(1, 2) + entries(3, 2, term=2))

    def test_truncateAll(self) -> None:
        """Truncation before the first entry leaves an empty log."""
        log = self.make_store()
        log.append(entries(5, 3))
        self.result(start_call(log.sync))
        log.truncate_after(4)
        self.assertEqual((log.first, log.last), (0, 0))
        self.assertEqual(self._sync_and_reopen(log).last, 0)

    def test_truncateNothing(self) -> None:
        """Truncation at or after the newest entry changes nothing."""
        log = self.make_store()
        log.append(entries(1, 3))
        log.truncate_after(3)
        log.truncate_after(9)
        self.assertEqual(log.last, 3)

    def test_reset(self) -> None:
        """After a reset, the log is empty and continues after a gap."""
        log = self.make_store()
        log.append(entries(1, 10))
        self.result(start_call(log.sync))
        log.reset(100)
        self.assertEqual((log.first, log.last), (0, 0))
        self.assertRaises(KeyError, log.entry, 10)
        log.append(entries(101, 2, term=5))
        self.assertEqual(self.result(start_call(log.sync)), 102)
        reopened = self.reopen(log)
        self.assertEqual((reopened.first, reopened.last), (101, 102))
        self.assertRaises(KeyError, reopened.term, 10)

    def test_compactKeepsTheRest(self) -> None:
        """Compaction deletes no entry after its index."""
        log = self.make_store()
        for first in range(1, 200, 10):
            log.append(entries(first, 10, size=100))
            self.result(start_call(log.sync))
        call_now(log, "compact", 150)
        self.settle()
        for store in (log, self._sync_and_reopen(log)):
            self.assertLessEqual(store.first, 151)
            self.assertEqual(store.last, 200)
            self.assertEqual(len(store.entries(151, 201, 1 << 20)), 50)
            if store.first > 1:
                self.assertRaises(KeyError, store.entry, store.first - 1)
                self.assertRaises(KeyError, store.term, store.first - 1)

    def test_closeFinishes(self) -> None:
        """Closing waits for pending writes."""
        log = self.make_store()
        log.append(entries(1, 2))
        synced = start_call(log.sync)
        closed = start_call(log.close)
        self.assertEqual(self.result(synced), 2)
        self.result(closed)

    def _sync_and_reopen(self, log: ILogStore) -> ILogStore:
        self.result(start_call(log.sync))
        return self.reopen(log)


class StableStoreContract(_TestCase):
    """Tests of an L{IStableStore<txconsul.interfaces.IStableStore>}."""

    def make_store(self) -> IStableStore:
        """A new store."""
        raise NotImplementedError

    def reopen(self, store: IStableStore) -> IStableStore:
        """Open the store again, as a new process would."""
        raise NotImplementedError

    def test_interface(self) -> None:
        """The store provides IStableStore."""
        verifyObject(IStableStore, self.make_store())

    def test_newStore(self) -> None:
        """A new store has term 0 and no vote."""
        self.assertEqual(self.make_store().load(), (0, ""))

    def test_lastStoreCounts(self) -> None:
        """The values that another thread has stored last are loaded, by the same process and by the next one."""
        store = self.make_store()
        for term, vote in [(1, ""), (1, "a" * 36), (2, ""), (_HIGH_TERM, "b" * 36)]:
            call_in_thread(store.store, term, vote)
            self.assertEqual(store.load(), (term, vote))
            store = self.reopen(store)
            self.assertEqual(store.load(), (term, vote))


class SnapshotStoreContract(_WaitsForDisk):
    """Tests of an L{ISnapshotStore<txconsul.interfaces.ISnapshotStore>}."""

    def make_store(self) -> ISnapshotStore:
        """A new store."""
        raise NotImplementedError

    def reopen(self, store: ISnapshotStore) -> ISnapshotStore:
        """Open the store again, as a new process would."""
        raise NotImplementedError

    def save(self, store: ISnapshotStore, index: int, state: bytes = b"state", term: int = 2) -> SnapshotMeta:
        """Write one snapshot in two pieces."""
        sink = store.create(index, term, SERVERS, 1)
        for piece in (state[:2], state[2:]):
            self.result(start_call(sink.write, piece))
        meta: SnapshotMeta = self.result(start_call(sink.finish))
        return meta

    def test_interface(self) -> None:
        """Store and sink provide ISnapshotStore and ISnapshotSink."""
        store = self.make_store()
        verifyObject(ISnapshotStore, store)
        sink = store.create(1, 1, SERVERS, 1)
        verifyObject(ISnapshotSink, sink)
        call_now(sink, "abort")

    def test_whatWasWrittenIsRead(self) -> None:
        """State and metadata are read again, in this process and in the next."""
        store = self.make_store()
        meta = self.save(store, 10, b"the state")
        self.assertEqual((meta.index, meta.term, meta.size), (10, 2, 9))
        self.assertEqual((meta.configuration, meta.configuration_index), (SERVERS, 1))
        for reopened in (store, self.reopen(store)):
            self.assertEqual(list(reopened.list()), [meta])
            opened, stream = reopened.open(meta.id)
            self.assertEqual(opened, meta)
            self.assertEqual(stream.read(), b"the state")
            stream.close()

    def test_newestFirst(self) -> None:
        """The newest snapshot, by term and then index, comes first; at least two are kept."""
        store = self.make_store()
        for index, term in [(10, 2), (30, 2), (20, 3)]:
            self.save(store, index, term=term)
        self.assertEqual([(m.index, m.term) for m in store.list()][:2], [(20, 3), (30, 2)])

    def test_discard(self) -> None:
        """
        A discarded snapshot does not exist any more, also for the next process; the one before it is the newest again.
        """
        store = self.make_store()
        old, useless = self.save(store, 10), self.save(store, 20)
        self.result(start_call(store.discard, useless.id))
        for reopened in (store, self.reopen(store)):
            self.assertEqual(list(reopened.list()), [old])

    def test_sameIndexTwice(self) -> None:
        """Two snapshots with the same index have different ids."""
        store = self.make_store()
        self.assertNotEqual(self.save(store, 10).id, self.save(store, 10).id)

    def test_unfinishedIsNothing(self) -> None:
        """A snapshot that is incomplete or was aborted is not listed."""
        store = self.make_store()
        unfinished = store.create(5, 1, SERVERS, 1)
        self.result(start_call(unfinished.write, b"x"))
        self.assertEqual(list(store.list()), [])
        aborted = store.create(6, 1, SERVERS, 1)
        aborted.abort()
        self.assertEqual(list(self.reopen(store).list()), [])

    def test_unknownId(self) -> None:
        """An unknown id gives a KeyError."""
        store = self.make_store()
        for id in ("1-1-1", "", "..", "../x"):
            self.assertRaises(KeyError, store.open, id)

    def test_emptyState(self) -> None:
        """An empty state is valid."""
        store = self.make_store()
        meta = self.save(store, 1, b"")
        _, stream = self.reopen(store).open(meta.id)
        self.assertEqual(stream.read(), b"")
        stream.close()


class RaftStoreProviderContract(_TestCase):
    """
    Tests of an L{IRaftStoreProvider<txconsul.interfaces.IRaftStoreProvider>}. As in a server, workers are real threads,
    and repairs are made after C{open}. The stores themselves have the other contracts.

    @ivar options: valid options, with which each test starts with empty stores.
    """

    options: Mapping[str, str] = {}

    def make_provider(self) -> IRaftStoreProvider:
        """The provider, as a new process would have it."""
        raise NotImplementedError

    def make_reactor(self) -> IReactorTime:
        """Return the reactor of the context."""
        reactor: IReactorTime = global_reactor()
        return reactor

    def test_interface(self) -> None:
        """It provides IRaftStoreProvider, with a name that can be that of a directory."""
        provider = self.make_provider()
        verifyObject(IRaftStoreProvider, provider)
        self.assertRegex(provider.name, r"\A[A-Za-z0-9_-]{1,64}\Z")

    def test_options(self) -> None:
        """An unknown option is refused by its name. Its value, which may be a secret, is not shown."""
        provider = self.make_provider()
        call_in_thread(provider.validate, dict(self.options))
        error = self.assertRaises(ValueError, provider.validate, {**self.options, "no_such_option": "s3cret"})
        self.assertIn("no_such_option", str(error))
        self.assertNotIn("s3cret", str(error))

    async def test_newStores(self) -> None:
        """New stores provide their interfaces, are empty, and can publish their metrics."""
        stores = self._open(self._new_directory())
        self.addCleanup(self._close, stores)
        self.assertIsInstance(stores, RaftStores)
        verifyObject(ILogStore, stores.log)
        verifyObject(IStableStore, stores.stable)
        self.assertEqual((stores.log.first, stores.log.last, stores.stable.load()), (0, 0, (0, "")))
        self.assertEqual(await start_call(stores.log.sync), 0)
        if stores.snapshots is not None:
            verifyObject(ISnapshotStore, stores.snapshots)
            self.assertEqual(list(stores.snapshots.list()), [])
        stores.publish_metrics(Metrics())

    async def test_restart(self) -> None:
        """The data exists after the stores were closed."""
        directory = self._new_directory()
        stores = self._open(directory)
        await self._write(stores)
        await self._close(stores)
        self._assert_written(directory)

    async def test_crash(self) -> None:
        """The data is in the files before the stores are closed: a copy of the directory has it."""
        directory, copy = self._new_directory(), Path(self.mktemp()).absolute()
        stores = self._open(directory)
        await self._write(stores)
        shutil.copytree(directory, copy)
        await self._close(stores)
        self._assert_written(copy)

    def _new_directory(self) -> Path:
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        return directory

    def _new_worker(self, name: str) -> DiskThread:
        worker = DiskThread(global_reactor(), name)
        self.addCleanup(worker.close)
        return worker

    def _open(self, directory: Path) -> RaftStores:
        reactor, repairs = self.make_reactor(), PostponedRepairs()
        context = StoreContext(
            directory=directory, reactor=reactor, new_worker=self._new_worker, cache_bytes=1 << 20, repair=repairs.add
        )
        stores: RaftStores = self.make_provider().open(dict(self.options), context)
        stores.stable.load()  # a server reads before it accepts the repairs
        repairs.run()
        return stores

    def _close(self, stores: RaftStores) -> Deferred[object]:
        return start_call(stores.log.close).addCallback(lambda _: start_call(stores.close))

    async def _write(self, stores: RaftStores) -> None:
        """Change the stores in each way. The log then has the entries 3 to 5."""
        await self._new_worker("raft vote").run(stores.stable.store, 2, "a" * 36)
        log = stores.log
        for appended, delete, index in (
            (entries(1, 1), log.reset, 1),
            (entries(2, 3), log.truncate_after, 2),
            (entries(3, 3, term=2), log.compact, 2),
        ):
            log.append(appended)
            await start_call(log.sync)
            delete(index)
        await start_call(log.sync)
        if stores.snapshots is not None:
            sink = stores.snapshots.create(2, 2, SERVERS, 1)
            await start_call(sink.write, b"state")
            await start_call(sink.finish)

    def _assert_written(self, directory: Path) -> None:
        stores = self._open(directory)
        self.addCleanup(self._close, stores)
        self.assertEqual(stores.stable.load(), (2, "a" * 36))
        self.assertEqual(stores.log.entries(3, 9, 1 << 20), entries(3, 3, term=2))
        if stores.snapshots is not None:
            self.assertEqual([meta.index for meta in stores.snapshots.list()], [2])
