"""The failover policy C{order-by-locality}: finds the regions of the targets of a discovery chain, and sorts them."""

from __future__ import annotations

from txconsul.features.envoy.proxies.gateway_queries import mesh_gateways
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import service_instances
from txconsul.features.envoy.resources.builders.locality import first_locality, locality_of, order_by_region
from txconsul.records.config_entry.locality import ORDER_BY_LOCALITY
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryTarget


def failover_orders(queries: Queries, chain: CompiledDiscoveryChain) -> dict[str, tuple[str, ...]]:
    """Return the IDs of the failover targets in their order of use, for each target with C{order-by-locality}."""
    orders = {}
    for node in (chain.nodes or {}).values():
        resolver = node.resolver
        failover = resolver and resolver.failover
        if resolver and failover and failover.policy and failover.policy.mode == ORDER_BY_LOCALITY:
            regions = {id: _regions(queries, (chain.targets or {})[id]) for id in failover.targets or ()}
            orders[resolver.target] = order_by_region(regions, queries.locality.region, failover.policy.regions or ())
    return orders


def _regions(queries: Queries, target: DiscoveryTarget) -> set[str]:
    """Return a target's regions: those of a peer's servers, or of the instances, or else of their mesh gateways."""
    if target.peer:
        return {first_locality(target.locality).region}
    nodes = service_instances(queries, target.service, target.subset, target.datacenter).nodes
    if not nodes and target.mesh_gateway.mode in ("local", "remote"):
        nodes = mesh_gateways(queries, target.datacenter) or ()
    return {locality_of(instance).region for instance in nodes}
