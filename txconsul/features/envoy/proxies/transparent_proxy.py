"""The queries of a transparent proxy: the services and destinations that intentions let it reach, and imported ones."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.api.methods.mesh import gateways, implicit_upstreams
from txconsul.basics.steps import Steps
from txconsul.connect.proxies.proxy_config import upstream_settings
from txconsul.features.envoy.proxies.peer_queries import imported_instances
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import config_entry, service_instances
from txconsul.features.envoy.proxies.upstreams import resolve_upstream
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.destinations import ExternalDestination
from txconsul.features.envoy.resources.kinds.original_destination import TRANSPARENT
from txconsul.features.envoy.resources.kinds.transparent_proxy import Outbound
from txconsul.features.envoy.resources.kinds.upstream_addresses import ImplicitUpstream
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import MeshGatewayConfig, Upstream
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry, ServiceResolverSubset
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest, PartitionSpecificRequest
from txconsul.records.mesh.intentions import ANY


def collect_outbound(queries: Queries, proxy: Proxy) -> Steps[Outbound | None]:
    """Return what the proxy's application may reach; None unless the proxy is transparent."""
    config, datacenter = proxy.service.proxy, queries.datacenter
    if config.mode != TRANSPARENT:
        return None
    source = config.destination_service_name
    request = IntentionUpstreamsRequest(datacenter=datacenter, service_name=source)
    services = queries.read(f"the upstreams of {source}", implicit_upstreams.intention_upstreams, request, is_list=True)
    external_services = queries.read(
        f"the destinations of {source}", implicit_upstreams.intention_destinations, request, is_list=True
    )
    imports_request = PartitionSpecificRequest(datacenter=datacenter)
    imported = queries.read("the imported services", implicit_upstreams.peered_upstreams, imports_request, is_list=True)

    configured = _configured_upstreams(config.upstreams or (), datacenter)
    defaults = configured.get(("", ANY))
    # Sorted, because Consul's servers use any order, and a change of the order would rebuild the listener.
    names = sorted(
        [("", service.name) for service in services or ()]
        + [(service.peer, service.service_name.name) for service in imported or ()]
    )
    upstreams, destinations = [], []
    for key in names:
        yield
        if key[1] == ANY:  # servers of Consul may list it
            continue
        settings = configured.get(key, defaults)
        if settings is not None and not settings.centrally_configured:  # as in Consul, it has only its own listener
            continue
        if upstream := queries.cached(_upstream, key, *key, settings, proxy.roots.trust_domain, config.mesh_gateway):
            upstreams.append(upstream)
    for name in sorted([destination.name for destination in external_services or ()]):
        yield
        if destination := queries.cached(_destination, name, name, configured.get(("", name), defaults)):
            destinations.append(destination)
    port = config.transparent_proxy.outbound_listener_port
    return Outbound(port=port, upstreams=upstreams, destinations=destinations)


def _configured_upstreams(upstreams: Sequence[Upstream], datacenter: str) -> dict[tuple[str, str], Upstream]:
    """The upstreams in the registration and in config entries, including the wildcard, by peer and name."""
    return {
        (upstream.destination_peer, upstream.destination_name): upstream
        for upstream in upstreams
        if upstream.destination_type in ("", "service") and upstream.datacenter in ("", datacenter)
    }


def _upstream(
    queries: Queries, peer: str, name: str, configured: Upstream | None, trust_domain: str, gateway: MeshGatewayConfig
) -> ImplicitUpstream | None:
    upstream = replace(configured or Upstream(), destination_peer=peer, destination_name=name)
    resolved = resolve_upstream(queries, upstream, trust_domain, gateway)
    if resolved is None:
        return None
    if peer:
        nodes = imported_instances(queries, name, peer)
    else:
        nodes = service_instances(queries, name, ServiceResolverSubset(), queries.datacenter).nodes
    return ImplicitUpstream(resolved=resolved, instances=nodes)


def _destination(queries: Queries, name: str, configured: Upstream | None) -> ExternalDestination | None:
    defaults = config_entry(queries, ServiceConfigEntry, name)
    gateways_request = ServiceSpecificRequest(
        datacenter=queries.datacenter, service_name=name, service_kind="terminating-gateway"
    )
    gateway_nodes = queries.read(f"the gateways of {name}", gateways.service_gateways, gateways_request)
    if defaults is None or defaults.destination is None:
        return None
    resolver = config_entry(queries, ServiceResolverConfigEntry, name) if defaults.protocol in HTTP_LIKE else None
    return ExternalDestination(
        name=name,
        config=defaults.destination,
        protocol=defaults.protocol or "tcp",
        settings=upstream_settings(None if configured is None else configured.config),
        gateways=Instances(nodes=gateway_nodes or ()),
        request_timeout=0 if resolver is None else resolver.request_timeout,
    )
