"""The data of a terminating gateway: the certificate, intentions and instances of each service behind it."""

from __future__ import annotations

from txconsul.basics.steps import Steps
from txconsul.features.envoy.proxies.peer_queries import peers_of_service
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import (
    config_entry,
    gateway_services,
    intentions_for,
    jwt_providers,
    leaf_certificate,
    may_serve,
    service_subsets,
)
from txconsul.features.envoy.proxies.upstreams import compiled_chain
from txconsul.features.envoy.resources.builders.secrets import linked_leaf_name
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.terminating_gateway import RepresentedService, TerminatingGateway
from txconsul.records.catalog.services import Upstream
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.gateway_service import GatewayService


def collect(queries: Queries, proxy: Proxy) -> Steps[TerminatingGateway]:
    """Collect the data for a terminating gateway's configuration."""
    linked_services, refused_names = {}, []
    for link in gateway_services(queries, proxy.service.service):
        yield
        name = link.service.name
        # The agent keeps a certificate until it expires, also if the token has lost its permission.
        if not queries.authorizer.may("write", "service", name):
            refused_names.append(name)
            continue
        service = queries.cached(_linked_service, name, link)
        if service is not None and may_serve(queries, name, service.jwt_providers):
            linked_services[name] = service
    return TerminatingGateway(proxy=proxy, linked=linked_services, refused=refused_names)


def _linked_service(queries: Queries, link: GatewayService) -> RepresentedService | None:
    """Return the data of one service behind the gateway; None while the data that protects it is missing."""
    name = link.service.name
    queries.keep_certificate(name)
    leaf, intentions = leaf_certificate(queries, name, secret=linked_leaf_name(name)), intentions_for(queries, name)
    chain = compiled_chain(queries, Upstream(destination_name=name))
    resolver = config_entry(queries, ServiceResolverConfigEntry, name)
    peers = peers_of_service(queries, name)
    if leaf is None or intentions is None or chain is None or resolver is None:
        return None
    service = service_subsets(queries, name, resolver, connect=False)
    defaults = config_entry(queries, ServiceConfigEntry, name) or ServiceConfigEntry()
    return RepresentedService(
        link=link,
        leaf=leaf,
        intentions=intentions,
        jwt_providers=jwt_providers(queries, intentions),
        protocol=_inherited_protocol(queries, defaults) or chain.protocol,
        service=service,
        peers=peers,
        destination=defaults.destination if link.service_kind == "destination" else None,
        has_rate_limits=defaults.rate_limits is not None,
        max_request_headers_kb=defaults.max_request_headers_kb,
        extensions=[extension.name for extension in chain.envoy_extensions or ()],
    )


def _inherited_protocol(queries: Queries, defaults: ServiceConfigEntry) -> str:
    """
    Return the protocol of C{proxy-defaults} if a service's own entry has none, as its sidecar would. The discovery
    chain then says TCP, but callers use that protocol, except for a destination.
    """
    is_inherited = defaults.name and not defaults.protocol and defaults.destination is None
    common = config_entry(queries, ProxyConfigEntry, "global") if is_inherited else None
    return "" if common is None else common.protocol.lower()
