"""
The callers of one destination, and the time for which they are all known. This does no I/O.

All times are seconds since 1970, by the leader's clock.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

import msgspec

from txconsul.records.mesh.call_constants import COUNT_MAX
from txconsul.records.mesh.calls import WatchedInstance

#: An entry is written when it is so many seconds behind.
STORE_SECONDS = 6 * 3600
#: The record reaches back at most so many seconds.
KEEP_SECONDS = 100 * 86400
#: The record begins anew if a healthy instance has not reported for so many seconds.
LOST_SECONDS = 900
#: The most rows of one destination, and of all. Denied callers get half of each.
ROWS_MAX, ALL_ROWS_MAX = 4000, 250_000
#: A row counts once more for each so many characters in its names.
_ROW_CHARACTERS = 100


class CallerKey(NamedTuple):
    """The key of a row."""

    source: str
    peer: str
    datacenter: str
    is_allowed: bool

    @property
    def size(self) -> int:
        """How often its row counts for the limits."""
        return 1 + (len(self.source) + len(self.peer) + len(self.datacenter)) // _ROW_CHARACTERS


class CallerRow(msgspec.Struct, gc=False):
    """
    The calls of a L{CallerKey}.

    @ivar stored: the value of C{last} in the stored entry.
    @ivar not_after: the time of the latest call that an earlier leader may have had only in its memory.
    """

    count: int = 0
    last: int = 0
    stored: int = 0
    not_after: int = 0


class StoredCalls(msgspec.Struct):
    """The value of a destination's entry. A row has the fields of a L{CallerKey}, its count and its last time."""

    since: int = 0
    unwatched: int = 0
    rows: list[tuple[str, str, str, bool, int, int]] = []
    empty_since: int = 0


class RowCount:
    """The sizes of some rows, within a limit."""

    __slots__ = ("all", "denied")

    def __init__(self) -> None:
        self.all = self.denied = 0

    def has_room(self, caller: CallerKey, limit: int) -> bool:
        """Return whether a row can be added."""
        return self.all + caller.size <= limit and (caller.is_allowed or self.denied < limit // 2)

    def add(self, caller: CallerKey, sign: int) -> None:
        """Count a row that was added (1) or removed (-1)."""
        self.all += sign * caller.size
        self.denied += sign * caller.size * (not caller.is_allowed)


@dataclass(slots=True)
class InstanceReports:
    """
    What the leader has heard of one instance.

    @ivar counted_until: up to then, its time was watched, or is counted as unwatched.
    @ivar listed_at: when it was last seen in the catalog.
    @ivar silence: its unwatched seconds, less the watched ones after them.
    @ivar failed_at: since when its agent has failed; 0 if it has not.
    @ivar is_awaited: it was healthy and silent at the last review, so its later time counts unless a report covers it.
    @ivar is_avoided: it has never reported, and was unhealthy or gone at the last review.
    @ivar has_watched: a report has had no problem.
    """

    counted_until: float
    listed_at: float
    reported_at: float = -inf
    problem: str = ""
    denies: bool = False
    silence: float = 0.0
    failed_at: float = 0.0
    is_awaited: bool = False
    is_avoided: bool = False
    has_watched: bool = False


class DestinationRecord:
    """
    The record of one destination.

    @ivar since: from then on its callers are known; 0 if they are not.
    @ivar unwatched: the sum of the short times since then in which an instance did not report.
    @ivar empty_since: without a beginning: since when it has had no instance, and so no call; otherwise 0.
    @ivar instances: by their keys in the catalog.
    @ivar full_until: until then it is a gap, since it has had no room for a caller.
    @ivar is_urgent: its entry must be written before a report is confirmed.
    @ivar store_at: when its entry is to be written otherwise.
    @ivar used_at: when it last had an instance or a row.
    """

    def __init__(self, all_rows: RowCount, now: float) -> None:
        """
        Begin an empty record.

        @param all_rows: counts those of all destinations.
        """
        self.since, self.unwatched, self.empty_since = 0, 0.0, 0
        self.rows: dict[CallerKey, CallerRow] = {}
        self.instances: dict[tuple[str, str], InstanceReports] = {}
        self.full_until = 0.0
        self.is_urgent, self.store_at, self.used_at = False, inf, now
        self._size, self._all_rows = RowCount(), all_rows
        #: The unwatched seconds of the instances that have gone without ever reporting.
        self._never_watched = 0.0

    # ---- the stored entry ----

    def load(self, stored: StoredCalls, took_over: float) -> None:
        """Add the rows of an entry that this record lacks. @param took_over: when this leader began."""
        for source, peer, datacenter, is_allowed, count, last in stored.rows:
            if (caller := CallerKey(source, peer, datacenter, is_allowed)) not in self.rows:
                self.rows[caller] = CallerRow(count, last, last, min(last + STORE_SECONDS, int(took_over)))
                self._count(caller, 1)

    def to_store(self) -> StoredCalls:
        """Return the entry, and note that it is being written."""
        self.is_urgent, self.store_at = False, inf
        for row in self.rows.values():
            row.stored = row.last
        rows = [(*caller, row.count, row.last) for caller, row in self.rows.items()]
        return StoredCalls(self.since, int(self.unwatched), rows, self.empty_since)

    # ---- callers ----

    def add(self, caller: CallerKey, count: int, last: int, now: float) -> None:
        """Count calls."""
        if (row := self.rows.get(caller)) is None:
            if not (self._size.has_room(caller, ROWS_MAX) and self._all_rows.has_room(caller, ALL_ROWS_MAX)):
                self.full_until = now + LOST_SECONDS
                if caller.is_allowed:
                    self.begin_anew()
                return
            row = self.rows[caller] = CallerRow()
            self._count(caller, 1)
        row.count, row.last = min(row.count + count, COUNT_MAX), max(row.last, last)
        self.is_urgent |= row.last - row.stored > STORE_SECONDS
        self.store_at = min(self.store_at, now + STORE_SECONDS)

    def forget_old(self, now: float) -> None:
        """Remove the callers, and the instances, that have been gone for long."""
        for caller in [caller for caller, row in self.rows.items() if now - row.last > KEEP_SECONDS + STORE_SECONDS]:
            del self.rows[caller]
            self._count(caller, -1)
            self.store_at = now
        for key in [key for key, instance in self.instances.items() if now - instance.listed_at > LOST_SECONDS]:
            if not (instance := self.instances.pop(key)).has_watched:
                self._never_watched += instance.silence
        if self._never_watched > LOST_SECONDS:
            self.begin_anew()

    def _count(self, caller: CallerKey, sign: int) -> None:
        self._size.add(caller, sign)
        self._all_rows.add(caller, sign)

    # ---- the time for which they are known ----

    def begin(self, now: float) -> None:
        """Note that all healthy instances report."""
        if not self.since and now >= self.full_until:
            self.since, self.unwatched, self._never_watched, self.is_urgent = int(now), 0.0, 0.0, True

    def begin_anew(self) -> None:
        """Note that an earlier call may be missing."""
        self.is_urgent |= bool(self.since)
        self.since, self.unwatched, self._never_watched = 0, 0.0, 0.0

    def note_catalog(self, keys: Collection[tuple[str, str]], now: float) -> None:
        """Note which instances the catalog has, and count the last time of the silent ones that have left it."""
        for key in self.instances.keys() - keys:
            if not (instance := self.instances[key]).has_watched:
                self.miss(instance, now, is_healthy=False, has_failed=False)
        empty_since = 0 if keys or self.since else self.empty_since or int(now)
        self.is_urgent |= empty_since != self.empty_since
        self.empty_since = empty_since

    def hear(self, instance: InstanceReports, watched: WatchedInstance, now: float) -> None:
        """Note what an agent says of an instance."""
        instance.reported_at = now
        if watched.lost:
            self.begin_anew()
        if watched.problem:
            return
        began = now - watched.seconds if 0 <= watched.seconds <= now else now
        if instance.failed_at:
            self._add_unwatched(min(began, instance.counted_until) - instance.failed_at, now)
        self._lose(instance, began)
        instance.silence = max(instance.silence - (now - max(began, instance.counted_until)), 0.0)
        instance.counted_until, instance.failed_at, instance.is_awaited, instance.has_watched = now, 0.0, False, True
        instance.is_avoided = False

    def await_report(self, instance: InstanceReports, now: float) -> None:
        """Note that a healthy instance may still tell a new leader that it has missed nothing."""
        if instance.is_avoided:
            instance.counted_until = now
        instance.is_awaited, instance.is_avoided = True, False

    def miss(self, instance: InstanceReports, now: float, *, is_healthy: bool, has_failed: bool) -> None:
        """
        Note that an instance does not report. Callers avoid an unhealthy one, so its time does not count.

        @param has_failed: whether its agent has. That time counts only if the agent turns out to have restarted.
        """
        if is_healthy or instance.is_awaited:
            self._lose(instance, now)
        if has_failed:
            instance.failed_at = instance.failed_at or instance.counted_until
        instance.counted_until, instance.is_awaited = now, is_healthy
        instance.is_avoided = not (is_healthy or has_failed or instance.has_watched)

    def _lose(self, instance: InstanceReports, until: float) -> None:
        """Count the time of an instance as unwatched, up to some moment."""
        if (seconds := until - instance.counted_until) >= 1 and not instance.is_avoided:
            instance.silence, instance.counted_until = instance.silence + seconds, until
            self._add_unwatched(seconds, until)
            if instance.silence > LOST_SECONDS:
                instance.silence = LOST_SECONDS
                self.begin_anew()

    def _add_unwatched(self, seconds: float, now: float) -> None:
        if self.since and seconds >= 1:
            self.unwatched, self.store_at = self.unwatched + seconds, min(self.store_at, now)
