"""
Listeners that show one page of Envoy's admin interface to others: metrics, or whether Envoy is ready.

Source: Consul's documentation of Envoy's bootstrap configuration.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.features.envoy.resources.bootstrap.options import (
    BootstrapOptions,
    Message,
    Prometheus,
    SocketAddress,
    static_cluster,
    typed_config,
)

_MANAGER = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"
_ROUTER = "envoy.extensions.filters.http.router.v3.Router"
_TLS = "envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext"
#: The clusters of the admin interface, and of a program that serves the metrics instead.
_ADMIN, _BACKEND = "self_admin", "prometheus_backend"
_CERTIFICATE, _AUTHORITY = "prometheus_cert", "prometheus_validation_context"


class AdminPage(NamedTuple):
    """
    A page of the admin interface that others may read at an address of its own. They see nothing else there.

    @ivar name: of the listener's metrics.
    @ivar match: the requests that it handles.
    @ivar path: the page.
    """

    name: str
    match: dict[str, str]
    path: str


PROMETHEUS = "envoy_prometheus_bind_addr"
#: The setting with the address where Envoy says whether it has its configuration.
READY = "envoy_ready_bind_addr"
#: The pages, by the settings that have their addresses.
PAGES = {
    PROMETHEUS: AdminPage("envoy_prometheus_metrics", {"path": "/metrics"}, "/stats/prometheus"),
    "envoy_stats_bind_addr": AdminPage("envoy_metrics", {"prefix": "/stats"}, "/stats"),
    READY: AdminPage("envoy_ready", {"path": "/ready"}, "/ready"),
}


class StaticResources(NamedTuple):
    """Resources that do not come by xDS."""

    listeners: list[Message]
    clusters: list[Message]
    secrets: list[Message]


def page_resources(options: BootstrapOptions) -> StaticResources:
    """The listeners for all pages that have addresses, and what they need."""
    listeners, clusters, secrets = [], {}, []
    for setting, page in PAGES.items():
        if setting not in options.addresses:
            continue
        cluster, target, chain = _ADMIN, options.admin, {}
        if setting == PROMETHEUS:
            prometheus = options.prometheus
            page = page._replace(match={"path": prometheus.scrape_path})
            if prometheus.backend_port:
                host = "127.0.0.1" if target.port is None else target.host
                cluster, target = _BACKEND, SocketAddress(host, prometheus.backend_port)
            if prometheus.cert_file:
                chain, secrets = {"transport_socket": _tls()}, _secrets(prometheus)
        chains = [{"filters": [_page_filter(page, cluster)], **chain}]
        address = options.addresses[setting].to_envoy()
        listeners.append({"name": f"{page.name}_listener", "address": address, "filter_chains": chains})
        clusters[cluster] = static_cluster(cluster, target, "5s")
    return StaticResources(listeners, [*clusters.values()], secrets)


def _page_filter(page: AdminPage, cluster: str) -> Message:
    routes = [
        {"match": page.match, "route": {"cluster": cluster, "prefix_rewrite": page.path}},
        {"match": {"prefix": "/"}, "direct_response": {"status": 404}},
    ]
    manager = typed_config(
        _MANAGER,
        stat_prefix=page.name,
        # The admin interface resolves "..", so the routes must see the path that it would serve.
        normalize_path=True,
        route_config={"virtual_hosts": [{"name": _ADMIN, "domains": ["*"], "routes": routes}]},
        http_filters=[{"name": "envoy.filters.http.router", "typed_config": typed_config(_ROUTER)}],
    )
    return {"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}


def _tls() -> Message:
    context = {
        "tls_certificate_sds_secret_configs": [{"name": _CERTIFICATE}],
        "validation_context_sds_secret_config": {"name": _AUTHORITY},
    }
    return {"name": "tls", "typed_config": typed_config(_TLS, common_tls_context=context)}


def _secrets(prometheus: Prometheus) -> list[Message]:
    files = {"certificate_chain": {"filename": prometheus.cert_file}, "private_key": {"filename": prometheus.key_file}}
    authority = {"inline_string": prometheus.authority} if prometheus.authority else {"filename": prometheus.ca_file}
    return [
        {"name": _CERTIFICATE, "tls_certificate": files},
        {"name": _AUTHORITY, "validation_context": {"trusted_ca": authority}},
    ]
