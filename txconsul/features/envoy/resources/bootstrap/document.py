"""
The whole bootstrap configuration: Envoy's identity, the address of the agent, and the optional parts.

Source: Envoy's documentation of its bootstrap configuration.
"""

from __future__ import annotations

from collections.abc import Callable

from txconsul.connect.proxies.admin_address import METADATA_KEY, AdminAddress
from txconsul.features.envoy.resources.bootstrap.access_log import file_access_logs
from txconsul.features.envoy.resources.bootstrap.options import (
    AGENT_CLUSTER,
    TEMPLATE,
    BootstrapOptions,
    Message,
    static_cluster,
    typed_config,
)
from txconsul.features.envoy.resources.bootstrap.parts import Parts, read_parts, text_setting
from txconsul.features.envoy.resources.bootstrap.template import render_template
from txconsul.features.envoy.resources.bootstrap.token import token_parts

_HTTP2 = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
_TLS = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext"
#: Without a timeout, Envoy is not ready before it has its configuration.
_ADS = {"ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3"}
#: The size limit of regular expressions. Those for service identities exceed Envoy's default.
_PROGRAM_SIZE_MAX = 1 << 20
_UNPROTECTED = "the address of Envoy's admin interface is unknown, so a service could register it as its own"


def bootstrap(options: BootstrapOptions, warn: Callable[[str], object]) -> Message:
    """
    The configuration for starting Envoy, as a JSON value.

    @param warn: called for each setting that is ignored, and if the admin interface is less protected.
    @raise BadSetting: a setting with JSON or a template is invalid.
    """
    parts = read_parts(options, warn)
    template = text_setting(options.config, TEMPLATE)
    document = render_template(template, options, parts) if template else _default_document(options, parts)
    _name_admin_address(document, warn)
    return document


def _name_admin_address(document: Message, warn: Callable[[str], object]) -> None:
    """Tell the agent which address to keep out of Envoy's clusters. A template may have another one than the flag."""
    if "admin" not in document:
        return
    try:
        address = document["admin"]["address"]
        if "pipe" in address:
            admin = AdminAddress(address["pipe"]["path"])
        else:
            admin = AdminAddress(address["socket_address"]["address"], int(address["socket_address"]["port_value"]))
        document["node"].setdefault("metadata", {})[METADATA_KEY] = str(admin)
    except AttributeError, KeyError, TypeError, ValueError:
        warn(f"{TEMPLATE}: {_UNPROTECTED}. Set admin.address.socket_address with its address and port_value")
        return
    if admin.port == 0:
        warn(f"-admin-bind: {_UNPROTECTED}. Use another port than 0")


def _default_document(options: BootstrapOptions, parts: Parts) -> Message:
    token = token_parts(options)
    access_logs = parts.admin_access_logs or file_access_logs(options.admin_log_path)
    metadata = {"namespace": "default", "partition": "default", **_if_set(node_name=options.node_name)}
    grpc_service = {**_if_set(initial_metadata=token.metadata), "envoy_grpc": {"cluster_name": AGENT_CLUSTER}}
    return {
        "admin": {"address": options.admin.to_envoy(), **_if_set(access_log=access_logs)},
        "node": {"id": options.proxy_id, "cluster": options.service, "metadata": metadata},
        "layered_runtime": {
            "layers": [{"name": "base", "static_layer": {"re2.max_program_size.error_level": _PROGRAM_SIZE_MAX}}]
        },
        "stats_config": parts.stats_config,
        "stats_sinks": parts.stats_sinks,
        **_if_set(stats_flush_interval=parts.flush_interval, tracing=parts.tracing),
        "static_resources": {
            "clusters": [_agent_cluster(options, token.filters), *parts.clusters],
            "listeners": parts.listeners,
            **_if_set(secrets=parts.secrets + token.secrets),
        },
        "dynamic_resources": {
            "lds_config": _ADS,
            "cds_config": _ADS,
            "ads_config": {"api_type": "DELTA_GRPC", "transport_api_version": "V3", "grpc_services": [grpc_service]},
        },
    }


def _if_set(**fields: object) -> Message:
    return {name: value for name, value in fields.items() if value}


def _agent_cluster(options: BootstrapOptions, filters: list[Message]) -> Message:
    cluster = static_cluster(AGENT_CLUSTER, options.agent, "1s")
    http2 = typed_config(_HTTP2, explicit_http_config={"http2_protocol_options": {}}, **_if_set(http_filters=filters))
    cluster["typed_extension_protocol_options"] = {_HTTP2: http2}
    if options.authority:
        context = {"validation_context": {"trusted_ca": {"inline_string": options.authority}}}
        cluster["transport_socket"] = {"name": "tls", "typed_config": typed_config(_TLS, common_tls_context=context)}
    return cluster
