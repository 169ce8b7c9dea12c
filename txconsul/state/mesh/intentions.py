"""
Intentions, which allow or deny connections between services. They are read from config entries and changed one at a
time.

All intentions for a destination are one C{service-intentions} entry, with one source for each. An intention created
with the legacy API has an id, which is removed when its entry is written with the config entry API. Reads also have
the intentions from before Consul 1.9 that are not converted yet. Writes see only the stored entries.

Source: Consul's documentation of intentions, their precedence and matching. The error messages are Consul's.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cache
from hashlib import blake2b
from itertools import chain
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.codec.gohash import go_hash
from txconsul.records.config_entry.base import ConfigEntry, as_kind
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.intentions import ANY, DEFAULT_NAMESPACE, Intention, IntentionMutation, precedence_order
from txconsul.records.operator.metadata_keys import INTENTION_FORMAT_KEY
from txconsul.records.raft.log import NO_TIME
from txconsul.records.ui import IntentionDecision
from txconsul.state.db.uuid_keys import digits, uuid_key
from txconsul.state.schema.old_intentions import in_effect

if TYPE_CHECKING:
    from txconsul.state.mesh.config_entries import ConfigEntries
    from txconsul.state.schema.tables import Tables

KIND = ServiceIntentionsConfigEntry.KIND
#: The value in the system metadata which means that intentions are config entries.
FORMAT_OF_ENTRIES = "config-entry"

#: The key in C{Intention.meta} for the program that manages the intention.
_EXTERNAL_SOURCE = "external-source"
_LOOKUP = "failed config entry lookup"


class Intentions:
    """Reads and writes intentions."""

    def __init__(self, tables: Tables, entries: ConfigEntries) -> None:
        self._tables = tables
        self._entries = entries

    @property
    def in_entries(self) -> bool:
        """Whether intentions are config entries. Before that they cannot be changed one at a time."""
        fact = self._tables.metadata.rows.get(INTENTION_FORMAT_KEY)
        return fact is not None and fact.value == FORMAT_OF_ENTRIES

    # ---- reading ----

    def each(self) -> Iterator[Intention]:
        """All intentions, in no order. They are made as they are needed, from the present state."""
        return chain.from_iterable(map(_intentions_of, self.with_old(self._entries.list(KIND))))

    def with_old(self, entries: Iterable[ConfigEntry]) -> Iterable[ConfigEntry]:
        """Return stored entries, with those for the old intentions as they will be after their conversion."""
        old = self._tables.old_intentions
        converted = old.all()
        if not converted:
            return entries
        others = (entry for entry in entries if entry.KIND != KIND or old.of(entry.entry_name) is None)
        return chain(others, (in_effect(self.entry(entry.name), entry) for entry in converted))

    def old(self) -> Iterator[Intention]:
        """Return the intentions from before Consul 1.9, until they are converted."""
        return chain.from_iterable(map(_intentions_of, self._tables.old_intentions.all()))

    def with_id(self, id: str) -> Intention | None:
        """
        An intention with an id, from the legacy API.

        @raise InvalidRequest: the id is not a UUID.
        """
        key = uuid_key(id, _LOOKUP)
        entry = self._entry_with_id(key)
        for candidate in self._tables.old_intentions.all() if entry is None else [entry]:
            for source in _sources(candidate):
                if digits(source.legacy_id) == key:
                    return _intention(candidate, source)
        return None

    def _entry_with_id(self, id: str) -> ServiceIntentionsConfigEntry | None:
        keys = self._tables.intentions_by_id.keys(id)
        return as_kind(self._tables.config_entries.rows[keys[0]], ServiceIntentionsConfigEntry) if keys else None

    def of(self, source: str, destination: str, peer: str = "") -> Intention | None:
        """The intention for exactly these names."""
        entry = self._entry_in_effect(destination)
        return next((_intention(entry, one) for one in _sources(entry) if (one.name, one.peer) == (source, peer)), None)

    def entry(self, destination: str) -> ServiceIntentionsConfigEntry | None:
        """The stored entry for exactly this destination."""
        return as_kind(self._entries.get(KIND, destination), ServiceIntentionsConfigEntry)

    def _entry_in_effect(self, destination: str) -> ServiceIntentionsConfigEntry:
        """Return the entry of a destination with its old intentions, or an empty one."""
        old = self._tables.old_intentions.of(destination)
        return self._entry_of(destination) if old is None else in_effect(self.entry(destination), old)

    def for_destination(self, name: str) -> list[Intention]:
        """All intentions that match a destination, sorted by precedence."""
        entries = [self._entry_in_effect(destination) for destination in dict.fromkeys((name, ANY))]
        return _sort_by_precedence(intention for entry in entries for intention in _intentions_of(entry))

    def for_source(self, name: str) -> list[Intention]:
        """All intentions that match a source, sorted by precedence."""
        keys = {key for source in (name, ANY) for key in self._tables.intentions_by_source.keys(source)}
        entries = self.with_old([self._tables.config_entries.rows[key] for key in keys])
        return _sort_by_precedence(
            _intention(entry, source)
            for entry in entries
            if isinstance(entry, ServiceIntentionsConfigEntry)
            for source in _sources(entry)
            if source.name in (name, ANY) and not source.peer
        )

    def decision(self, source: str, destination: str, default: bool) -> IntentionDecision:
        """
        Decide whether one service may connect to another.

        If this depends on the content of the requests, the decision says so, and counts as denied.

        @param default: the decision if no intention matches.
        """
        return self.decider(default)(source, destination)

    def decider(self, default: bool) -> Callable[[str, str], IntentionDecision]:
        """Return L{decision} as a function for many pairs. It reads each entry once, so it must not be kept."""
        unmatched = IntentionDecision(allowed=default, default_allow=default)

        @cache
        def sources_of(destination: str) -> tuple[ServiceIntentionsConfigEntry, dict[str, SourceIntention]]:
            entry = self._entry_in_effect(destination)
            return entry, {source.name: source for source in reversed(_sources(entry)) if not source.peer}

        def decide(source: str, destination: str) -> IntentionDecision:
            for entry, sources in map(sources_of, (destination, ANY)):  # in the order of precedence
                match = sources.get(source) or sources.get(ANY)
                if match is not None:
                    return _decision(entry, match, default)
            return unmatched

        return decide

    # ---- writing ----

    def change(self, index: int, op: str, change: IntentionMutation) -> None:
        """
        Apply a Raft command that creates, updates or deletes an intention.

        @param op: C{create}, C{update}, C{upsert} or C{delete}.
        @raise InvalidRequest: it is refused; nothing has changed.
        """
        if not self.in_entries:
            raise InvalidRequest(
                "state: IntentionMutation() is not allowed when intentions are not stored in config entries"
            )
        value = change.value or SourceIntention()
        if op == "create":
            entry = self._entry_of(change.destination.name)
            _require_ids(entry)
            self._write(index, entry, [*_sources(entry), value], by_id=True)
        elif op == "update" or (op == "delete" and change.id):
            self._change_by_id(index, change.id, None if op == "delete" else value)
        elif op in ("upsert", "delete"):
            entry = self._entry_of(change.destination.name)
            sources = _sources(entry)
            pos = next((pos for pos, source in enumerate(sources) if source.name == change.source.name), len(sources))
            if op == "upsert" or pos < len(sources):
                sources[pos : pos + 1] = [value] if op == "upsert" else []
                self._write(index, entry, sources, by_id=False)
        else:
            raise InvalidRequest(f"Invalid Intention mutation operation '{op}'")

    def _entry_of(self, destination: str) -> ServiceIntentionsConfigEntry:
        """The entry of a destination, or an empty one."""
        return self.entry(destination) or ServiceIntentionsConfigEntry(kind=KIND, name=destination)

    def _change_by_id(self, index: int, id: str, value: SourceIntention | None) -> None:
        """@param value: None to delete it."""
        entry = self._entry_with_id(digits(id))
        if entry is None:
            raise InvalidRequest(f"Cannot {'delete' if value is None else 'modify'} non-existent intention: '{id}'")
        _require_ids(entry)
        sources = [value if digits(source.legacy_id) == digits(id) else source for source in _sources(entry)]
        self._write(index, entry, [source for source in sources if source is not None], by_id=True)

    def _write(
        self, index: int, entry: ServiceIntentionsConfigEntry, sources: list[SourceIntention], *, by_id: bool
    ) -> None:
        """Write an entry with other sources; delete it if there are none."""
        if not sources:
            self._entries.change(index, ConfigEntryRequest(op="delete", entry=entry))
            return
        changed = replace(entry, sources=tuple(sources)).normalize(by_id)
        changed.validate(by_id)
        self._entries.change(index, ConfigEntryRequest(op="upsert", entry=replace(changed, hash=go_hash(changed))))


def _sources(entry: ServiceIntentionsConfigEntry) -> list[SourceIntention]:
    return [*filter(None, entry.sources or ())]


def _decision(entry: ServiceIntentionsConfigEntry, source: SourceIntention, default: bool) -> IntentionDecision:
    return IntentionDecision(
        allowed=source.action == "allow" and not source.permissions,
        default_allow=default,
        external_source=(_meta(entry, source) or {}).get(_EXTERNAL_SOURCE, ""),
        has_exact=ANY not in (source.name, entry.name),
        has_permissions=bool(source.permissions),
    )


def _meta(entry: ServiceIntentionsConfigEntry, source: SourceIntention) -> dict[str, str] | None:
    return source.legacy_meta if source.legacy_id else entry.meta


def _require_ids(entry: ServiceIntentionsConfigEntry) -> None:
    """@raise InvalidRequest: the entry was written with the config entry API, so the legacy API may not change it."""
    if not all(source.legacy_id for source in _sources(entry)):
        raise InvalidRequest(
            f"cannot use legacy intention API to edit intentions with a destination of {quote(entry.name)}"
            " after editing them via a service-intentions config entry"
        )


def _intentions_of(entry: ConfigEntry | None) -> list[Intention]:
    """The intentions of an entry."""
    if not isinstance(entry, ServiceIntentionsConfigEntry):
        return []
    return [_intention(entry, source) for source in _sources(entry)]


def _intention(entry: ServiceIntentionsConfigEntry, source: SourceIntention) -> Intention:
    intention = Intention(
        action=source.action,
        create_index=entry.create_index,
        created_at=source.legacy_create_time or NO_TIME,
        description=source.description,
        destination_name=entry.name,
        destination_ns=DEFAULT_NAMESPACE,
        id=source.legacy_id,
        jwt=entry.jwt,
        meta=_meta(entry, source),
        modify_index=entry.modify_index,
        permissions=source.permissions,
        precedence=source.precedence,
        source_name=source.name,
        source_ns=DEFAULT_NAMESPACE,
        source_peer=source.peer,
        source_sameness_group=source.sameness_group,
        source_type=source.type,
        updated_at=source.legacy_update_time or NO_TIME,
    )
    return replace(intention, hash=_hash(intention)) if intention.id else intention


def _hash(intention: Intention) -> bytes:
    """
    The hash of all fields that a user can set in the legacy API. Secondary datacenters before Consul 1.9 detect changes
    by it.
    """
    fields = (
        *(
            intention.id,
            intention.description,
            intention.source_ns,
            intention.source_name,
            intention.destination_ns,
            intention.destination_name,
        ),
        *(intention.source_type, intention.action),
    )
    digest = blake2b("".join(fields).encode("utf-8", "surrogateescape"), digest_size=32)
    digest.update(intention.precedence.to_bytes(8, "little"))
    for key, value in sorted((intention.meta or {}).items()):
        digest.update((key + value).encode("utf-8", "surrogateescape"))
    return digest.digest()


def _sort_by_precedence(intentions: Iterable[Intention]) -> list[Intention]:
    return sorted(intentions, key=precedence_order)
