"""A backend that keeps a server's Raft log, term and vote in SQLite."""

import sqlite3
from contextlib import closing, contextmanager

from twisted.internet.defer import Deferred, DeferredLock, fail
from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.errors import Corrupt, DiskFailed, DiskFull, GapInLog
from txconsul.interfaces import ILogStore, IRaftStoreProvider, IStableStore
from txconsul.records.raft.log import Entry
from txconsul.storage.backend import RaftStores


@implementer(IPlugin, IRaftStoreProvider)
class SQLiteBackend:
    """The option C{checkpoint_pages} is the size of SQLite's write-ahead log at which it is copied to the database."""

    name = "sqlite"

    def validate(self, options):
        for key, value in options.items():
            if key != "checkpoint_pages":
                raise ValueError(f"unknown option {key!r}")
            if not value.isdecimal() or not 0 < int(value) <= 1_000_000:
                raise ValueError("checkpoint_pages must be a number from 1 to 1000000")

    def open(self, options, context):
        pages = int(options.get("checkpoint_pages", 1000))
        stable = SQLiteStableStore(context.directory / "vote.db")
        log = SQLiteLog(context.directory / "log.db", context.new_worker("sqlite log"), pages)
        return RaftStores(log=log, stable=stable)


@implementer(ILogStore)
class SQLiteLog:
    """
    Changes take effect in memory at once. A sync writes them in one transaction, in the worker's thread.

    The log consists of the rows from C{first} to C{_durable}, and then C{_unsaved}. Other rows are outdated, and the
    next transaction deletes them. In SQLite's WAL mode, a reader does not wait for the writer.
    """

    def __init__(self, path, worker, checkpoint_pages=1000):
        self._path = path
        self._worker = worker
        with converting_errors(path):
            self._writer = connect(path)
            self._writer.execute("PRAGMA journal_mode = WAL")
            self._writer.execute(f"PRAGMA wal_autocheckpoint = {checkpoint_pages:d}")
            # A term is text, because SQLite has no unsigned integers of 64 bits.
            self._writer.execute(
                "CREATE TABLE IF NOT EXISTS log"
                " (idx INTEGER PRIMARY KEY, term TEXT, type INTEGER, data BLOB, extensions BLOB, appended_at BLOB)"
            )
            self._reader = connect(path)
            first, last, count = self._reader.execute("SELECT min(idx), max(idx), count(*) FROM log").fetchone()
        if count and count != last - first + 1:
            raise Corrupt(f"{path}: entries between {first} and {last} are missing")
        self.first = first or 0
        self.last = self._durable = last or 0
        self._unsaved = []
        self._being_saved = 0  # how many of _unsaved are in the running transaction
        self._has_outdated_rows = False
        self._syncs = []
        self._writing = DeferredLock()
        self._error = None

    def append(self, entries):
        self._verify_usable()
        if not entries:
            return
        start = self.last + 1 if self.last else entries[0].index
        if any(entry.index != index for index, entry in enumerate(entries, start)):
            raise GapInLog(f"entries {entries[0].index} to {entries[-1].index} after {self.last}")
        self._unsaved += entries
        self.first = self.first or start
        self.last = entries[-1].index

    def entry(self, index):
        return self.entries(index, index + 1, 0)[0]

    def term(self, index):
        return self.entry(index).term

    def entries(self, low, high, bytes_max):
        if not self.last or not self.first <= low <= self.last:
            raise KeyError(low)
        entries = []
        with closing(self._read(low, min(high, self.last + 1))) as candidates:
            for entry in candidates:
                bytes_max -= len(entry.data or b"")
                if bytes_max < 0 and entries:
                    break
                entries.append(entry)
        return entries

    def truncate_after(self, index):
        self._verify_usable()
        if index < self.last:
            self._drop_after(index)

    def reset(self, index):
        self._verify_usable()
        self._drop_after(0)

    def compact(self, index):
        first = min(index + 1, self._durable)
        if first > self.first:
            self.first = first
            self._has_outdated_rows = True

    def sync(self):
        if self._error is not None:
            return fail(self._error)
        synced = Deferred()
        self._syncs.append(synced)
        if len(self._syncs) == 1:  # later ones share this transaction, until it begins
            self._writing.run(self._save)
        return synced

    def close(self):
        return self._writing.run(self._close)

    def _verify_usable(self):
        if self._error is not None:
            raise self._error

    def _read(self, low, high):
        """Yield entries, first from the database and then from memory."""
        if low <= self._durable:
            query = "SELECT * FROM log WHERE idx BETWEEN ? AND ? ORDER BY idx"
            bounds = (low, min(high - 1, self._durable))
            with converting_errors(self._path), closing(self._reader.execute(query, bounds)) as rows:
                for index, term, kind, data, extensions, time in rows:
                    yield Entry(
                        index=index, term=int(term), type=kind, data=data, extensions=extensions, appended_at=time
                    )
        start = self.last + 1 - len(self._unsaved)
        yield from self._unsaved[max(low - start, 0) : max(high - start, 0)]

    def _drop_after(self, index):
        del self._unsaved[max(len(self._unsaved) - (self.last - index), 0) :]
        self._being_saved = min(self._being_saved, len(self._unsaved))
        if index < self.first:
            self.first = index = 0
        self.last = index
        self._durable = min(self._durable, index)
        self._has_outdated_rows = True

    async def _save(self):
        """Write all changes, and fire the syncs that were requested until now."""
        syncs, self._syncs = self._syncs, []
        try:
            self._verify_usable()
            if syncs and (self._unsaved or self._has_outdated_rows):
                self._being_saved, self._has_outdated_rows = len(self._unsaved), False
                await self._worker.run(self._commit, self.first, self._durable, list(self._unsaved))
                if self._being_saved:
                    self._durable = self._unsaved[self._being_saved - 1].index
                    del self._unsaved[: self._being_saved]
        except Exception as error:
            if isinstance(error, DiskFull):
                self._drop_after(self._durable)
            else:
                self._error = error if isinstance(error, DiskFailed) else DiskFailed(f"{self._path}: {error}")
            syncs, self._syncs = syncs + self._syncs, []
            for synced in syncs:
                synced.errback(self._error or error)
        else:
            durable = self._durable
            for synced in syncs:
                synced.callback(durable)

    def _commit(self, first, durable, entries):
        """This runs in the worker's thread."""
        rows = [(e.index, str(e.term), e.type, e.data, e.extensions, e.appended_at) for e in entries]
        with converting_errors(self._path), self._writer:
            self._writer.execute("DELETE FROM log WHERE idx < ?", (first,))
            self._writer.execute("DELETE FROM log WHERE idx > ?", (durable,))
            self._writer.executemany("INSERT INTO log VALUES (?, ?, ?, ?, ?, ?)", rows)

    def _close(self):
        self._error = DiskFailed(f"{self._path} was closed")
        self._reader.close()
        return self._worker.run(self._writer.close)  # the last connection writes to the database when it is closed


@implementer(IStableStore)
class SQLiteStableStore:
    """Term and vote in one row. The agent calls C{store} in a thread."""

    def __init__(self, path):
        self._path = path
        with self._transaction() as database:
            database.execute("CREATE TABLE IF NOT EXISTS vote (id INTEGER PRIMARY KEY, term TEXT, vote TEXT)")

    def load(self):
        with self._transaction() as database:
            term, vote = database.execute("SELECT term, vote FROM vote").fetchone() or (0, "")
        return int(term), vote

    def store(self, term, vote):
        with self._transaction() as database:
            database.execute("REPLACE INTO vote VALUES (1, ?, ?)", (str(term), vote))

    @contextmanager
    def _transaction(self):
        with converting_errors(self._path), closing(connect(self._path)) as database, database:
            yield database


def connect(path):
    """Open or create a database whose commits survive a power failure."""
    if not path.exists():
        if path.with_name(f"{path.name}-wal").exists():  # SQLite would delete it
            raise Corrupt(f"{path}: the file is missing")
        path.touch(mode=0o600)
    database = sqlite3.connect(path, check_same_thread=False)
    database.execute("PRAGMA synchronous = EXTRA")
    return database


@contextmanager
def converting_errors(path):
    """Convert SQLite's errors to those that the interfaces name."""
    try:
        yield
    except sqlite3.Error as error:
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        kinds = {sqlite3.SQLITE_FULL: DiskFull, sqlite3.SQLITE_CORRUPT: Corrupt, sqlite3.SQLITE_NOTADB: Corrupt}
        raise kinds.get(code, DiskFailed)(f"{path}: {error}") from None
