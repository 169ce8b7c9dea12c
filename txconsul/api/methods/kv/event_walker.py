"""
Reads the events of keys backwards, for the lists of their changes.

The history has no index of keys. So it is searched in steps, up to a limit; a client asks for older parts.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

from txconsul.api.methods.kv.pages import readable_ranges
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.records.raft.log import Entry
from txconsul.state.kv_events.history import GAP, gap_prefix, shared_keys

if TYPE_CHECKING:
    from txconsul.state.kv_events.publisher import Feed
    from txconsul.system.scheduling.time_slices import TimeSlicer

#: A walk ends when so many log entries, or bytes, were looked at.
SEARCHED_ENTRIES_MAX = 100_000
SEARCHED_BYTES_MAX = 32 << 20


class EventWalker(ABC):
    """
    Passes the writes that may concern one key, or the keys with a prefix, to its subclass, the newest first.

    @ivar _index: of the oldest entry that was looked at, which is C{_oldest}. Before the first, that of the next one.
    @ivar _has_more: whether a limit has ended the walk.
    """

    def __init__(self, feed: Feed, authorizer: Authorizer, name: bytes, *, is_prefix: bool, before: int) -> None:
        """
        Prepare to read the events of a key or a prefix.

        @param before: begin below this index; 0 for the newest entry.
        """
        self._history = feed.history
        self._authorizer = authorizer
        self._name = name
        self._is_prefix = is_prefix
        end = feed.last() + 1
        self._index = self._first_index = min(before or end, end)
        self._oldest: Entry | None = None
        self._has_more = False
        self._searched_bytes = 0

    @abstractmethod
    def _is_full(self) -> bool:
        """Return whether the response has no room for another write."""

    @abstractmethod
    def _add_write(self, entry: Entry, pieces: list[Entry]) -> Steps[None]:
        """Take a write. It may set C{_has_more}. @param pieces: have its events. Most writes are their only piece."""

    @abstractmethod
    def _add_gap(self, entry: Entry) -> None:
        """Take a write whose events are not kept."""

    def _ends_at(self, entry: Entry) -> bool:
        """Return whether neither this entry nor an older one is requested. This is called once for each entry."""
        return False

    def _wants(self, entry: Entry) -> bool:
        """Return whether a write is requested, apart from its keys."""
        return True

    async def _walk(self, slices: TimeSlicer) -> bool:
        """
        Read in the history's thread, and look at the entries in slices of the reactor's time.

        @return: whether it has gone back to the start of the history.
        """
        while entries := await self._history.entries_before(self._index):
            if await slices.queue(self._look_at(entries)):
                return False
        return True

    def _look_at(self, entries: list[Entry]) -> Steps[bool]:
        """Take some entries, the last one first. Return whether the walk has ended."""
        for entry in reversed(entries):
            if self._ends_at(entry):
                return True
            self._has_more = (
                self._is_full()
                or self._first_index - self._index >= SEARCHED_ENTRIES_MAX
                or self._searched_bytes >= SEARCHED_BYTES_MAX
            )
            if self._has_more:
                return True
            self._index, self._oldest = entry.index, entry
            self._searched_bytes += len(entry.data or b"")
            if entry.data == GAP:
                yield from self._look_at_gap(entry)
            elif entry.data and self._name in entry.data and self._wants(entry):
                yield from self._add_write(entry, [entry])
            if self._has_more:
                return True
        return False

    def _look_at_gap(self, entry: Entry) -> Steps[None]:
        if (prefix := self._requested_part(gap_prefix(entry))) is None or not self._wants(entry):
            return
        if (pieces := (yield from self._history.large.pieces(entry.index))) is not None:
            self._searched_bytes += sum([len(piece.data or b"") for piece in pieces])
            yield from self._add_write(entry, pieces)
        elif not self._is_prefix or readable_ranges(self._authorizer, prefix):  # others could search for the prefix
            self._add_gap(entry)

    def _requested_part(self, prefix: bytes) -> bytes | None:
        """Return how the requested keys with a prefix begin; None if there can be none."""
        if self._is_prefix:
            return shared_keys(self._name, prefix)
        return self._name if self._name.startswith(prefix) else None

    def _is_requested(self, key: bytes) -> bool:
        return key.startswith(self._name) if self._is_prefix else key == self._name
