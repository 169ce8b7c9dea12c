"""The data of a built-in proxy. It reads this by HTTP from the agent cache, so these requests must equal its own."""

from __future__ import annotations

from txconsul.api.methods.catalog import reads
from txconsul.api.methods.mesh import ca, discovery_chain
from txconsul.basics.steps import Steps
from txconsul.features.envoy.proxies.prepared_queries import polled_result
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import config_entry, intentions_for, leaf_certificate
from txconsul.features.envoy.resources.builders.upstreams import PREPARED_QUERY
from txconsul.records.catalog.prepared_queries import PreparedQueryExecuteRequest
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverSubset
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.discovery_chain import DiscoveryChainRequest, DiscoveryTarget
from txconsul.records.query import QueryOptions, QuerySource


def collect(queries: Queries, proxy: NodeService) -> Steps[None]:
    """Start or continue the queries whose cached results a built-in proxy reads."""
    service = proxy.proxy.destination_service_name or proxy.service  # a native service is its own proxy
    queries.read("the CA's roots", ca.roots, DCSpecificRequest(datacenter=queries.datacenter))
    leaf_certificate(queries, service)
    intentions_for(queries, service)
    config_entry(queries, MeshConfigEntry, "mesh")
    config_entry(queries, ProxyConfigEntry, "global")
    config_entry(queries, ServiceConfigEntry, service)
    agent = QuerySource(datacenter=queries.datacenter, node=queries.sources.local.node)
    for upstream in proxy.proxy.upstreams or ():
        yield
        name, datacenter = upstream.destination_name, upstream.datacenter or queries.datacenter
        if upstream.destination_type == PREPARED_QUERY:
            query = PreparedQueryExecuteRequest(
                agent=agent,
                datacenter=datacenter,
                query_id_or_name=name,
                source=QuerySource(datacenter=datacenter),
                connect=True,
            )
            polled_result(queries, query)
        elif not upstream.centrally_configured and not upstream.destination_peer:
            _instances(queries, name, datacenter, ServiceResolverSubset(only_passing=True))
            for target in _routed_targets(queries, name, upstream.datacenter):
                _instances(queries, target.service, target.datacenter, target.subset)


def _routed_targets(queries: Queries, name: str, datacenter: str) -> list[DiscoveryTarget]:
    """Return the targets in this cluster to which config entries lead. @param datacenter: empty for this one."""
    request = DiscoveryChainRequest(datacenter=queries.datacenter, name=name, evaluate_in_datacenter=datacenter)
    result = queries.read(f"the discovery chain of {name}", discovery_chain.get, request)
    if result is None or result[0].default:
        return []
    return [target for target in (result[0].targets or {}).values() if not target.peer]


def _instances(queries: Queries, name: str, datacenter: str, subset: ServiceResolverSubset) -> None:
    request = ServiceSpecificRequest(
        datacenter=datacenter,
        service_name=name,
        connect=True,
        must_be_passing=subset.only_passing,
        options=QueryOptions(filter=subset.filter),
    )
    queries.read(f"the healthy instances of {name} in {datacenter}", reads.health_service_nodes, request)
