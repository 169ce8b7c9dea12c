"""
The names that can be upstreams of transparent proxies, and what intentions say about them.

Every transparent proxy has blocking queries for these. So they are kept up to date row by row, and their watch keys are
touched only when a name or a decision changes, not for each instance or config entry.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.intentions import ANY
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName, ServiceVirtualIP
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.table import Table
from txconsul.state.db.watches import Key

Pair = tuple[str, str]

#: The watch keys of the lists in L{UpstreamNames}.
SERVICES: Key = ("names", "upstreams")
DESTINATIONS: Key = ("names", "destinations")
IMPORTED: Key = ("names", "imported")


def decisions_for(source: str) -> Key:
    """The watch key of what the intentions with exactly this source allow."""
    return ("intentions-from", source)


class NameList[N]:
    """
    Sorted names, each as long as any row has it.

    @ivar version: grows whenever a name is added or removed.
    """

    __slots__ = ("_counts", "_note", "_ordered", "_record", "_repeated", "_spellings", "_watch_key", "version")

    def __init__(self, watch_key: Key, record: Callable[[str, str], N], note: Callable[[Key], object]) -> None:
        """@param record: C{(peer, name) -> row of the list}."""
        self._watch_key = watch_key
        self._record = record
        self._note = note
        self._counts: dict[Pair, int] = {}
        self._ordered: OrderedRows[N] = OrderedRows()
        #: How many spellings each name in lower case has, and the names with several.
        self._spellings: dict[str, int] = {}
        self._repeated: set[str] = set()
        self.version = 0

    def all(self) -> list[N]:
        """A copy of the list."""
        return [*self._ordered.between((), None, keep=False)]

    def has(self, name: str) -> bool:
        """Whether the list has this name of the own cluster."""
        return ("", name) in self._counts

    def repeated(self) -> list[str]:
        """Return the names that the list has in several spellings, in lower case."""
        return sorted(self._repeated)

    def count(self, name: Pair, change: int) -> None:
        """Add C{change} (1 or -1) to the number of rows with this C{(peer, name)}, and update the list."""
        old_count = self._counts.pop(name, 0)
        if old_count + change:
            self._counts[name] = old_count + change
        if not old_count:
            self._ordered.put(name, self._record(*name))
        elif not old_count + change:
            self._ordered.discard(name)
        else:
            return
        self.version += 1
        self._note(self._watch_key)
        lower_name = name[1].lower()
        if spelling_count := self._spellings.pop(lower_name, 0) + change:
            self._spellings[lower_name] = spelling_count
        (self._repeated.add if spelling_count > 1 else self._repeated.discard)(lower_name)


class _Counter[N, R](NamedTuple):
    """Follows a table, and counts the names of its rows. @ivar name_of: returns None for a row that does not count."""

    names: NameList[N]
    name_of: Callable[[R], Pair | None]

    def move(self, key: Pair, before: R | None, after: R | None) -> None:
        old = None if before is None else self.name_of(before)
        new = None if after is None else self.name_of(after)
        if old != new:
            if old is not None:
                self.names.count(old, -1)
            if new is not None:
                self.names.count(new, +1)


class Decisions:
    """Follows the config entries: for each source of intentions, the destinations that it may reach or not."""

    __slots__ = ("_by_source", "_note")

    def __init__(self, note: Callable[[Key], object]) -> None:
        self._note = note
        self._by_source: dict[str, dict[str, bool]] = {}

    def of(self, source: str) -> dict[str, bool]:
        """By destination, including the wildcard: whether a service may send it any request."""
        return self._by_source.get(ANY, {}) | self._by_source.get(source, {})

    def move(self, key: Pair, before: ConfigEntry | None, after: ConfigEntry | None) -> None:
        """An entry changed."""
        old, new = _decisions(before), _decisions(after)
        for source, destination, _ in old - new:
            del self._by_source[source][destination]
            if not self._by_source[source]:
                del self._by_source[source]
        for source, destination, allowed in new - old:
            self._by_source.setdefault(source, {})[destination] = allowed
        for source, _, _ in old ^ new:
            self._note(decisions_for(source))


def _decisions(entry: ConfigEntry | None) -> set[tuple[str, str, bool]]:
    """C{(source, destination, allowed)} for the sources in this cluster. L7 permissions may allow some request."""
    if not isinstance(entry, ServiceIntentionsConfigEntry):
        return set()
    sources = {source.name: source for source in entry.sources or () if source is not None and not source.peer}
    return {
        (name, entry.name, source.action == "allow" or bool(source.permissions)) for name, source in sources.items()
    }


class UpstreamNames:
    """
    @ivar services: those with instances or a virtual address, without proxies and gateways.
    @ivar destinations: the C{service-defaults} entries with a C{Destination}.
    @ivar imported: the services of cluster peers that have a virtual address.
    @ivar decisions: what intentions allow.
    """

    def __init__(
        self,
        services: Table[Pair, NodeService],
        virtual_ips: Table[Pair, ServiceVirtualIP],
        config_entries: Table[Pair, ConfigEntry],
        note: Callable[[Key], object],
    ) -> None:
        """@param note: records a touched watch key."""
        self.services = NameList(SERVICES, _service_name, note)
        self.destinations = NameList(DESTINATIONS, _service_name, note)
        self.imported = NameList(IMPORTED, _peered_name, note)
        self.decisions = Decisions(note)
        config_entries.follow(self.decisions)
        services.follow(_Counter(self.services, _of_instance))
        virtual_ips.follow(_Counter(self.services, _of_own_address))
        virtual_ips.follow(_Counter(self.imported, _of_imported_address))
        config_entries.follow(_Counter(self.destinations, _of_destination))


def _service_name(peer: str, name: str) -> ServiceName:
    return ServiceName(name=name)


def _peered_name(peer: str, name: str) -> PeeredServiceName:
    return PeeredServiceName(peer=peer, service_name=ServiceName(name=name))


def _of_instance(service: NodeService) -> Pair | None:
    return None if service.kind else ("", service.service)


def _of_own_address(row: ServiceVirtualIP) -> Pair | None:
    return None if row.service.peer else ("", row.service.service_name.name)


def _of_imported_address(row: ServiceVirtualIP) -> Pair | None:
    return (row.service.peer, row.service.service_name.name) if row.service.peer else None


def _of_destination(entry: ConfigEntry) -> Pair | None:
    return ("", entry.name) if isinstance(entry, ServiceConfigEntry) and entry.destination is not None else None
