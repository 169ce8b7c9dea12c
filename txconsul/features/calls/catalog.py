"""What the record of calls needs to know of the catalog: destinations, their instances, and the callers' names."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

from txconsul.basics.steps import Steps
from txconsul.connect.ca.spiffe import DEFAULT, BadSpiffeID, ServiceID, parse_spiffe_id, trust_domain
from txconsul.features.calls.destination import CallerKey
from txconsul.records.catalog.proxy_config import settings
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.mesh.call_constants import NOT_SET, SETTING, URI_CHARACTERS_MAX
from txconsul.records.mesh.intentions import ANY
from txconsul.state.schema.names import mesh_name
from txconsul.state.store import Store

_GATEWAY = "terminating-gateway"
#: The values of the setting that do not switch it on.
_OFF = ("none", "", "false", "f", "0")


def mesh_names(store: Store) -> Steps[set[str]]:
    """Return the names, in lower case, of the services that have instances in the mesh."""
    tables = store.tables
    names = set(map(str, tables.services_by_mesh_name.names()))
    for gateway in {tables.services.rows[key].service for key in tables.services_by_kind.keys(_GATEWAY)}:
        yield
        names.update(row.service.name.lower() for row in store.catalog.gateway_services(gateway)[1])
    return names - {ANY}


def serves(store: Store, service: NodeService, name: str) -> bool:
    """Return whether an instance is one of a destination, whose name is in lower case."""
    if service.kind == _GATEWAY:
        return service.service.lower() in store.tables.gateways.names(_GATEWAY, name)
    return bool(name) and (mesh_name(service) or "").lower() == name


def setting_problem(store: Store, service: NodeService) -> str:
    """Return why an instance is not set to report, if it is an Envoy; empty if it is set, or is no proxy."""
    if not service.kind:
        return ""
    defaults = store.config_entries.get(ProxyConfigEntry.KIND, "global")
    central = _setting(defaults.config) if isinstance(defaults, ProxyConfigEntry) else None
    own = _setting(service.proxy.config)
    if own is False and central:
        return f"its registration sets {SETTING} = false"
    return "" if own or central else NOT_SET


def _setting(config: Mapping[str, object] | None) -> bool | None:
    value = settings(config).get(SETTING)
    return None if value is None else str(value).lower() not in _OFF


def peers_by_domain(store: Store) -> dict[str, list[str]]:
    """Return the names of the peers by their trust domains. As in Envoy, none can claim that of this cluster."""
    peers: dict[str, list[str]] = {}
    for bundle in store.tables.trust_bundles.rows.values():
        peers.setdefault(bundle.trust_domain, []).append(bundle.peer_name)
    for configuration in store.tables.ca_config.rows.values():
        peers.pop(trust_domain(configuration.cluster_id), None)
    return peers


def callers_of(uri: str, is_allowed: bool, peers: Mapping[str, list[str]]) -> list[CallerKey]:
    """Return the rows for a SPIFFE ID. It has several if several peerings lead to its cluster."""
    domain, source, datacenter = _parse(uri[:URI_CHARACTERS_MAX])
    return [CallerKey(source, peer, datacenter, is_allowed) for peer in peers.get(domain, [""]) if source]


def is_service(source: str) -> bool:
    """Return whether a row's source is the name of a service, so that intentions can match it."""
    return not source.startswith("spiffe://")


@lru_cache(maxsize=4096)
def _parse(uri: str) -> tuple[str, str, str]:
    """Return the trust domain, the source and its datacenter; no source for a text that is no ID of the mesh."""
    try:
        id = parse_spiffe_id(uri)
    except BadSpiffeID:
        return "", "", ""
    is_named = isinstance(id, ServiceID) and id.namespace == DEFAULT == id.partition.lower()
    if isinstance(id, ServiceID) and is_named and (id.service + id.datacenter).isprintable():
        return id.host, id.service, id.datacenter
    return id.host, ascii(uri)[1:-1], ""
