"""The data of a sidecar proxy: its certificate, its intentions, and its upstreams."""

from __future__ import annotations

from txconsul.basics.steps import Steps
from txconsul.features.envoy.proxies.peer_queries import peers_of_service
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import intentions_for, jwt_providers, leaf_certificate, may_serve
from txconsul.features.envoy.proxies.transparent_proxy import collect_outbound
from txconsul.features.envoy.proxies.upstreams import resolve_upstream
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar


def collect(queries: Queries, proxy: Proxy) -> Steps[Sidecar | None]:
    """Collect the data for a sidecar's configuration; None without its certificate."""
    config = proxy.service.proxy
    leaf = leaf_certificate(queries, config.destination_service_name, required=True)
    intentions = intentions_for(queries, config.destination_service_name, required=True)
    peers = peers_of_service(queries, config.destination_service_name)
    providers = queries.cached(jwt_providers, None, intentions)
    if intentions is not None and not may_serve(queries, config.destination_service_name, providers):
        intentions = None
    upstreams = []
    for upstream in config.upstreams or ():
        yield
        if upstream.centrally_configured:  # only settings for a transparent proxy
            continue
        if resolved := resolve_upstream(queries, upstream, proxy.roots.trust_domain, config.mesh_gateway):
            upstreams.append(resolved)
    outbound = yield from collect_outbound(queries, proxy)
    if leaf is None:
        return None
    return Sidecar(
        proxy=proxy,
        leaf=leaf,
        intentions=intentions,
        jwt_providers=providers,
        upstreams=upstreams,
        peers=peers,
        outbound=outbound,
    )
