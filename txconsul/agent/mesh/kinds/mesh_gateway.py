"""The data of a mesh gateway: all services of its datacenter, the gateways of the others, and the peers."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from txconsul.agent.mesh.gateway_queries import remote_mesh_gateways
from txconsul.agent.mesh.kinds.mesh_gateway_peering import collect_peering
from txconsul.agent.mesh.queries import Queries
from txconsul.agent.mesh.service_queries import config_entry, service_instances, service_subsets
from txconsul.endpoints.catalog import reads
from txconsul.endpoints.mesh import config_entries
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.config_entry.requests import ConfigEntryQuery
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry, ServiceResolverSubset
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.steps import Steps
from txconsul.xds.config_snapshot import Proxy
from txconsul.xds.kinds.gateway_clusters import ServiceSubsets
from txconsul.xds.kinds.mesh_gateway import MeshGateway
from txconsul.xds.kinds.wan_federation import ExposedServers, exposes_servers
from txconsul.xds.proxy_config import upstream_settings

_NO_RESOLVER = ServiceResolverConfigEntry()


def collect(queries: Queries, proxy: Proxy) -> Steps[MeshGateway]:
    """Return the snapshot."""
    names = queries.read(
        "the list of services", reads.services, DCSpecificRequest(datacenter=queries.datacenter), is_list=True
    )
    request = ConfigEntryQuery(datacenter=queries.datacenter, kind=ServiceResolverConfigEntry.KIND)
    entries = queries.read("the list of resolvers", config_entries.list_, request, is_list=True)
    resolvers = {entry.name: entry for entry in entries or () if isinstance(entry, ServiceResolverConfigEntry)}
    services = []
    for name in sorted(names or ()):
        yield
        service = queries.cached(_service, name, name, resolvers.get(name, _NO_RESOLVER))
        if service.subsets:
            services.append(service)
    limits = _limits(queries, proxy.service.service)
    return MeshGateway(
        proxy=proxy,
        services=services,
        gateways=remote_mesh_gateways(queries),
        peering=(yield from collect_peering(queries, proxy, limits)),
        limits=limits,
        exposed=_servers(queries) if exposes_servers(proxy.service) else None,
    )


def _servers(queries: Queries) -> ExposedServers:
    servers = service_instances(queries, "consul", ServiceResolverSubset(), queries.datacenter, connect=False)
    return ExposedServers(domain=queries.sources.domain, servers=servers.nodes)


def _service(queries: Queries, name: str, resolver: ServiceResolverConfigEntry) -> ServiceSubsets:
    """Return a service with those of its subsets that have instances in the mesh."""
    service = service_subsets(queries, name, resolver, connect=True)
    return replace(service, subsets=[(subset, instances) for subset, instances in service.subsets if instances.nodes])


def _limits(queries: Queries, gateway: str) -> dict[str, int]:
    """Return the limits that the gateway's C{service-defaults} have for all upstreams."""
    entry = config_entry(queries, ServiceConfigEntry, gateway)
    defaults = entry.upstream_config.defaults if entry and entry.upstream_config else None
    return upstream_settings({"limits": asdict(defaults.limits)}).limits if defaults and defaults.limits else {}
