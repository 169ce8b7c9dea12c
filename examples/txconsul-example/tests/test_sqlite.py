"""The SQLite backend: txconsul's contracts, and what they cannot cause."""

from pathlib import Path

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.trial.unittest import SynchronousTestCase, TestCase
from txconsul_example.sqlite import SQLiteBackend, SQLiteLog, SQLiteStableStore

from txconsul.errors import Corrupt, DiskFailed, DiskFull
from txconsul.records.raft.log import Entry
from txconsul.testing.contracts import LogStoreContract, RaftStoreProviderContract, StableStoreContract


class HeldWorker:
    """Does its tasks only when the test says so."""

    def __init__(self):
        self.tasks = []

    def run(self, work, *arguments):
        self.tasks.append((Deferred(), work, arguments))
        return self.tasks[-1][0]

    def finish(self):
        while self.tasks:
            done, work, arguments = self.tasks.pop(0)
            maybeDeferred(work, *arguments).chainDeferred(done)


class BackendTests(RaftStoreProviderContract, TestCase):
    options = {"checkpoint_pages": "10"}

    def make_provider(self):
        return SQLiteBackend()

    def test_invalidValue(self):
        for value in ("0", "many", ""):
            self.assertRaises(ValueError, SQLiteBackend().validate, {"checkpoint_pages": value})


class StableTests(StableStoreContract, SynchronousTestCase):
    def make_store(self):
        self.path = Path(self.mktemp())
        return SQLiteStableStore(self.path)

    def reopen(self, store):
        return SQLiteStableStore(self.path)

    def test_damaged(self):
        store = self.make_store()
        self.path.write_bytes(b"x" * 8192)
        self.assertIn(str(self.path), str(self.assertRaises(Corrupt, store.load)))


class LogTests(LogStoreContract, SynchronousTestCase):
    def make_store(self):
        self.path, self.worker = Path(self.mktemp()), HeldWorker()
        return self.reopen(None)

    def reopen(self, store):
        log = SQLiteLog(self.path, self.worker)
        self.addCleanup(lambda: self.result(log.close()))
        return log

    def settle(self):
        self.worker.finish()

    def test_onlyTheWorkerWrites(self):
        log = self.make_store()
        log.append([Entry(index=1, term=1)])
        synced = log.sync()
        self.assertNoResult(synced)
        self.assertEqual(self.reopen(log).last, 0)
        self.assertEqual((self.result(synced), self.reopen(log).last), (1, 1))

    def test_fullDisk(self):
        """Entries that do not fit are dropped, and the log continues."""
        log = self.make_store()
        log.append([Entry(index=1, term=1)])
        self.result(log.sync())
        log._writer.execute("PRAGMA max_page_count = 10")
        log.append([Entry(index=2, term=1, data=bytes(100_000))])
        first = log.sync()
        log.append([Entry(index=3, term=1)])
        second = log.sync()
        self.settle()
        self.failureResultOf(first, DiskFull)
        self.failureResultOf(second, DiskFull)
        self.assertEqual(log.last, 1)
        log.append([Entry(index=2, term=2)])
        self.assertEqual((self.result(log.sync()), self.reopen(log).term(2)), (2, 2))

    def test_failedWriteIsFinal(self):
        log = self.make_store()
        log._writer.execute("PRAGMA query_only = ON")
        log.append([Entry(index=1, term=1)])
        synced = log.sync()
        self.settle()
        self.failureResultOf(synced, DiskFailed)
        self.assertRaises(DiskFailed, log.append, [Entry(index=2, term=1)])
        self.failureResultOf(log.sync(), DiskFailed)
