"""The services that are exported to peers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.records.config_entry.base import as_kind
from txconsul.records.config_entry.exported_services import ExportedServicesConfigEntry
from txconsul.state.db.watches import Key, config_entries, table

if TYPE_CHECKING:
    from txconsul.state.store import Store

_KIND = "exported-services"

#: The watch keys of the responses.
EXPORTED: tuple[Key, ...] = (config_entries(_KIND), table("services"))


def peers_by_service(store: Store) -> dict[str, set[str]]:
    """The names of the peers that may use each service. An entry for all services is expanded."""
    entry = as_kind(store.config_entries.get(_KIND, "default"), ExportedServicesConfigEntry)
    peers: dict[str, set[str]] = {}
    for service in (entry and entry.services) or ():
        names = store.catalog.typical_names() if service.name == "*" else [service.name]
        for name in names:
            if name != SERVERS_SERVICE:
                peers.setdefault(name, set()).update([consumer.peer_name for consumer in service.consumers or ()])
    return peers


def services_of_peer(store: Store, peer: str) -> list[str]:
    """The names of the services that are exported to a peer."""
    return sorted([name for name, peers in peers_by_service(store).items() if peer in peers])
