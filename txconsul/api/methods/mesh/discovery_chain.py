"""
DiscoveryChain: the compiled discovery chain of a service.

Source: Consul's documentation of the discovery chain's HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.basics.caching.entry import CachedType
from txconsul.connect.ca.spiffe import trust_domain
from txconsul.connect.chain_config_entries import entries_of_chain
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import read
from txconsul.errors import InvalidRequest, NotYetWritten
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryChainRequest, DiscoveryTarget
from txconsul.state.db.watches import Key, config_entry, table, virtual_ip

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The protocol and the gateway mode of a request. They are hashed, which is slow.
OVERRIDE_CHARACTERS_MAX = 256


def _chain_index(store: Store, request: DiscoveryChainRequest) -> int:
    authority = store.tables.ca_config.rows.get("")  # it has the trust domain
    index = store.tables.index("config-entries", "service-virtual-ips", "peering")
    return max(index, 1 if authority is None else authority.modify_index)


def _entry_keys(store: Store, request: DiscoveryChainRequest) -> list[Key]:
    entries = entries_of_chain(request.name, store.config_entries.get)
    keys = [config_entry(kind, name) for kind, name in entries]
    may_name_peers = any(isinstance(entry, ServiceResolverConfigEntry) for entry in entries.values())
    return [*keys, table("peering")] if may_name_peers else keys


def chain_of(store: Store, request: DiscoveryChainRequest) -> CompiledDiscoveryChain:
    """
    Compile the discovery chain of a service, with its virtual IPs.

    @raise InvalidRequest: old config entries, from before they were checked, lead to no target.
    """
    from txconsul.connect.chain_targets import ChainParameters  # loaded by servers at their start
    from txconsul.connect.compiled_chain import compile_chain  # loaded by servers at their start

    if max(len(request.override_protocol), len(request.override_mesh_gateway.mode)) > OVERRIDE_CHARACTERS_MAX:
        raise InvalidRequest(f"An override has more than {OVERRIDE_CHARACTERS_MAX} characters")
    authority = store.tables.ca_config.rows.get("")
    if authority is None:
        raise NotYetWritten("no cluster ca config setup")
    parameters = ChainParameters(
        datacenter=request.evaluate_in_datacenter or request.datacenter,
        trust_domain=trust_domain(authority.cluster_id),
        protocol=request.override_protocol,
        connect_timeout=max(request.override_connect_timeout, 0),
        mesh_gateway=request.override_mesh_gateway.mode,
    )
    try:
        chain = compile_chain(request.name, store.config_entries.get, parameters)
    except InvalidRequest as error:
        raise InvalidRequest(f"failed to compile discovery chain: {error}") from None
    chain = replace(chain, targets={id: _with_locality(store, target) for id, target in (chain.targets or {}).items()})
    manual = store.virtual_ips.manual(request.name)
    if manual is None:
        return chain
    return replace(chain, auto_virtual_ips=(store.virtual_ips.of_service(request.name),), manual_virtual_ips=manual)


def _with_locality(store: Store, target: DiscoveryTarget) -> DiscoveryTarget:
    """The service of a peer has the locality of the peer's servers."""
    peering = store.peerings.by_name(target.peer) if target.peer else None
    return replace(target, locality=peering.remote.locality) if peering and peering.remote else target


@read(
    "DiscoveryChain.Get",
    DiscoveryChainRequest,
    lambda request: (virtual_ip(request.name), table("connect-ca-config")),
    watch_state=_entry_keys,
    view_index=_chain_index,
    cached_as=CachedType("compiled-discovery-chain"),
)
def get(
    store: Store, request: DiscoveryChainRequest, authorizer: Authorizer
) -> tuple[int, list[CompiledDiscoveryChain]]:
    """The compiled discovery chain of a service, in a list, so that it can be cached."""
    authorizer.require("read", "service", request.name)
    if not request.name:
        raise InvalidRequest("Must provide service name")
    return _chain_index(store, request), [chain_of(store, request)]
