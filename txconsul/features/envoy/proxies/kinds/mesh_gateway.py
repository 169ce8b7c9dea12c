"""The data of a mesh gateway: all services of its datacenter, the gateways of the others, and the peers."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import asdict, replace

from txconsul.api.methods.catalog import reads
from txconsul.api.methods.mesh import config_entries
from txconsul.basics.steps import Steps
from txconsul.configuration.definitions.sidecar import SUFFIX
from txconsul.connect.gateway_instances import exposes_servers
from txconsul.connect.proxies.proxy_config import upstream_settings
from txconsul.features.envoy.proxies.gateway_queries import remote_mesh_gateways
from txconsul.features.envoy.proxies.kinds.mesh_gateway_peering import collect_peering
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import config_entry, service_instances, service_subsets
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.gateway_clusters import ServiceSubsets
from txconsul.features.envoy.resources.kinds.mesh_gateway import MeshGateway
from txconsul.features.envoy.resources.kinds.wan_federation import ExposedServers
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.config_entry.requests import ConfigEntryQuery
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry, ServiceResolverSubset
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry

_NO_RESOLVER = ServiceResolverConfigEntry()


def collect(queries: Queries, proxy: Proxy) -> Steps[MeshGateway]:
    """Collect the data for a mesh gateway's configuration."""
    service_names = queries.read(
        "the list of services", reads.services, DCSpecificRequest(datacenter=queries.datacenter), is_list=True
    )
    request = ConfigEntryQuery(datacenter=queries.datacenter, kind=ServiceResolverConfigEntry.KIND)
    entries = queries.read("the list of resolvers", config_entries.list_, request, is_list=True)
    resolvers = {entry.name: entry for entry in entries or () if isinstance(entry, ServiceResolverConfigEntry)}
    services = yield from _services(queries, service_names or {}, resolvers)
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


def _services(
    queries: Queries, names: Collection[str], resolvers: Mapping[str, ServiceResolverConfigEntry]
) -> Steps[list[ServiceSubsets]]:
    """
    Return the services that have instances in the mesh.

    Half of the catalog's names are those of sidecars, and the list does not say which. The usual name of a service's
    sidecars gets no query if they have it, unless it has a resolver or sidecars of its own.
    """
    services, sidecars = [], set()
    for name in sorted(names):  # a service comes before its sidecars
        if name in sidecars and name not in resolvers and name + SUFFIX not in names:
            continue
        yield
        service, may_have_sidecars = queries.cached(_service, name, name, resolvers.get(name, _NO_RESOLVER))
        if may_have_sidecars:
            sidecars.add(name + SUFFIX)
        if service.subsets:
            services.append(service)
    return services


def _service(queries: Queries, name: str, resolver: ServiceResolverConfigEntry) -> tuple[ServiceSubsets, bool]:
    """
    Return a service with those of its subsets that have instances in the mesh, and whether it has sidecars with the
    usual name. That is assumed until the first response.
    """
    service = service_subsets(queries, name, resolver, connect=True)
    subsets = [(subset, instances) for subset, instances in service.subsets if instances.nodes]
    found = (node.service.service for _, instances in subsets for node in instances.nodes if node.service)
    return replace(service, subsets=subsets), queries.was_pending() or name + SUFFIX in found


def _limits(queries: Queries, gateway: str) -> dict[str, int]:
    """Return the limits that the gateway's C{service-defaults} have for all upstreams."""
    entry = config_entry(queries, ServiceConfigEntry, gateway)
    defaults = entry.upstream_config.defaults if entry and entry.upstream_config else None
    return upstream_settings({"limits": asdict(defaults.limits)}).limits if defaults and defaults.limits else {}
