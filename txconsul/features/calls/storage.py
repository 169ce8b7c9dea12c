"""
Keeps the record of calls in the system metadata, which every release and Consul can store.

A destination has one entry with all its rows. If that is large, its new callers and its state go to a second entry,
until the first is written again. A leader of 0.17 would miss these callers, so the first entry then tells it that the
record is incomplete. While such a server is in the datacenter, there are no second entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import batched
from math import inf
from weakref import WeakValueDictionary

import msgspec
from twisted.internet.defer import Deferred, FirstError, gatherResults

from txconsul.basics.steps import Steps
from txconsul.door.server_context import ServerContext, Term
from txconsul.features.calls.destination import CallerKey, DestinationRecord, StoredCalls
from txconsul.features.calls.mesh_history import MeshHistory
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataEntry, metadata_request
from txconsul.records.operator.metadata_keys import CALLS_KEPT_KEY, CALLS_KEYS, MESH_HISTORY_KEY, NEW_CALLERS_KEYS
from txconsul.system.scheduling.flat_lock import FlatLock

#: A record with more rows has a second entry, which has at most so many.
NEW_CALLERS_MAX = 100
#: The first release that reads second entries, and keeps the history.
_RELEASE = (0, 18, 0)
_WRITES_AT_ONCE = 8


class CallStorage:
    """Reads and writes the entries of one leadership."""

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        #: Those of the destinations that are being written.
        self._locks = WeakValueDictionary[str, FlatLock]()

    @property
    def _entries(self) -> Mapping[str, SystemMetadataEntry]:
        return self._server.store.tables.metadata.rows

    def has_older_servers(self) -> bool:
        """Return whether this datacenter has a server that runs Consul or an earlier release."""
        suffix = f".{self._server.status.datacenter}"
        return any(name.endswith(suffix) for name in self._server.leader.servers_before(_RELEASE))

    # ---- destinations ----

    def names(self) -> set[str]:
        """Return the destinations that have an entry."""
        return {key.partition("/")[2] for key in self._entries if key.startswith((CALLS_KEYS, NEW_CALLERS_KEYS))}

    def has(self, name: str) -> bool:
        """Return whether a destination has an entry."""
        return CALLS_KEYS + name in self._entries or NEW_CALLERS_KEYS + name in self._entries

    def load(self, name: str, record: DestinationRecord, took_over: float) -> None:
        """Fill an empty record. Its state is that of the entry that was written last."""
        whole, whole_index = self._read(CALLS_KEYS + name)
        new, new_index = self._read(NEW_CALLERS_KEYS + name)
        record.load_state(new if 0 < whole_index < new_index else whole)
        record.load_rows(new.rows + whole.rows, took_over)
        record.new_callers = {CallerKey(*row[:4]) for row in new.rows}
        record.allowed_since = whole.allowed_since
        record.is_divided = len(whole.rows) > NEW_CALLERS_MAX and not whole.since

    def merge(self, name: str, record: DestinationRecord, took_over: float) -> None:
        """Add the rows of a restored snapshot to a record."""
        for prefix in NEW_CALLERS_KEYS, CALLS_KEYS:
            record.load_rows(self._read(prefix + name)[0].rows, took_over)

    def _read(self, key: str) -> tuple[StoredCalls, int]:
        """Return an entry and its index; an empty one and 0 if it is missing or damaged."""
        with suppress(KeyError, msgspec.DecodeError):
            entry = self._entries[key]
            return msgspec.json.decode(entry.value, type=StoredCalls), entry.modify_index
        return StoredCalls(), 0

    async def write_each(
        self, term: Term, records: Iterable[tuple[str, DestinationRecord]], now: float, *, only_urgent: bool
    ) -> None:
        """Write the entries that need it. A few of them share one sync of the disks."""
        for some in batched(records, _WRITES_AT_ONCE, strict=False):
            writes = [Deferred.fromCoroutine(self._write_if_due(term, *one, now, only_urgent)) for one in some]
            try:
                await gatherResults(writes, consumeErrors=True)
            except FirstError as first:
                first.subFailure.raiseException()

    def is_due(self, name: str, record: DestinationRecord, now: float, *, only_urgent: bool) -> bool:
        """Return whether a record needs a write, or has to wait for one that is under way."""
        return name in self._locks or _needs_write(record, now, only_urgent)

    async def _write_if_due(
        self, term: Term, name: str, record: DestinationRecord, now: float, only_urgent: bool
    ) -> None:
        async with self._locks.setdefault(name, FlatLock()):  # the reports that wait here share the next write
            if _needs_write(record, now, only_urgent):
                await self._write_record(term, name, record, now)

    async def _write_record(self, term: Term, name: str, record: DestinationRecord, now: float) -> None:
        may_divide = len(record.rows) > NEW_CALLERS_MAX and not self.has_older_servers()
        has_few_news = len(record.new_callers) <= NEW_CALLERS_MAX and record.rewrite_at > now
        try:
            if may_divide and record.is_divided and has_few_news:
                await _write(term, NEW_CALLERS_KEYS + name, record.to_store(is_whole=False))
                return
            if len(record.rows) > NEW_CALLERS_MAX:  # each of them gets a turn of its own
                await self._server.slices.queue(_one_step())
            stored = record.to_store(is_whole=True)
            stored.since = record.since if record.is_complete and not may_divide else 0
            record.is_divided = may_divide
            await _write(term, CALLS_KEYS + name, stored)
            await self._delete(term, NEW_CALLERS_KEYS + name)
        except BaseException:
            record.is_urgent = True
            record.rewrite_at = -inf
            raise

    async def delete(self, term: Term, name: str) -> None:
        """Delete the entries of a destination."""
        for prefix in NEW_CALLERS_KEYS, CALLS_KEYS:
            await self._delete(term, prefix + name)

    async def _delete(self, term: Term, key: str) -> None:
        if key in self._entries:
            await term.propose(Command.SYSTEM_METADATA, metadata_request("delete", key, ""))

    # ---- the whole mesh ----

    def kept_until(self) -> int:
        """Return the time up to which a leader has counted what all instances have missed; 0 if none has."""
        entry = self._entries.get(CALLS_KEPT_KEY)
        return int(entry.value) if entry and entry.value.isdecimal() else 0

    async def write_kept_until(self, term: Term, now: float) -> None:
        """Store that time."""
        await _write(term, CALLS_KEPT_KEY, int(now))

    def history(self) -> MeshHistory | None:
        """Return the stored history; None if it is missing or damaged."""
        with suppress(KeyError, msgspec.DecodeError):
            return msgspec.json.decode(self._entries[MESH_HISTORY_KEY].value, type=MeshHistory)
        return None

    async def write_history(self, term: Term, history: MeshHistory, now: float) -> None:
        """Store the history."""
        history.stored_at = int(now)
        try:
            await _write(term, MESH_HISTORY_KEY, history)
        except BaseException:
            history.stored_at = 0
            raise


def _needs_write(record: DestinationRecord, now: float, only_urgent: bool) -> bool:
    return record.is_urgent or (not only_urgent and (record.is_changed or record.rewrite_at <= now))


def _one_step() -> Steps[None]:
    yield


def _write(term: Term, key: str, value: object) -> Deferred[object]:
    return term.propose(Command.SYSTEM_METADATA, metadata_request("upsert", key, msgspec.json.encode(value).decode()))
