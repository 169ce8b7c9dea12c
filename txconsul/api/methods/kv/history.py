"""
KVS.History: the changes of one key, or the deletions below a prefix, the newest first. Consul has no such method.

The history has no index of keys. So it is read backwards, in steps, up to a limit; a client asks for older parts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import asdict, replace
from twisted.internet.defer import Deferred

from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.language.go.time import pack_time
from txconsul.records.codec import json
from txconsul.records.kv.browsing import HistoryGap, KeyChange, KeyHistory, KeyHistoryRequest
from txconsul.records.kv.events import KVEvent
from txconsul.records.raft.log import Entry
from txconsul.state.kv_events.history import GAP, decode_events, noted_time

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.kv_events.publisher import Feed
    from txconsul.system.scheduling.time_slices import TimeSlicer

#: A part ends after the log entry with which it has so many changes and gaps, or bytes of values.
CHANGES_MAX = 50
VALUE_BYTES_MAX = 2 << 20
#: The most changes of one log entry. The deletion of a tree may have more.
ENTRY_CHANGES_MAX = 300
#: A part also ends when so many log entries, or bytes, were looked at.
SEARCHED_ENTRIES_MAX = 100_000
SEARCHED_BYTES_MAX = 32 << 20


@server("KVS.History", KeyHistoryRequest, Rule.READ, reply=KeyHistory)
def history(
    server: ServerContext, request: KeyHistoryRequest, authorizer: Authorizer
) -> KeyHistory | Deferred[KeyHistory]:
    """A part of the history that this server has."""
    request.validate()
    if request.deletions:
        authorizer.require_key_list(request.key)
    else:
        authorizer.require("read", "key", request.key)
    if server.kv_events is None:
        return KeyHistory()
    return Deferred.fromCoroutine(_Reader(request, authorizer, server.kv_events).read(server.slices))


def _time_of(entry: Entry) -> bytes:
    """Return the time of an entry's write. For one of an earlier release, only the time of its recording is known."""
    time = noted_time(entry)
    return entry.appended_at if time is None else pack_time(time)


class _Reader:
    """Collects one part."""

    def __init__(self, request: KeyHistoryRequest, authorizer: Authorizer, feed: Feed) -> None:
        self._request = request
        self._authorizer = authorizer
        end = feed.last() + 1
        self._history = feed.history
        self._start = self._before = min(request.before or end, end)
        self._since: bytes | None = None
        self._changes: list[KeyChange] = []
        self._gaps: list[HistoryGap] = []
        self._omitted = self._searched_bytes = self._value_bytes = 0

    async def read(self, slices: TimeSlicer) -> KeyHistory:
        """Read in the history's thread, and look at the entries in slices of the reactor's time."""
        has_more = False
        while not has_more and (entries := await self._history.entries_before(self._before)):
            has_more = await slices.queue(self._look_at(entries))
        return KeyHistory(
            enabled=True,
            changes=tuple(self._changes),
            since=self._since,
            before=self._before if has_more else 0,
            omitted=self._omitted,
            gaps=tuple(self._gaps),
        )

    def _is_full(self) -> bool:
        return (
            len(self._changes) + len(self._gaps) >= CHANGES_MAX
            or self._value_bytes >= VALUE_BYTES_MAX
            or self._start - self._before >= SEARCHED_ENTRIES_MAX
            or self._searched_bytes >= SEARCHED_BYTES_MAX
        )

    def _look_at(self, entries: list[Entry]) -> Steps[bool]:
        """Take the changes of some entries, the last one first. Returns whether a limit has ended that early."""
        for entry in reversed(entries):
            if self._is_full():
                return True
            self._before, self._since = entry.index, _time_of(entry)
            self._searched_bytes += len(entry.data or b"")
            if entry.data == GAP:
                self._gaps.append(HistoryGap(index=entry.index, time=self._since))
            elif entry.data and self._request.key in entry.data:
                yield from self._take_changes(entry, decode_events(entry.data))
        return False

    def _take_changes(self, entry: Entry, events: list[tuple[bytes, bytes]]) -> Steps[None]:
        wanted_events = []
        for batch in long_reads.in_steps(reversed(events)):
            wanted_events += [(key, data) for key, data in batch if self._is_wanted(key, data)]
            yield
        self._omitted += max(0, len(wanted_events) - ENTRY_CHANGES_MAX)
        time, is_exact = _time_of(entry), noted_time(entry) is not None
        for key, data in wanted_events[:ENTRY_CHANGES_MAX]:
            event = replace(json.decode_stored(KVEvent, data), key=key)  # JSON has only keys in UTF-8
            event = replace(event, old_value=None) if self._request.deletions else event
            self._changes.append(KeyChange(**asdict(event), index=entry.index, time=time, time_is_exact=is_exact))
            self._value_bytes += len(event.value or b"") + len(event.old_value or b"")
            yield

    def _is_wanted(self, key: bytes, data: bytes) -> bool:
        if not self._request.deletions:
            return key == self._request.key
        is_deletion = data.startswith((b'{"Type":"delete"', b'{"Type":"expire"'))
        return is_deletion and key.startswith(self._request.key) and self._authorizer.may("read", "key", key)
