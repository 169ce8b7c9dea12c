"""
The in-memory index of a segmented log: the positions of durable entries, the terms, and a cache of the newest entries.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate

import msgspec

from txconsul.records.raft.log import Entry
from txconsul.storage.log_segment_format import BATCHES_FROM, Cut

#: The memory of an entry in addition to its data: the record (80), its ints (64), the header of its data (33), its time
#: (48), a place in a list (8), and rounding by the allocator.
ENTRY_OVERHEAD_BYTES = 256
#: Entries that the cache has dropped are freed together, when they take this part of its limit.
DROPPED_SHARE = 1 / 8


class Segment(msgspec.Struct, eq=False):
    """
    One segment file.

    @ivar first: index of its first valid entry; 0 if there is none.
    @ivar offsets: where the frames of the entries from C{first} on start: 4 bytes per entry.
    @ivar end: where the next batch goes.
    @ivar capacity: bytes reserved for the file.
    """

    path: str
    sequence: int
    salt: bytes
    capacity: int
    end: int = BATCHES_FROM
    first: int = 0
    offsets: array[int] = msgspec.field(default_factory=lambda: array("I"))

    @property
    def last(self) -> int:
        """Index of the last valid entry; 0 if there is none."""
        return self.first + len(self.offsets) - 1 if self.offsets else 0


class LogIndex:
    """The durable entries by segment, the oldest first. The next batch goes to the last segment."""

    def __init__(self) -> None:
        self.segments: list[Segment] = []

    @property
    def last(self) -> int:
        """Index of the newest durable entry; 0 if there is none."""
        for segment in reversed(self.segments):
            if segment.offsets:
                return segment.last
        return 0

    def cut(self, cut: Cut) -> None:
        """Remove the entries of a cut."""
        for segment in reversed(self.segments):
            if not segment.offsets:
                continue
            keep = 0 if cut.reset else max(0, cut.after - segment.first + 1)
            if keep >= len(segment.offsets):
                return
            del segment.offsets[keep:]
            if not keep:
                segment.first = 0

    def add(self, first: int, offsets: Sequence[int], end: int) -> None:
        """Add a batch that was written to the last segment."""
        segment = self.segments[-1]
        if offsets:
            if not segment.offsets:
                segment.first = first
            segment.offsets.extend(offsets)
        segment.end = end

    def find(self, index: int) -> Segment:
        """
        Return the segment of an entry.

        @raise KeyError: there is none.
        """
        for segment in reversed(self.segments):
            if segment.first and segment.first <= index <= segment.last:
                return segment
        raise KeyError(index)

    def take_old(self, index: int) -> list[Segment]:
        """Remove and return the oldest segments that have no entries after C{index}. The last segment stays."""
        count = 0
        while count < len(self.segments) - 1 and self.segments[count].last <= index:
            count += 1
        old = self.segments[:count]
        del self.segments[:count]
        return old


class TermRuns:
    """
    The term of every entry, stored as runs of entries with the same term. Elections are rare, so there are only a few.
    """

    def __init__(self) -> None:
        self._firsts: list[int] = []
        self._terms: list[int] = []

    def add(self, index: int, term: int) -> None:
        """Add an appended entry."""
        if not self._terms or self._terms[-1] != term:
            self._firsts.append(index)
            self._terms.append(term)

    def term(self, index: int) -> int:
        """The term of an entry, which must be within the log."""
        return self._terms[bisect_right(self._firsts, index) - 1]

    def truncate(self, index: int) -> None:
        """Remove all entries after C{index}."""
        keep = bisect_right(self._firsts, index)
        del self._firsts[keep:], self._terms[keep:]

    def drop_before(self, index: int) -> None:
        """Drop what is only needed for entries before C{index}."""
        gone = bisect_right(self._firsts, index) - 1
        if gone > 0:
            del self._firsts[:gone], self._terms[:gone]


class Tail:
    """
    A cache of the newest entries, without gaps. Durable entries are dropped, the oldest first, to stay within
    C{bytes_max}.

    @ivar first: index of the oldest cached entry, or the expected index of the next one.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._entries: list[Entry] = []
        self._gone = 0  # dropped entries at the front, deleted when they take some memory
        #: The estimated memory of all entries ever cached, before each of C{_entries} and after the last.
        self._totals = array("Q", [0])
        self.first = 1

    @property
    def bytes(self) -> int:
        """The estimated memory of the entries."""
        return self._totals[-1] - self._totals[self._gone]

    def __len__(self) -> int:
        return len(self._entries) - self._gone

    def append(self, entries: Sequence[Entry], lengths: Sequence[int]) -> None:
        """Cache new entries. C{lengths} are those on disk, an estimate of their data."""
        if len(self._entries) == self._gone:
            self.first = entries[0].index
        self._entries.extend(entries)
        self._totals.extend(accumulate(map(ENTRY_OVERHEAD_BYTES.__add__, lengths), initial=self._totals.pop()))

    def get(self, index: int) -> Entry:
        """Return a cached entry."""
        return self._entries[index - self.first + self._gone]

    def slice(self, low: int, high: int) -> list[Entry]:
        """Return cached entries from C{low} up to, but not including, C{high}."""
        offset = self._gone - self.first
        return self._entries[low + offset : high + offset]

    def truncate(self, index: int) -> None:
        """Remove all entries after C{index}."""
        keep = max(index - self.first + 1, 0) + self._gone
        del self._entries[keep:], self._totals[keep + 1 :]
        if len(self._entries) == self._gone:
            self._delete_dropped()
            self.first = index + 1

    def trim(self, durable: int) -> None:
        """Drop entries until the cache is within its limit. Entries after C{durable} always stay."""
        entries_over_limit = bisect_left(self._totals, self._totals[-1] - self._bytes_max, self._gone) - self._gone
        count = min(entries_over_limit, durable - self.first + 1)
        if count > 0:
            self._gone += count
            self.first += count
            if self._totals[self._gone] - self._totals[0] > self._bytes_max * DROPPED_SHARE:
                self._delete_dropped()

    def _delete_dropped(self) -> None:
        del self._entries[: self._gone], self._totals[: self._gone]
        self._gone = 0
