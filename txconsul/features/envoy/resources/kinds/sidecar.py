"""
The configuration of a sidecar proxy: a listener for connections from the mesh, and one for each upstream.

Source: Consul's documentation of proxy registrations and configuration; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.basics.steps import Steps
from txconsul.connect.proxies.envoy_protobuf import duration
from txconsul.connect.proxies.proxy_config import Invalid
from txconsul.connect.proxies.unsupported_listeners import DEFAULTS_UNKNOWN, INBOUND, INTENTIONS_UNKNOWN, OUTBOUND
from txconsul.connect.proxy_listeners import port_conflicts
from txconsul.features.envoy.resources.builders.addresses import address, upstream_address
from txconsul.features.envoy.resources.builders.custom_resources import LOCAL, PUBLIC_LISTENER, add_custom_listener
from txconsul.features.envoy.resources.builders.filters import envoy_filter
from txconsul.features.envoy.resources.builders.inbound import (
    Inbound,
    add_inbound_roots,
    inbound_filter_chain,
    trusted_peers,
)
from txconsul.features.envoy.resources.builders.jwt_providers import JWTProviders
from txconsul.features.envoy.resources.builders.listeners import add_listener, listener_name
from txconsul.features.envoy.resources.builders.rate_limits import limited_routes, rate_limit_filters
from txconsul.features.envoy.resources.builders.routes import NO_TIMEOUT, UpstreamRouting, inline_routes
from txconsul.features.envoy.resources.builders.secrets import LEAF, add_leaf, add_roots
from txconsul.features.envoy.resources.builders.upstreams import (
    ResolvedUpstream,
    add_custom_upstream_listener,
    add_upstream_clusters,
    settings_by_cluster,
    upstream_filter,
    upstream_name,
    with_shared_settings,
)
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot, Proxy
from txconsul.features.envoy.resources.kinds.bind_addresses import default_host
from txconsul.features.envoy.resources.kinds.local_service import add_exposed_paths, add_local_cluster, local_action
from txconsul.features.envoy.resources.kinds.original_destination import ORIGINAL_DESTINATION, permissive_chains
from txconsul.features.envoy.resources.kinds.transparent_proxy import Outbound, add_outbound
from txconsul.features.envoy.resources.output import Output
from txconsul.records.catalog.services import ExposePath, NodeService, Upstream
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.mesh.intentions import Intention
from txconsul.records.peering import PeerTrust

#: The prefix of the name of the listener for the mesh.
PUBLIC = "public_listener"


class Sidecar(ConfigSnapshot, frozen=True):
    """
    The state of a sidecar proxy.

    @ivar leaf: the certificate of its service; C{intentions}: those for it, by precedence; None if unknown.
    @ivar upstreams: those whose discovery chains are known.
    @ivar peers: those that can reach its service.
    @ivar outbound: None unless it is a transparent proxy.
    """

    leaf: IssuedCert
    intentions: Sequence[Intention] | None
    upstreams: Sequence[ResolvedUpstream] = ()
    peers: Sequence[PeerTrust] = ()
    outbound: Outbound | None = None
    jwt_providers: JWTProviders = {}

    def build(self, out: Output) -> Steps[None]:
        proxy, config = self.proxy, self.proxy.service.proxy
        add_leaf(out, self.leaf)
        add_roots(out, proxy.roots)
        out.part(add_local_cluster, f"cluster {LOCAL}", proxy)
        if proxy.service.port and self.intentions is None:
            out.closed(PUBLIC, INTENTIONS_UNKNOWN)
        elif proxy.service.port and self.intentions is not None:
            out.part(_add_public_listener, PUBLIC, proxy, self._inbound(out, self.intentions))
        closed = out.part(_closed_listeners, "the ports", proxy.service, proxy.check_paths or ()) or []
        paths = [*(config.expose.paths or ()), *(proxy.check_paths or ())]
        add_exposed_paths(out, proxy, [path for path in paths if path not in closed])
        implicit = [upstream.resolved for upstream in self.outbound.upstreams] if self.outbound else []
        shared_settings = yield from settings_by_cluster((*implicit, *self.upstreams))
        if self.outbound is not None:
            yield from add_outbound(out, self.outbound, shared_settings)
        for upstream in self.upstreams:
            yield
            name = f"upstream {upstream.routing.name} at port {upstream.upstream.local_bind_port}"
            listens = upstream.routing.name not in closed
            yield from out.part_in_steps(_add_upstream, name, with_shared_settings(upstream, shared_settings), listens)

    def routings(self) -> Sequence[UpstreamRouting]:
        implicit = [upstream.resolved for upstream in self.outbound.upstreams] if self.outbound else []
        return [upstream.routing for upstream in (*self.upstreams, *implicit)]

    def lacks_intentions(self) -> bool:
        return self.intentions is None

    def inbound(self, out: Output, service: str) -> Inbound | None:
        return None if service or self.intentions is None else self._inbound(out, self.intentions)

    def _inbound(self, out: Output, intentions: Sequence[Intention]) -> Inbound:
        proxy = self.proxy
        peers = trusted_peers(proxy.roots.trust_domain, self.peers)
        return Inbound(
            protocol=proxy.settings.protocol,
            intentions=intentions,
            leaf=LEAF,
            roots=add_inbound_roots(out, proxy.roots, peers, proxy.settings.protocol, intentions),
            peers={peer.name: peer.trust_domain for peer in peers},
            is_sidecar=True,
            rate_limit=rate_limit_filters(out, proxy.rate_limits, proxy.settings.protocol),
            jwt_providers=self.jwt_providers,
            idle_timeout=proxy.settings.local_idle_timeout,
            call_log=proxy.call_log,
        )


def _closed_listeners(out: Output, service: NodeService, check_paths: Sequence[ExposePath]) -> list[object]:
    """The paths, and the names of the upstreams, whose addresses are taken. Envoy would keep any one listener."""
    closed: list[object] = []
    for conflict in port_conflicts(service, check_paths, dual_stack=out.options.dual_stack):
        source = conflict.later.source
        if conflict.is_same_address and source is not None:
            out.closed(conflict.later.name, f"its address is that of {conflict.earlier.name}")
            closed.append(upstream_name(source) if isinstance(source, Upstream) else source)
        else:
            out.problem(str(conflict))
    return closed


def _add_public_listener(out: Output, proxy: Proxy, inbound: Inbound) -> None:
    settings = proxy.settings
    if proxy.lacks_defaults:
        out.closed(PUBLIC, DEFAULTS_UNKNOWN)
        return
    if isinstance(settings.bind_port, Invalid):
        out.closed(PUBLIC, f"bind_port: {settings.bind_port.why}")
        return
    port = settings.bind_port or proxy.service.port
    bind_address = address(default_host(proxy), port)
    if settings.public_listener_json is not None:
        name = listener_name(PUBLIC, bind_address)
        add_custom_listener(out, name, PUBLIC_LISTENER, settings.public_listener_json, inbound)
        _log_replaced_settings(out, proxy)
        return
    routes = inline_routes(PUBLIC, limited_routes(out, proxy.rate_limits, local_action(settings, LOCAL, NO_TIMEOUT)))
    if settings.local_request_timeout and settings.protocol not in HTTP_LIKE:
        out.missing(f"local_request_timeout_ms has no effect with the protocol {settings.protocol}")
    leading_filters = []
    if settings.max_inbound_connections:
        limit = {"stat_prefix": "inbound_connection_limit", "max_connections": settings.max_inbound_connections}
        leading_filters.append(envoy_filter("network.connection_limit", "ConnectionLimit", **limit))
    chain = inbound_filter_chain(out, inbound, PUBLIC, LOCAL, routes, *leading_filters)
    if settings.handshake_timeout:
        chain["transport_socket_connect_timeout"] = duration(settings.handshake_timeout)
    without_tls = permissive_chains(out, proxy.service.proxy, port, LOCAL, settings.local_idle_timeout)
    add_listener(
        out,
        PUBLIC,
        bind_address,
        [chain, *without_tls],
        INBOUND,
        listener_filters=[ORIGINAL_DESTINATION] if without_tls else (),
        exact_balance=settings.exact_balance,
        authorizes=True,
        call_log=inbound.call_log,
    )


def _log_replaced_settings(out: Output, proxy: Proxy) -> None:
    """Name the settings that only the generated public listener has."""
    settings = proxy.settings
    is_set = {
        "the RateLimits of routes": proxy.rate_limits.routes,
        "MutualTLSMode permissive": proxy.service.proxy.mutual_tls_mode == "permissive",
        "AccessLogs": out.options.access_logs,
        "max_inbound_connections": settings.max_inbound_connections,
        "balance_inbound_connections": settings.exact_balance,
        "local_request_timeout_ms": settings.local_request_timeout is not None,
        "local_idle_timeout_ms": settings.local_idle_timeout is not None,
        "handshake_timeout_ms": settings.handshake_timeout,
    }
    if names := [name for name, value in is_set.items() if value]:
        out.missing(f"the listener of {PUBLIC_LISTENER} does not get {', '.join(names)}")


def _add_upstream(out: Output, upstream: ResolvedUpstream, listens: bool) -> Steps[None]:
    yield from add_upstream_clusters(out, upstream)
    routing = upstream.routing
    if not add_custom_upstream_listener(out, upstream) and listens:
        exact_balance = upstream.settings.exact_balance
        out.part(_add_upstream_listener, f"listener {routing.name}", upstream.upstream, routing, exact_balance)


def _add_upstream_listener(out: Output, upstream: Upstream, routing: UpstreamRouting, exact_balance: bool) -> None:
    chain = {"filters": [upstream_filter(out, routing)]}
    add_listener(
        out,
        routing.name,
        upstream_address(upstream, out.options.dual_stack),
        [chain],
        OUTBOUND,
        exact_balance=exact_balance,
    )
