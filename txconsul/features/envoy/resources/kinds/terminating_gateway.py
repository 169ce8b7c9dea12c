"""
The configuration of a terminating gateway: services of the mesh connect through it to services outside. It presents the
certificates of those services, and enforces their intentions.

Source: Consul's documentation of C{terminating-gateway} entries; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.connect.proxies.envoy_protobuf import Message, prebuilt, typed
from txconsul.connect.proxies.proxy_config import GatewaySettings, HostPort
from txconsul.connect.proxies.unsupported_listeners import INBOUND
from txconsul.connect.sni import exported_name, internal_server_name
from txconsul.features.envoy.resources.builders.addresses import address
from txconsul.features.envoy.resources.builders.clusters import Cluster, add_cluster
from txconsul.features.envoy.resources.builders.filters import tcp_proxy
from txconsul.features.envoy.resources.builders.inbound import (
    Inbound,
    add_inbound_roots,
    inbound_filter_chain,
    trusted_peers,
)
from txconsul.features.envoy.resources.builders.jwt_providers import JWTProviders
from txconsul.features.envoy.resources.builders.listeners import TLS_INSPECTOR, add_listener, usable_server_names
from txconsul.features.envoy.resources.builders.routes import (
    ANY_PATH,
    NO_TIMEOUT,
    add_route_configuration,
    any_host,
    balancer_problems,
    hash_policy_fields,
)
from txconsul.features.envoy.resources.builders.secrets import add_leaf, add_roots, linked_leaf_name
from txconsul.features.envoy.resources.call_log import CallLog
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.kinds.bind_addresses import gateway_addresses
from txconsul.features.envoy.resources.kinds.destinations import external_clusters
from txconsul.features.envoy.resources.kinds.gateway_clusters import ServiceSubsets, add_gateway_cluster
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import DestinationConfig
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.intentions import Intention
from txconsul.records.peering import PeerTrust


class RepresentedService(Record, frozen=True):
    """
    A service outside the mesh that a terminating gateway represents.

    @ivar link: its settings in the gateway's entry.
    @ivar leaf: the service's certificate, which the gateway presents.
    @ivar peers: those that can reach the service.
    @ivar destination: its addresses, if its config entry has them in the place of instances.
    @ivar extensions: the names of its Envoy extensions, which the gateway does not apply.
    """

    link: GatewayService
    leaf: IssuedCert
    intentions: Sequence[Intention]
    protocol: str
    service: ServiceSubsets
    peers: Sequence[PeerTrust] = ()
    extensions: Sequence[str] = ()
    destination: DestinationConfig | None = None
    has_rate_limits: bool = False
    jwt_providers: JWTProviders = {}
    max_request_headers_kb: int = 0


class TerminatingGateway(ConfigSnapshot, frozen=True):
    """
    The state of a terminating gateway.

    @ivar linked: the services that it serves, by name.
    @ivar refused: the services that it does not serve, since its token has no permission.
    """

    linked: Mapping[str, RepresentedService]
    refused: Sequence[str] = ()

    def build(self, out: Output) -> Steps[None]:
        add_roots(out, self.proxy.roots)
        settings, log = self.proxy.settings.gateway, self.proxy.call_log
        by_name: dict[str, Message] = {}
        for linked in self.linked.values():
            yield
            by_name |= (
                yield from out.part_in_steps(
                    _add_service, f"service {linked.service.name}", linked, self.proxy.roots, settings, log
                )
            ) or {}
        usable = usable_server_names(by_name)
        for name in sorted(by_name.keys() - usable):
            out.closed(name, "Envoy would reject this server name")
        for name, host_port in gateway_addresses(out, self.proxy).items():
            out.part(_add_listener, f"listener {name}", name, host_port, [by_name[name] for name in usable], log)
        for name in self.refused:
            out.missing(f"service {name}, for which the token needs service:write")

    def inbound(self, out: Output, service: str) -> Inbound | None:
        return _inbound(out, self.linked[service], self.proxy.roots) if service in self.linked else None


def _add_listener(out: Output, name: str, host_port: HostPort, chains: list[Message], log: CallLog | None) -> None:
    """The server name (SNI) selects the service; connections without a known one are closed."""
    chains = [*chains, {"filters": [tcp_proxy(out, f"terminating_gateway.{name}")]}]
    add_listener(
        out, name, address(*host_port), chains, INBOUND, listener_filters=[TLS_INSPECTOR], authorizes=True, call_log=log
    )


def _inbound(out: Output, linked: RepresentedService, roots: IndexedCARoots) -> Inbound:
    peers = trusted_peers(roots.trust_domain, linked.peers)
    return Inbound(
        service=linked.service.name,
        protocol=linked.protocol,
        intentions=linked.intentions,
        jwt_providers=linked.jwt_providers,
        max_request_headers_kb=linked.max_request_headers_kb,
        leaf=linked_leaf_name(linked.service.name),
        roots=add_inbound_roots(out, roots, peers, linked.protocol, linked.intentions),
        peers={peer.name: peer.trust_domain for peer in peers},
    )


def _add_service(
    out: Output, linked: RepresentedService, roots: IndexedCARoots, settings: GatewaySettings, log: CallLog | None
) -> Steps[dict[str, Message]]:
    """Add the resources for a service and its subsets, and return their filter chains by server name."""
    service, resolver = linked.service, linked.service.resolver
    if linked.has_rate_limits:
        out.missing(f"the RateLimits of {service.name} have no effect at a terminating gateway")
    inbound = replace(_inbound(out, linked, roots), call_log=log)
    add_leaf(out, linked.leaf, inbound.leaf)
    for extension in linked.extensions:
        out.missing(f"service {service.name}: extension {extension} is not supported at a terminating gateway")
    if linked.destination is not None:
        return (yield from _add_destination(out, linked, linked.destination, inbound, settings))
    chains = {}
    for subset, instances in service.subsets:
        name = internal_server_name(out.options.trust_domain, out.options.datacenter, service.name, subset)
        cluster = Cluster(
            name=name,
            protocol=linked.protocol,
            connect_timeout=resolver.connect_timeout,
            tls=_tls_to_service(linked.link),
            load_balancer=resolver.load_balancer,
        )
        yield from add_gateway_cluster(out, settings, cluster, instances, is_remote=True)
        if chain := out.part(_filter_chain, f"filter chain {name}", name, inbound, linked.link, resolver):
            chains[name] = chain
        yield
    return chains


def _add_destination(
    out: Output, linked: RepresentedService, destination: DestinationConfig, inbound: Inbound, settings: GatewaySettings
) -> Steps[dict[str, Message]]:
    """Add the clusters of a destination's addresses, and return their filter chains. The Host header is kept."""
    link, resolver, chains = replace(linked.link, auto_host_rewrite=False), linked.service.resolver, {}
    for name, discovery in external_clusters(out, linked.service.name, destination, settings.admin).items():
        cluster = Cluster(
            name=name,
            protocol=linked.protocol,
            connect_timeout=resolver.connect_timeout or settings.connect_timeout,
            tls=_tls_to_service(link),
            outlier_detection={},
            keepalive=settings.keepalive,
        )
        add_cluster(out, cluster, discovery)
        if chain := out.part(_filter_chain, f"filter chain {name}", name, inbound, link, resolver):
            chains[name] = chain
        yield
    return chains


def _filter_chain(
    out: Output, name: str, inbound: Inbound, link: GatewayService, resolver: ServiceResolverConfigEntry
) -> Message:
    """The filter chain for a server name, which is also the name of its cluster and of its routes."""
    if inbound.protocol in HTTP_LIKE:
        for problem in balancer_problems(resolver.load_balancer):
            out.problem(f"service {link.service.name}: {problem}")
        action = {
            "cluster": name,
            "auto_host_rewrite": link.auto_host_rewrite or None,
            "timeout": NO_TIMEOUT,
            **hash_policy_fields(resolver.load_balancer),
        }
        add_route_configuration(out, name, [any_host(name, [{"match": ANY_PATH, "route": action}])])
    stat_prefix = f"upstream.{link.service.name}.default.default.{out.options.datacenter}"
    chain = inbound_filter_chain(out, inbound, stat_prefix, name, name)
    trust, service, names = out.options.trust_domain, link.service.name, [name]
    if name == internal_server_name(trust, out.options.datacenter, service):  # mesh gateways pass a peer's TLS through
        names += usable_server_names([exported_name(trust, peer, service) for peer in inbound.peers])
    return prebuilt("FilterChain", {**chain, "filter_chain_match": {"server_names": names}})


def _tls_to_service(link: GatewayService) -> Message | None:
    """TLS to the service itself, if the gateway's entry has a CA file."""
    if not link.ca_file:
        return None
    trust: Message = {"trusted_ca": {"filename": link.ca_file}}
    if link.sni:
        kinds = ("URI", "DNS", "EMAIL", "IP_ADDRESS")
        trust["match_typed_subject_alt_names"] = [{"san_type": kind, "matcher": {"exact": link.sni}} for kind in kinds]
    certificates = [{"certificate_chain": {"filename": link.cert_file}, "private_key": {"filename": link.key_file}}]
    context = {"tls_certificates": certificates if link.cert_file else [], "validation_context": trust}
    return {"name": "tls", "typed_config": typed("UpstreamTlsContext", common_tls_context=context, sni=link.sni)}
