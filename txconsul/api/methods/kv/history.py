"""KVS.History: the changes of one key, or the deletions below a prefix, the newest first. Consul has no such method."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import asdict, replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.kv.event_walker import EventWalker
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.language.go.time import pack_time
from txconsul.records.codec import json
from txconsul.records.kv.browsing import HistoryGap, KeyChange, KeyHistory, KeyHistoryRequest
from txconsul.records.kv.events import KVEvent
from txconsul.records.raft.log import Entry
from txconsul.state.kv_events.history import decode_events, noted_time

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.kv_events.publisher import Feed
    from txconsul.system.scheduling.time_slices import TimeSlicer

#: A part ends after the log entry with which it has so many changes and gaps, or bytes of values.
CHANGES_MAX = 50
VALUE_BYTES_MAX = 2 << 20
#: The most changes of one log entry. The deletion of a tree may have more.
ENTRY_CHANGES_MAX = 300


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


class _Reader(EventWalker):
    """Collects one part."""

    def __init__(self, request: KeyHistoryRequest, authorizer: Authorizer, feed: Feed) -> None:
        super().__init__(feed, authorizer, request.key, is_prefix=request.deletions, before=request.before)
        self._wants_deletions = request.deletions
        self._changes: list[KeyChange] = []
        self._gaps: list[HistoryGap] = []
        self._omitted = self._value_bytes = 0

    async def read(self, slices: TimeSlicer) -> KeyHistory:
        """Return the part."""
        await self._walk(slices)
        return KeyHistory(
            enabled=True,
            changes=tuple(self._changes),
            since=_time_of(self._oldest) if self._oldest else None,
            before=self._index if self._has_more else 0,
            omitted=self._omitted,
            gaps=tuple(self._gaps),
        )

    def _is_full(self) -> bool:
        return len(self._changes) + len(self._gaps) >= CHANGES_MAX or self._value_bytes >= VALUE_BYTES_MAX

    def _add_gap(self, entry: Entry) -> None:
        self._gaps.append(HistoryGap(index=entry.index, time=_time_of(entry)))

    def _add_write(self, entry: Entry, pieces: list[Entry]) -> Steps[None]:
        time, is_exact, room = _time_of(entry), noted_time(entry) is not None, ENTRY_CHANGES_MAX
        for piece in reversed(pieces):
            events = decode_events(piece.data) if piece.data and self._name in piece.data else []
            for batch in long_reads.in_steps(reversed(events)):
                wanted = [(key, data) for key, data in batch if self._is_wanted(key, data)]
                self._omitted += len(wanted[room:])
                for key, data in wanted[:room]:
                    room -= 1
                    event = replace(json.decode_stored(KVEvent, data), key=key)  # JSON has only keys in UTF-8
                    event = replace(event, old_value=None) if self._wants_deletions else event
                    change = KeyChange(**asdict(event), index=entry.index, time=time, time_is_exact=is_exact)
                    self._changes.append(change)
                    self._value_bytes += len(event.value or b"") + len(event.old_value or b"")
                    yield
                yield
            yield

    def _is_wanted(self, key: bytes, data: bytes) -> bool:
        if not self._wants_deletions:
            return self._is_requested(key)
        is_deletion = data.startswith((b'{"Type":"delete"', b'{"Type":"expire"'))
        return is_deletion and self._is_requested(key) and self._authorizer.may("read", "key", key)
