"""
The builders of all TCP proxies and HTTP connection managers. One of them ends each filter chain.

Source: Consul's documentation of proxy configuration; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.connect.proxies.envoy_protobuf import Message, declare, duration, typed
from txconsul.connect.rbac.forwarded_callers import HEADER
from txconsul.features.envoy.resources.access_logs import filter_access_logs
from txconsul.features.envoy.resources.builders.config_source import config_source
from txconsul.features.envoy.resources.builders.path_normalization import (
    dot_segment_filter,
    mesh_normalization,
    normalizes_paths,
)
from txconsul.features.envoy.resources.output import Output
from txconsul.features.envoy.resources.resource import require_resource_name
from txconsul.records.config_entry.mesh import RequestNormalizationMeshConfig

#: A cluster that never exists.
_NOWHERE = "nowhere"
#: With a tracer in its bootstrap, Envoy continues the traces of clients, but starts none.
_ONLY_FORCED_TRACES: Message = {"random_sampling": {}}


def envoy_filter(name: str, message: str, /, **fields: object) -> Message:
    """
    One of Envoy's listener, network or HTTP filters.

    @param name: without C{envoy.filters.}.
    @param message: the name of its configuration in the table.
    """
    return {"name": f"envoy.filters.{name}", "typed_config": typed(message, **fields)}


def tcp_proxy(out: Output, stat_prefix: str, cluster: str = _NOWHERE, idle_timeout: int | None = None) -> Message:
    """
    A TCP proxy. By default it closes connections, so that a client still sees an open port.

    @param idle_timeout: in ns; 0 for no limit, None for that of all the proxy's connections.
    """
    if idle_timeout is None:
        idle_timeout = out.options.long_idle_timeout
    return envoy_filter(
        "network.tcp_proxy",
        "TcpProxy",
        stat_prefix=_stat_prefix(stat_prefix),
        cluster=cluster,
        access_log=filter_access_logs(out.options.access_logs),
        idle_timeout=None if idle_timeout is None else duration(idle_timeout),
    )


def http_connection_manager(
    out: Output,
    stat_prefix: str,
    protocol: str,
    routes: str | Message,
    *,
    http_filters: Sequence[Message] = (),
    client_certificate: str = "",
    normalization: RequestNormalizationMeshConfig | None = None,
    is_traced: bool = True,
    overrides: Message | None = None,
) -> Message:
    """
    An HTTP proxy.

    @param routes: the name of a route configuration (RDS), or one itself.
    @param http_filters: run before the router.
    @param client_certificate: Envoy's mode for the header C{x-forwarded-client-cert}; empty to remove the header.
    @param normalization: None to leave requests as they are.
    @param is_traced: whether C{envoy_listener_tracing_json} applies.
    @param overrides: fields of Envoy's message that only this listener has.
    """
    options = out.options
    fields: Message = {
        "stat_prefix": _stat_prefix(stat_prefix),
        "http_filters": [*_grpc_filters(protocol), *http_filters, envoy_filter("http.router", "Router")],
        "upgrade_configs": [{"upgrade_type": "websocket"}],
        "http2_protocol_options": {} if protocol in ("http2", "grpc") else None,
        "max_request_headers_kb": options.max_request_headers_kb,
        "access_log": filter_access_logs(options.access_logs),
        "tracing": options.tracing if is_traced and options.tracing is not None else _ONLY_FORCED_TRACES,
        **(overrides or {}),
    }
    if isinstance(routes, str):
        require_resource_name(routes)
        fields["rds"] = {"config_source": config_source(options.fetch_timeout), "route_config_name": routes}
    else:
        fields["route_config"] = routes
    if client_certificate:
        fields["forward_client_cert_details"] = client_certificate
        fields["set_current_client_cert_details"] = dict.fromkeys(("subject", "cert", "chain", "dns", "uri"), True)
    if normalization is not None:
        fields |= normalization_fields(normalization)
    return envoy_filter("network.http_connection_manager", "HttpConnectionManager", **fields)


def gateway_connection_manager(
    out: Output,
    stat_prefix: str,
    protocol: str,
    routes: str,
    *,
    client_certificate: str = "",
    merges_slashes: bool = False,
    overrides: Message | None = None,
) -> Message:
    """
    An HTTP proxy for clients outside the cluster, which must reach only what its routes publish.

    @param merges_slashes: also if the C{mesh} entry does not ask for that, unless it disables normalization.
    """
    rules = mesh_normalization(out)
    if merges_slashes and normalizes_paths(rules):
        rules = replace(rules, merge_slashes=True)
    return http_connection_manager(
        out,
        stat_prefix,
        protocol,
        routes,
        http_filters=[dot_segment_filter({"any": True})] if normalizes_paths(rules) else [],
        client_certificate=client_certificate,
        normalization=rules,
        overrides=overrides,
    )


def _stat_prefix(prefix: str) -> str:
    return prefix.replace(":", "_")  # a colon ends the name in statsd's format


def _grpc_filters(protocol: str) -> list[Message]:
    """Count gRPC calls by method, and support clients that only use HTTP/1.1."""
    if protocol != "grpc":
        return []
    stats = envoy_filter("http.grpc_stats", "GrpcStats", stats_for_all_methods=True)
    return [stats, envoy_filter("http.grpc_http1_bridge", "GrpcBridge")]


def normalization_fields(rules: RequestNormalizationMeshConfig) -> Message:
    """Return the fields of an HTTP connection manager that normalize requests."""
    underscores = rules.headers_with_underscores_action
    is_restricted = underscores not in ("", "ALLOW")
    return {
        "normalize_path": not rules.insecure_disable_path_normalization,
        "merge_slashes": rules.merge_slashes or None,
        "path_with_escaped_slashes_action": rules.path_with_escaped_slashes_action or None,
        "common_http_protocol_options": {"headers_with_underscores_action": underscores} if is_restricted else None,
    }


declare(
    """
HeaderMutation = envoy.extensions.filters.http.header_mutation.v3.HeaderMutation: 1 mutations Mutations
Mutations: 1 request_mutations HeaderMutationRule*
HeaderMutationRule: 1 remove
"""
)
#: Runs after the intentions, for services that are not to see who has called through a mesh gateway.
REMOVE_HEADER = envoy_filter(
    "http.header_mutation", "HeaderMutation", mutations={"request_mutations": [{"remove": HEADER}]}
)
