"""
Envoy's bootstrap configuration: its identity, and the address of the agent.

Source: Envoy's documentation of its bootstrap configuration.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from txconsul.xds.envoy_metrics import PAGES, SINKS, admin_cluster, labels, page_listener, sink

_AGENT = "local_agent"
_HTTP2 = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
_TLS = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext"
_ADS = {"ads": {}, "resource_api_version": "V3"}
#: The size limit of regular expressions. Those for service identities exceed Envoy's default.
_PROGRAM_SIZE_MAX = 1 << 20


class SocketAddress(NamedTuple):
    """An IP address and port, or the path of a socket without a port."""

    host: str
    port: int | None = None

    def to_envoy(self) -> dict[str, object]:
        """Envoy's C{Address}."""
        if self.port is None:
            return {"pipe": {"path": self.host}}
        return {"socket_address": {"address": self.host, "port_value": self.port}}


def bootstrap(
    id: str,
    service: str,
    datacenter: str,
    token: str,
    agent: SocketAddress,
    admin: SocketAddress,
    authority: str = "",
    addresses: Mapping[str, SocketAddress] = {},
    own_labels: Sequence[str] = (),
) -> dict[str, object]:
    """
    The configuration for starting Envoy, as a JSON value.

    @param id: of the proxy's registration.
    @param service: its destination service, a label of Envoy's metrics.
    @param agent: the agent's xDS address.
    @param admin: the address for Envoy's admin interface.
    @param authority: the certificates in PEM by which the agent is verified; empty for a connection without TLS.
    @param addresses: for metrics and readiness, by their settings in L{PAGES} and L{SINKS}.
    @param own_labels: for all metrics of this Envoy, as C{name=value}.
    """
    base_labels = {"local_cluster": service, "consul.source.service": service, "consul.source.datacenter": datacenter}
    listeners = [page_listener(page, addresses[name].to_envoy()) for name, page in PAGES.items() if name in addresses]
    options = {"@type": f"type.googleapis.com/{_HTTP2}", "explicit_http_config": {"http2_protocol_options": {}}}
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": agent.to_envoy()}}]}]
    return {
        "admin": {"address": admin.to_envoy()},
        "node": {"id": id, "cluster": service},
        "layered_runtime": {
            "layers": [{"name": "base", "static_layer": {"re2.max_program_size.error_level": _PROGRAM_SIZE_MAX}}]
        },
        "stats_config": {"stats_tags": labels(own_labels, base_labels)},
        "stats_sinks": [sink(name, addresses[name].to_envoy()) for name in SINKS if name in addresses],
        "static_resources": {
            "clusters": [
                {
                    "name": _AGENT,
                    "type": "STATIC",
                    "connect_timeout": "1s",
                    "typed_extension_protocol_options": {_HTTP2: options},
                    **({"transport_socket": _agent_tls(authority)} if authority else {}),
                    "load_assignment": {"cluster_name": _AGENT, "endpoints": endpoints},
                },
                *([admin_cluster(admin.to_envoy())] if listeners else ()),
            ],
            "listeners": listeners,
        },
        "dynamic_resources": {
            "lds_config": _ADS,
            "cds_config": _ADS,
            "ads_config": {
                "api_type": "DELTA_GRPC",
                "transport_api_version": "V3",
                "grpc_services": [
                    {
                        "initial_metadata": [{"key": "x-consul-token", "value": token}],
                        "envoy_grpc": {"cluster_name": _AGENT},
                    }
                ],
            },
        },
    }


def _agent_tls(authority: str) -> dict[str, object]:
    """TLS to an agent with a certificate of this authority."""
    context = {"validation_context": {"trusted_ca": {"inline_string": authority}}}
    return {"name": "tls", "typed_config": {"@type": f"type.googleapis.com/{_TLS}", "common_tls_context": context}}
