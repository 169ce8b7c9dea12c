"""
The core's view of its log: bounds, terms, and the entries that are not durable yet.

The log store keeps the entries; the core only reads it. New entries stay here until the driver reports them as durable.
So reading does not depend on the progress of the disk.

Rule: an index above C{durable} is looked up here, any other in the store. After L{RaftLog.truncate} or L{RaftLog.reset}
the store may still hold removed entries. They lie above C{durable} or below C{floor} and are never read.
"""

from __future__ import annotations

import typing
from collections.abc import Sequence

from txconsul.errors import Corrupt
from txconsul.records.raft.log import Entry


class LogReader(typing.Protocol):
    """The read half of L{ILogStore<txconsul.interfaces.ILogStore>}."""

    @property
    def first(self) -> int: ...

    @property
    def last(self) -> int: ...

    def entries(self, low: int, high: int, bytes_max: int) -> Sequence[Entry]: ...

    def term(self, index: int) -> int: ...


def continues_snapshot(store: LogReader, index: int, term: int) -> bool:
    """Whether a stored log is empty, begins after a snapshot's last entry, or has that entry."""
    if not store.last or store.first == index + 1:
        return True
    return store.first <= index <= store.last and store.term(index) == term


class RaftLog:
    """
    One server's log.

    @ivar last: index of the newest entry; C{last_term} is its term. 0 in an empty log.
    @ivar durable: the newest index that would survive a crash.
    @ivar commit: the newest index that is known to be committed and is durable on this server. Only
        L{RaftCore<txconsul.raft.core.RaftCore>} raises it.
    @ivar base: a snapshot replaces the entries up to this index, whose term is C{base_term}. Some of them may still be
        kept.
    @ivar floor: entries below this index are gone, even if the store still has them.
    @ivar refused_from: a full disk has refused the entries from this index on, and they are only in memory; else 0.
    """

    def __init__(self, store: LogReader, *, snapshot_index: int, snapshot_term: int) -> None:
        """@raise Corrupt: entries are missing between the snapshot and the log."""
        self._store = store
        self._tail: list[Entry] = []
        self._unsaved: list[Entry] = []
        self.base = self.commit = snapshot_index
        self.base_term = snapshot_term
        self.floor = self.refused_from = 0
        self.last = self.durable = store.last
        self.last_term = store.term(store.last) if store.last else 0
        if not store.last:
            self.last = self.durable = snapshot_index
            self.last_term = snapshot_term
        elif store.first > snapshot_index + 1 and self.last_term >= snapshot_term:
            raise Corrupt(f"the log starts at {store.first}, but there is no snapshot up to there ({snapshot_index})")

    def continues_snapshot(self) -> bool:
        """Whether the log continues the snapshot. It does not after a crash before L{reset} was durable."""
        return continues_snapshot(self._store, self.base, self.base_term)

    # ---- reading ----

    def term(self, index: int) -> int:
        """
        Return the term of one entry, or 0 for index 0, the place before the first.

        @raise KeyError: the entry is not kept any more, or not there yet.
        """
        if index > self.durable:
            if index > self.last:
                raise KeyError(index)
            return self._tail[index - self.durable - 1].term
        if index == 0:
            return 0
        if index < self.floor:
            raise KeyError(index)
        if index == self.base:
            return self.base_term
        return self._store.term(index)

    def agrees(self, index: int, term: int) -> bool:
        """
        Return whether this log has, or once had, the entry C{index} with this term. Entries that a snapshot replaces
        were committed, so they match every leader's log (Raft 5.4.3).
        """
        if index < self.base:
            return True
        if index > self.last:
            return False
        return self.term(index) == term

    def entries(self, low: int, count: int, bytes_max: int) -> tuple[Entry, ...]:
        """
        Return up to C{count} entries from C{low} on: always the first, and more while their data fits into
        C{bytes_max}.

        @raise KeyError: C{low} is no longer kept.
        """
        high = min(low + count, self.last + 1)
        if low >= high:
            return ()
        if low <= self.durable:
            if low <= self.floor:
                raise KeyError(low)
            return tuple(self._store.entries(low, min(high, self.durable + 1), bytes_max))
        start = low - self.durable - 1
        tail_entries = self._tail[start : start + high - low]
        bytes_left = bytes_max
        for position, entry in enumerate(tail_entries):
            bytes_left -= len(entry.data or b"")
            if bytes_left < 0 and position:
                return tuple(tail_entries[:position])
        return tuple(tail_entries)

    # ---- appending ----

    def append(self, *entries: Entry) -> None:
        """Append the next entries, at least one. L{take_unsaved} returns them for storage."""
        self._tail += entries
        if not self.refused_from:
            self._unsaved += entries
        self.last = entries[-1].index
        self.last_term = entries[-1].term

    def take_unsaved(self) -> tuple[Entry, ...]:
        """Return the entries appended since the last call; they must be made durable."""
        unsaved = tuple(self._unsaved)
        self._unsaved.clear()
        return unsaved

    def persisted(self, index: int, term: int) -> bool:
        """
        Record that the log is durable up to the entry with this index and term.

        @return: False if this was known, or if a conflicting entry has replaced this one since the sync started.
        """
        if not self.durable < index <= self.last or self._tail[index - self.durable - 1].term != term:
            return False
        del self._tail[: index - self.durable]
        self.durable = index
        return True

    def keep_refused(self, after: int) -> None:
        """The store has dropped the entries after this index. Keep them and all later ones until L{retry_refused}."""
        self.refused_from = after + 1
        self._unsaved.clear()

    def retry_refused(self, last: int) -> None:
        """Have L{take_unsaved} return the refused entries up to this index again."""
        self._unsaved += self._tail[self.refused_from - self.durable - 1 : last - self.durable]
        self.refused_from = last + 1 if last < self.last else 0

    # ---- removing ----

    def truncate(self, after: int) -> None:
        """Remove every entry after this index."""
        if after >= self.last:
            return
        self.last_term = self.term(after)
        del self._tail[max(0, after - self.durable) :]
        self._unsaved = [entry for entry in self._unsaved if entry.index <= after]
        self.durable = min(self.durable, after)
        self.last = after
        if after < self.refused_from:
            self.refused_from = 0

    def compacted(self, index: int, term: int) -> None:
        """A snapshot replaces everything up to this entry. The entries may be deleted."""
        if index > self.base:
            self.base = index
            self.base_term = term

    def reset(self, index: int, term: int) -> None:
        """Remove all entries. A snapshot up to this index replaces them, and the next entry follows it."""
        self._tail.clear()
        self._unsaved.clear()
        self.base = self.floor = self.last = self.durable = index
        self.base_term = self.last_term = term
        self.refused_from = 0
