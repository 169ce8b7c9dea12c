"""The data of an ingress gateway: its entry, and the services behind each port."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from txconsul.basics.steps import Steps
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import (
    config_entry,
    gateway_services,
    host_certificate,
    leaf_certificate,
    without_reserved_hosts,
)
from txconsul.features.envoy.proxies.upstreams import resolve_upstream
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.ingress_gateway import IngressGateway, IngressPort
from txconsul.features.envoy.resources.kinds.ingress_tls import INGRESS_LEAF, leaf_names, listener_tls
from txconsul.records.catalog.services import Upstream
from txconsul.records.config_entry.ingress_gateway import (
    ANY_SERVICE,
    IngressGatewayConfigEntry,
    IngressListener,
    IngressService,
    IngressServiceConfig,
)


def collect(queries: Queries, proxy: Proxy) -> Steps[IngressGateway | None]:
    """Collect the data for an ingress gateway's configuration; None without the gateway's certificate."""
    name = proxy.service.service
    leaf = leaf_certificate(queries, name, required=True)
    entry = config_entry(queries, IngressGatewayConfigEntry, name, is_list=True) or IngressGatewayConfigEntry()
    ports = []
    for listener in entry.listeners or ():
        ports.append((yield from _port(queries, proxy, entry, listener)))
    dns_names = leaf_names(entry, queries.datacenter, (queries.sources.domain, queries.sources.alt_domain))
    proxy, dns_names = without_reserved_hosts(queries, proxy, dns_names)
    ingress_leaf = host_certificate(queries, name, dns_names, INGRESS_LEAF, leaf)
    return None if leaf is None else IngressGateway(proxy=proxy, leaf=leaf, ports=ports, ingress_leaf=ingress_leaf)


def _port(
    queries: Queries, proxy: Proxy, entry: IngressGatewayConfigEntry, listener: IngressListener
) -> Steps[IngressPort]:
    services = listener.services or ()
    if any(service.name == ANY_SERVICE for service in services):
        links = gateway_services(queries, proxy.service.service)
        all_names = [link.service.name for link in links if link.port == listener.port]
        named = {service.name: service for service in services}
        services = tuple([named.get(name) or replace(named[ANY_SERVICE], name=name) for name in all_names])
    upstreams = []
    for service in services:
        yield
        limits = _limits(service, entry.defaults or IngressServiceConfig())
        upstream = Upstream(destination_name=service.name, local_bind_port=listener.port, config=limits)
        if resolved := resolve_upstream(queries, upstream, proxy.roots.trust_domain):
            upstreams.append((service, resolved))
    return IngressPort(listener=listener, services=upstreams, tls=listener_tls(entry.tls, listener))


def _limits(service: IngressService, defaults: IngressServiceConfig) -> dict[str, object]:
    """Convert the limits to the format of an upstream's configuration."""
    names = ("max_connections", "max_pending_requests", "max_concurrent_requests")
    limits = {name: getattr(service, name) or getattr(defaults, name) or None for name in names}
    health_check = service.passive_health_check or defaults.passive_health_check
    return {"limits": limits, "passive_health_check": None if health_check is None else asdict(health_check)}
