"""
The discovery chains that peers reach through this cluster's mesh gateways.

Source: Consul's documentation of cluster peering and of the C{exported-services} entry.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.connect.chain_config_entries import CHAIN_KINDS, entries_of_chain
from txconsul.connect.chain_targets import ANYWHERE, ChainParameters
from txconsul.connect.discovery_chain import Chain
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.records.config_entry.base import as_kind
from txconsul.records.config_entry.exported_services import ExportedService, ExportedServicesConfigEntry
from txconsul.records.mesh.discovery_chain import DiscoveryTarget
from txconsul.state.db.watches import Key, config_entries, config_entry
from txconsul.state.mesh.exported_services import services_of_peer
from txconsul.state.schema.chain_summaries import has_chain_entries

if TYPE_CHECKING:
    from txconsul.state.store import Store

_ALL = "*"

#: The watch keys of the entries that say which chains are exported, and where they lead.
_CHAIN_ENTRIES: tuple[Key, ...] = tuple(map(config_entries, (ExportedServicesConfigEntry.KIND, *CHAIN_KINDS)))


def _exports(store: Store) -> tuple[ExportedService, ...]:
    entry = as_kind(store.config_entries.get(ExportedServicesConfigEntry.KIND, "default"), ExportedServicesConfigEntry)
    return () if entry is None else entry.services or ()


def _consumers(store: Store, name: str) -> set[str]:
    """The peers to which the entry exports this name, or all names."""
    exports = [service for service in _exports(store) if service.name in (name, _ALL)]
    return {consumer.peer_name for service in exports for consumer in service.consumers or ()}


def exported_to(store: Store, peer: str) -> list[str]:
    """The names that are exported to a peer. C{*} includes those that have only a router, splitter or resolver."""
    names = set(services_of_peer(store, peer))
    if exports_all := peer in _consumers(store, _ALL):
        names.update([entry.entry_name for kind in CHAIN_KINDS for entry in store.config_entries.list(kind)])
    # A peer stores one identity for all spellings of a name: that of the virtual address's owner, if it has instances.
    for name in [*names]:
        owner = store.virtual_ips.owner(name) or name
        if owner != name and (exports_all or owner in names) and _has_instance(store, owner):
            names.remove(name)
            names.add(owner)
    return sorted(names - {SERVERS_SERVICE, _ALL})


def _has_instance(store: Store, name: str) -> bool:
    """Return whether an instance has exactly this spelling of a name."""
    tables = store.tables
    return any(tables.services.rows[key].service == name for key in tables.services_by_name.keys(name.lower()))


def is_in_mesh(store: Store, name: str) -> bool:
    """Whether a service has a router, a splitter, a resolver, or instances in the mesh."""
    return store.tables.can_reach(name.lower()) or has_chain_entries(name, store.config_entries.get)


def exported_chain(store: Store, name: str, datacenter: str) -> Chain | None:
    """The chain of an exported service; None if it is invalid or leads to the servers."""
    try:
        chain = Chain(name, store.config_entries.get, ChainParameters(datacenter=datacenter))
    except InvalidRequest:
        return None
    return None if any(target.service == SERVERS_SERVICE for target in chain.targets.values()) else chain


def local_targets(chain: Chain, datacenter: str) -> list[DiscoveryTarget]:
    """The targets that mesh gateways use for peers. They do not forward to other datacenters or peers."""
    return [target for _, target in sorted(chain.targets.items()) if target.datacenter == datacenter]


def peers_reaching(store: Store, service: str) -> set[str]:
    """The peers that can reach a service: it is exported to them, or it is a target of a chain that is."""
    peers, datacenter = _consumers(store, service), ANYWHERE.datacenter
    for source in services_routing_to(store, service):
        consumers = _consumers(store, source)
        chain = None if consumers <= peers else exported_chain(store, source, datacenter)
        if chain is not None and any(target.service == service for target in local_targets(chain, datacenter)):
            peers |= consumers
    return peers


def reaching_keys(store: Store, service: str) -> list[Key]:
    """The watch keys of L{peers_reaching}. Whether a chain is valid also depends on the protocols of its services."""
    chains = [entries_of_chain(source, store.config_entries.get) for source in services_routing_to(store, service)]
    return [*_CHAIN_ENTRIES, *[config_entry(kind, name) for entries in chains for kind, name in entries]]


def services_routing_to(store: Store, service: str) -> list[str]:
    """The other services whose entries name this one, directly or not."""
    tables, names, seen = store.tables, [service], {service}
    for name in names:
        keys = [key for key in tables.config_entries_by_service.keys(name) if key[0] in CHAIN_KINDS]
        new = {tables.config_entries.rows[key].entry_name for key in keys} - seen
        seen |= new
        names += sorted(new)
    return names[1:]
