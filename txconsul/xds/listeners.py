"""
The listeners of a proxy: for connections from the mesh, and for its own service.

Source: Consul's documentation of proxy registrations and configuration; Envoy's API reference.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from txconsul.language.host_port import PORT_MAX
from txconsul.records.catalog.services import ExposePath
from txconsul.records.config_entry.mesh import MeshHTTPConfig, RequestNormalizationMeshConfig
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.mesh.intentions import Intention
from txconsul.records.peering import PeerTrust
from txconsul.xds.bind_addresses import default_host, format_bind_address, public_address, upstream_address
from txconsul.xds.clusters import LOCAL, exposed_cluster_name, peer_cluster_name, target_cluster_name
from txconsul.xds.config_snapshot import HTTP_LIKE, ConfigSnapshot, PeeredService, UpstreamTarget, upstream_name
from txconsul.xds.endpoints import ADS, Address, address, duration_fields, is_ip
from txconsul.xds.envoy_protobuf import encode_message, pack_any
from txconsul.xds.omitted import Omitted, Resource, omit_on_error
from txconsul.xds.proxy_config import proxy_settings
from txconsul.xds.rbac import rbac_rules
from txconsul.xds.tls import common_tls, pem_bundle, validation_context
from txconsul.xds.unsupported_listeners import DEFAULTS_UNKNOWN, INBOUND, OUTBOUND, sidecar_closed_reason

#: The prefix of the name of a sidecar's listener for the mesh.
PUBLIC = "public_listener"
_NOT_ALPHANUMERIC = re.compile("[^a-zA-Z0-9]+")
#: A cluster that never exists.
_NOWHERE = "nowhere"
_UPGRADES = [{"upgrade_type": "websocket"}]

#: The treatment of headers with underscores, by the values of the C{mesh} entry.
_UNDERSCORES = {
    "REJECT_REQUEST": {"headers_with_underscores_action": "REJECT_HEADER"},
    "DROP_HEADER": {"headers_with_underscores_action": "DROP_HEADER"},
}
#: Headers with the client's certificate.
_CLIENT_CERT_HEADERS = {
    "forward_client_cert_details": "APPEND_FORWARD",
    "set_current_client_cert_details": {
        "subject": {"value": True},
        "cert": True,
        "chain": True,
        "dns": True,
        "uri": True,
    },
}


def _filter(name: str, message: str, **fields: object) -> dict[str, object]:
    """One of Envoy's filters."""
    return {"name": f"envoy.filters.{name}", "typed_config": pack_any(message, **fields)}


_ROUTER = _filter("http.router", "Router")
#: Counts gRPC calls by method, and supports clients that only use HTTP/1.1.
_FOR_GRPC = (
    _filter("http.grpc_stats", "GrpcStats", stats_for_all_methods={"value": True}),
    _filter("http.grpc_http1_bridge", "GrpcBridge"),
)


def listeners(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The listeners of a sidecar proxy, by name."""
    proxy = inputs.service.proxy
    if inputs.service.port:
        yield (PUBLIC, Omitted(DEFAULTS_UNKNOWN)) if inputs.lacks_defaults else _public_resource(inputs)
    for path in proxy.expose.paths or ():
        name = (
            f"exposed_path_{_NOT_ALPHANUMERIC.sub('', path.path)}:{default_host(inputs.service)}:{path.listener_port}"
        )
        yield name, Omitted(DEFAULTS_UNKNOWN) if inputs.lacks_defaults else _exposed_path_listener(inputs, name, path)
    for routing in inputs.reached:
        name, message = upstream_listener(routing)
        why = sidecar_closed_reason(proxy, OUTBOUND, routing.chain.protocol)
        yield name, Omitted(why) if why else message
    for peer_service in inputs.peered:
        if peer_service.meta is not None:
            name = f"{upstream_name(peer_service.upstream)}:{format_bind_address(peer_service.upstream)}"
            why = sidecar_closed_reason(proxy, OUTBOUND, peer_service.meta.protocol)
            yield name, Omitted(why) if why else _peer_listener(name, peer_service, peer_service.meta.protocol)


# ---- inbound ----


def _public_resource(inputs: ConfigSnapshot) -> Resource:
    host_port = public_address(inputs.service)
    if isinstance(host_port, Omitted):
        return PUBLIC, host_port
    host, port = host_port
    name = f"{PUBLIC}:{host}:{port}"
    return name, _public_listener(inputs, name, address(host, port))


@omit_on_error
def _public_listener(inputs: ConfigSnapshot, name: str, bind_address: Address) -> bytes | Omitted:
    config = proxy_settings(inputs.service.proxy.config)
    why = sidecar_closed_reason(inputs.service.proxy, INBOUND, config.protocol)
    if why:
        return Omitted(why)
    timeouts = {"timeout": config.local_request_timeout, "idle_timeout": config.local_idle_timeout}
    action = {"cluster": LOCAL, **{key: duration_fields(time) for key, time in timeouts.items() if time is not None}}
    first = []
    if config.max_inbound_connections:
        limit = {
            "stat_prefix": "inbound_connection_limit",
            "max_connections": {"value": config.max_inbound_connections},
        }
        first.append(_filter("network.connection_limit", "ConnectionLimit", **limit))
    chain = inbound_filter_chain(inputs, inputs.leaf, inputs.intentions, config.protocol, action, PUBLIC, *first)
    return listener(name, bind_address, [chain], INBOUND)


def inbound_filter_chain(
    inputs: ConfigSnapshot,
    leaf: IssuedCert,
    intentions: Sequence[Intention],
    protocol: str,
    action: Mapping[str, object],
    prefix: str,
    *first: dict[str, object],
) -> dict[str, object]:
    """
    The filter chain for connections from the mesh: mutual TLS, then the intentions, then the proxy.

    @param leaf: the proxy's certificate.
    @param action: Envoy's C{RouteAction}, which has a cluster.
    @param first: filters that run before the intentions are checked.
    @return: Envoy's C{FilterChain}.
    """
    is_http = protocol in HTTP_LIKE
    peers = [peer for peer in trusted_peers(inputs) if leaf.service in peer.services]
    rbac = rbac_rules(
        intentions,
        inputs.roots.trust_domain,
        default_allow=inputs.default_allow,
        is_http=is_http,
        peers={peer.name: peer.trust_domain for peer in peers},
    )
    if is_http:
        filters = [_inbound_http_filter(inputs.mesh.http or MeshHTTPConfig(), rbac, protocol, action, prefix)]
        protocols: tuple[str, ...] = ("h2", "http/1.1") if protocol != "http" else ("http/1.1",)
    else:
        filters = [_filter("network.rbac", "NetworkRBAC", rules=rbac, stat_prefix="connect_authz")]
        filters.append(tcp_proxy_filter(prefix, str(action["cluster"])))
        protocols = ()
    context = pack_any(
        "DownstreamTlsContext",
        common_tls_context=common_tls(
            _validation_context(inputs.roots, peers), leaf, protocols=protocols, limits=inputs.tls_incoming
        ),
        require_client_certificate={"value": True},
    )
    return {"filters": [*first, *filters], "transport_socket": {"name": "tls", "typed_config": context}}


def trusted_peers(inputs: ConfigSnapshot) -> list[PeerTrust]:
    """
    The peers whose trust domain is unique. A peer with the trust domain of this cluster or of another peer could
    impersonate their services. Peers that have not sent their roots yet are left out, too.
    """
    claims = Counter([inputs.roots.trust_domain, *(peer.trust_domain for peer in inputs.peers)])
    return [peer for peer in inputs.peers if claims[peer.trust_domain] == 1 and peer.trust_domain and peer.root_pems]


def _validation_context(roots: IndexedCARoots, peers: Sequence[PeerTrust]) -> dict[str, object]:
    """Envoy's C{ValidationContext}. Each trust domain is only verified with its own roots."""
    own = [root.root_cert for root in roots.roots]
    if not peers:
        return validation_context(own)
    bundles = {roots.trust_domain: own, **{peer.trust_domain: peer.root_pems for peer in peers}}
    domains = [{"name": name, "trust_bundle": {"inline_string": pem_bundle(pems)}} for name, pems in bundles.items()]
    validator = pack_any("SpiffeValidator", trust_domains=domains)
    return {"custom_validator_config": {"name": "envoy.tls.cert_validator.spiffe", "typed_config": validator}}


@omit_on_error
def _exposed_path_listener(inputs: ConfigSnapshot, name: str, path: ExposePath) -> bytes | Omitted:
    """A listener for one path of the program that any client may request, such as a health check."""
    route = {"match": {"path": path.path}, "route": {"cluster": exposed_cluster_name(path, inputs.service.proxy)}}
    http_filter = _filter(
        "network.http_connection_manager",
        "HttpConnectionManager",
        stat_prefix=name.partition(":")[0],
        route_config=_single_route(name, route),
        http_filters=[_ROUTER],
    )
    return listener(
        name, address(default_host(inputs.service), path.listener_port), [{"filters": [http_filter]}], INBOUND
    )


def _single_route(name: str, route: Mapping[str, object]) -> dict[str, object]:
    """
    Envoy's C{RouteConfiguration} within a listener. By default Envoy would reject the listener, with its intentions,
    if it does not have the route's cluster.
    """
    host = {"name": name, "domains": ["*"], "routes": [route]}
    return {"name": name, "virtual_hosts": [host], "validate_clusters": {"value": False}}


def listener(
    name: str,
    bind_address: Address,
    chains: Sequence[Mapping[str, object]],
    direction: str = "UNSPECIFIED",
    *,
    by_name: bool = False,
) -> bytes | Omitted:
    """
    Envoy's C{Listener}. A listener with an invalid address stays closed, because Envoy would refuse the others with it.

    @param by_name: whether the filter chain depends on the server name (SNI).
    """
    socket = bind_address.get("socket_address")
    if socket and not is_ip(socket["address"]):
        return Omitted(f"{socket['address']} is no IP address")
    if socket and not 0 < socket["port_value"] <= PORT_MAX:
        return Omitted(f"there is no port {socket['port_value']}")
    inspector = {"name": "envoy.filters.listener.tls_inspector", "typed_config": pack_any("TlsInspector")}
    return encode_message(
        "Listener",
        name=name,
        address=bind_address,
        filter_chains=chains,
        listener_filters=[inspector] if by_name else (),
        traffic_direction=direction,
    )


def usable_server_names(names: Iterable[str]) -> list[str]:
    """
    The server names that can select a filter chain, sorted. Envoy rejects wildcards, and names that differ only in
    case; of these, one in lower case is preferred.
    """
    return sorted({name.lower(): name for name in sorted(names) if "*" not in name}.values())


def _inbound_http_filter(
    mesh: MeshHTTPConfig, rbac: dict[str, object], protocol: str, action: Mapping[str, object], prefix: str
) -> dict[str, object]:
    """The HTTP filters for a program, with the client's certificate in a header; as in Consul, not for gRPC."""
    rules = (mesh.incoming and mesh.incoming.request_normalization) or RequestNormalizationMeshConfig()
    return _filter(
        "network.http_connection_manager",
        "HttpConnectionManager",
        stat_prefix=prefix,
        route_config=_single_route(prefix, {"match": {"prefix": "/"}, "route": action}),
        http_filters=_http_filters(protocol, _filter("http.rbac", "HttpRBAC", rules=rbac)),
        **({} if protocol == "grpc" or mesh.sanitize_x_forwarded_client_cert else _CLIENT_CERT_HEADERS),
        upgrade_configs=_UPGRADES,
        normalize_path={"value": not rules.insecure_disable_path_normalization},
        merge_slashes=rules.merge_slashes,
        path_with_escaped_slashes_action=rules.path_with_escaped_slashes_action or None,
        common_http_protocol_options=_UNDERSCORES.get(rules.headers_with_underscores_action),
    )


def _http_filters(protocol: str, *first: dict[str, object]) -> list[dict[str, object]]:
    return [*(_FOR_GRPC if protocol == "grpc" else ()), *first, _ROUTER]


# ---- outbound ----


def upstream_listener(routing: UpstreamTarget) -> Resource:
    """The listener for an upstream, with its name."""
    name = f"{routing.name}:{format_bind_address(routing.upstream)}"
    return name, _encode_upstream_listener(name, routing)


@omit_on_error
def _encode_upstream_listener(name: str, routing: UpstreamTarget) -> bytes | Omitted:
    chain = routing.chain
    prefix = f"upstream.{chain.service_name}.{chain.namespace}.{chain.partition}.{chain.datacenter}"
    if chain.protocol in HTTP_LIKE:
        proxy_filter = http_proxy_filter(routing.name, prefix, chain.protocol)
    else:
        resolver = (chain.nodes or {})[chain.start_node].resolver
        if resolver is None:
            return Omitted(f"the protocol {chain.protocol} cannot be routed or split")
        proxy_filter = tcp_proxy_filter(prefix, target_cluster_name(routing, resolver.target))
    return listener(name, upstream_address(routing.upstream), [{"filters": [proxy_filter]}], OUTBOUND)


@omit_on_error
def _peer_listener(name: str, peer_service: PeeredService, protocol: str) -> bytes | Omitted:
    upstream, cluster = peer_service.upstream, peer_cluster_name(peer_service)
    prefix = f"upstream_peered.{upstream.destination_name}.default.{upstream.destination_peer}"
    if protocol in HTTP_LIKE:
        route = {"match": {"prefix": "/"}, "route": {"cluster": cluster}}
        proxy_filter = _filter(
            "network.http_connection_manager",
            "HttpConnectionManager",
            stat_prefix=prefix,
            route_config=_single_route(upstream_name(upstream), route),
            http_filters=_http_filters(protocol),
            upgrade_configs=_UPGRADES,
        )
    else:
        proxy_filter = tcp_proxy_filter(prefix, cluster)
    return listener(name, upstream_address(upstream), [{"filters": [proxy_filter]}], OUTBOUND)


def tcp_proxy_filter(prefix: str, cluster: str = _NOWHERE) -> dict[str, object]:
    """A TCP proxy. By default it closes connections, so that a client still sees an open port."""
    return _filter("network.tcp_proxy", "TcpProxy", stat_prefix=prefix, cluster=cluster)


def sni_proxy_filters(prefix: str) -> list[dict[str, object]]:
    """A TCP proxy to the cluster with the server name (SNI)."""
    return [_filter("network.sni_cluster", "SniCluster"), tcp_proxy_filter(prefix)]


def http_proxy_filter(name: str, prefix: str, protocol: str) -> dict[str, object]:
    """An HTTP proxy with the routes of this name."""
    return _filter(
        "network.http_connection_manager",
        "HttpConnectionManager",
        stat_prefix=prefix,
        rds={"config_source": ADS, "route_config_name": name},
        http_filters=_http_filters(protocol),
        upgrade_configs=_UPGRADES,
    )
