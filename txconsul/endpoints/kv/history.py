"""
KVS.History: the changes of one key, or the deletions below a prefix, the newest first. Consul has no such method.

The history has no index of keys. So it is read backwards, in steps, up to a limit; a client asks for older parts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import asdict, replace
from twisted.internet.defer import Deferred

from txconsul.codec import json
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.records.kv.browsing import KeyChange, KeyHistory, KeyHistoryRequest
from txconsul.records.kv.events import KVEvent
from txconsul.records.raft.log import Entry
from txconsul.state.kv_events.history import decode_events

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.kv_events.publisher import Feed

#: A part ends after the log entry with which it has so many changes, or bytes of values.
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
    return server.slices.result(_read_backwards(server.kv_events, request, authorizer))


def _read_backwards(feed: Feed, request: KeyHistoryRequest, authorizer: Authorizer) -> long_reads.Steps[KeyHistory]:
    end = feed.last() + 1
    first = before = min(request.before or end, end)
    changes: list[KeyChange] = []
    since, searched, size, omitted = None, 0, 0, 0
    while entries := feed.history.entries_before(before):
        for entry in reversed(entries):
            is_full = len(changes) >= CHANGES_MAX or size >= VALUE_BYTES_MAX
            if is_full or first - before >= SEARCHED_ENTRIES_MAX or searched >= SEARCHED_BYTES_MAX:
                return KeyHistory(enabled=True, changes=tuple(changes), since=since, before=before, omitted=omitted)
            before, since = entry.index, entry.appended_at
            searched += len(entry.data or b"")
            if entry.data and request.key in entry.data:
                found = yield from _changes_of(entry, request, authorizer)
                size += sum([len(change.value or b"") + len(change.old_value or b"") for change in found])
                changes += found[:ENTRY_CHANGES_MAX]
                omitted += len(found[ENTRY_CHANGES_MAX:])
        yield
    return KeyHistory(enabled=True, changes=tuple(changes), since=since, omitted=omitted)


def _changes_of(entry: Entry, request: KeyHistoryRequest, authorizer: Authorizer) -> long_reads.Steps[list[KeyChange]]:
    """The requested changes of one log entry, the last one first."""
    changes = []
    for key, data in reversed(decode_events(entry.data or b"")):
        if request.deletions:
            is_deletion = data.startswith((b'{"Type":"delete"', b'{"Type":"expire"'))
            wanted = is_deletion and key.startswith(request.key) and authorizer.may("read", "key", key)
        else:
            wanted = key == request.key
        if wanted:
            event = replace(json.decode_stored(KVEvent, data), key=key)  # JSON has only keys in UTF-8
            event = replace(event, old_value=None) if request.deletions else event
            changes.append(KeyChange(**asdict(event), index=entry.index, time=entry.appended_at))
        yield
    return changes
