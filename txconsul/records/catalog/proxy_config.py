"""
The spellings of the keys in the C{Config} of proxies, gateways and upstreams.

Whatever reads or merges such a map does so by these names, so that all parts agree on what it says.

Source: Consul's documentation of Envoy's proxy, upstream and gateway options.
"""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.records.weak_decode import folded, spellings, unwrap_block

_BINDINGS = ("bind_addresses", "bind_tagged_addresses", "no_default_bind")
#: The keys that the agent reads for xDS. They may be written without underscores; those for the bootstrap may not.
XDS_KEYS = (
    *("protocol", "bind_address", "bind_port", "max_inbound_connections", "max_request_headers_kb"),
    *("local_connect_timeout_ms", "local_request_timeout_ms", "local_idle_timeout_ms", "handshake_timeout_ms"),
    *("xds_fetch_timeout_ms", "connect_timeout_ms", "balance_inbound_connections", "balance_outbound_connections"),
    *("limits", "passive_health_check", "envoy_listener_json", "envoy_cluster_json"),
    *("envoy_public_listener_json", "envoy_local_cluster_json", "envoy_listener_tracing_json"),
    *("envoy_dns_discovery_type", "envoy_server_header_name", "envoy_suppress_envoy_headers"),
    *[f"envoy_gateway_{name}" for name in _BINDINGS],
    *[f"envoy_gateway_remote_tcp_keepalive_{name}" for name in ("time", "interval", "probes")],
    *("envoy_gateway_remote_tcp_enable_keepalive", "txconsul_observe_calls"),
)
_NAMES = {key: key for key in XDS_KEYS} | {f"envoy_mesh_gateway_{name}": f"envoy_gateway_{name}" for name in _BINDINGS}
_NAMES |= {spelling.replace("_", ""): name for spelling, name in _NAMES.items()}


def setting_name(key: str) -> str:
    """
    Return the documented name of a key.

    >>> setting_name("BindPort"), setting_name("ENVOY_MESH_GATEWAY_NO_DEFAULT_BIND")
    ('bind_port', 'envoy_gateway_no_default_bind')
    """
    name = folded(key)
    return _NAMES.get(name, name)


def settings(config: Mapping[str, object] | None) -> dict[str, object]:
    """Return the settings by their documented names. A list of one value counts as that value."""
    config = config or {}
    return {name: unwrap_block(config[key]) for name, key in spellings(config, setting_name).items()}
