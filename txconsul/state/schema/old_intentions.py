"""
The intentions of a snapshot from before Consul 1.9, as the config entries that replace them.

Reads use them from the restore on, until the leader has written these entries; see L{txconsul.leader.repairs}. No
command may depend on them, because Consul's servers do not have them.

Source: Consul's documentation of the precedence of intentions, and of the upgrade to 1.9.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.records.codec.gomsgpack import BadMessage, from_wire
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.mesh.intentions import ANY, DEFAULT_NAMESPACE, Intention
from txconsul.state.db import watches

KIND = ServiceIntentionsConfigEntry.KIND
_NAMESPACES = ("", DEFAULT_NAMESPACE, ANY)


class OldIntentions:
    """Has one entry for each destination."""

    def __init__(self, note: Callable[..., None]) -> None:
        """
        Begin without old intentions.

        @param note: records touched watch keys.
        """
        self._note = note
        self._entries: dict[str, ServiceIntentionsConfigEntry] = {}

    def fill(self, records: Iterable[object]) -> Steps[None]:
        """Convert the records of a snapshot."""
        by_destination: dict[str, list[Intention]] = {}
        for intention in map(_read, records):
            # Other namespaces could be stored, but no service was in them.
            namespaces = (intention.source_ns.lower(), intention.destination_ns.lower())
            if intention.source_name and intention.destination_name and all(one in _NAMESPACES for one in namespaces):
                by_destination.setdefault(intention.destination_name.lower(), []).append(intention)
            yield
        for destination, intentions in by_destination.items():
            self._entries[destination] = yield from _convert(intentions)

    def of(self, destination: str) -> ServiceIntentionsConfigEntry | None:
        """Return the entry for exactly this destination."""
        return self._entries.get(destination.lower())

    def all(self) -> list[ServiceIntentionsConfigEntry]:
        """Return all entries."""
        return [*self._entries.values()]

    def clear(self) -> None:
        """Forget all entries, and touch their watch keys."""
        if self._entries:
            names = [watches.config_entry(KIND, name) for name in self._entries]
            self._note(watches.table("config-entries"), watches.config_entries(KIND), *names)
            self._entries = {}


def in_effect(
    stored: ServiceIntentionsConfigEntry | None, old: ServiceIntentionsConfigEntry
) -> ServiceIntentionsConfigEntry:
    """
    Combine the old intentions for a destination with its config entry. That was written later, so it gets only the
    denials of sources that it does not name.

    @return: C{stored} itself, if nothing is missing.
    """
    if stored is None:
        return old
    sources = [source for source in stored.sources or () if source is not None]
    named = {source.name for source in sources if not source.peer}
    denials = [
        source for source in old.sources or () if source and source.action == "deny" and source.name not in named
    ]
    if not denials:
        return stored
    has_ids = all(source.legacy_id for source in sources)
    if not has_ids:
        denials = [replace(source, legacy_meta=None) for source in denials]
    return replace(stored, sources=(*sources, *denials)).normalize(has_ids)


def _read(record: object) -> Intention:
    try:
        intention: Intention = from_wire(Intention)(record)
    except BadMessage:
        return Intention(source_name=ANY, destination_name=ANY, action="deny", description="Could not be read")
    return intention


def _convert(intentions: list[Intention]) -> Steps[ServiceIntentionsConfigEntry]:
    """
    Make the entry of one destination. The namespace C{*} becomes the default one, which raises the precedence. So an
    intention is left out if one with a higher precedence has always decided in its place.
    """
    sources: dict[str, SourceIntention] = {}
    for intention in sorted(intentions, key=_old_order):
        if intention.source_name not in sources and ANY not in sources:
            sources[intention.source_name] = SourceIntention(
                action="allow" if intention.action == "allow" else "deny",
                description=intention.description,
                legacy_create_time=intention.created_at,
                legacy_id=intention.id,
                legacy_meta=intention.meta,
                legacy_update_time=intention.updated_at,
                name=intention.source_name,
                type=intention.source_type,
            )
        yield
    return ServiceIntentionsConfigEntry(
        name=min(intention.destination_name for intention in intentions),
        sources=tuple(sources.values()),
        create_index=min(intention.create_index for intention in intentions),
        modify_index=max(intention.modify_index for intention in intentions),
    ).normalize(legacy=True)


def _old_order(intention: Intention) -> tuple[bool, bool, bool, str, bool]:
    """Return the key that sorts the intentions of one destination by their old precedence, the highest first."""
    wildcards = (intention.destination_ns == ANY, intention.source_name == ANY, intention.source_ns == ANY)
    return *wildcards, intention.source_name, intention.action == "allow"
