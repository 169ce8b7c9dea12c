"""What a bootstrap configuration is made from: the proxy's registration, and the flags of C{connect envoy}."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

#: A message of Envoy's API, as JSON.
Message = dict[str, Any]

#: The cluster by which Envoy reaches its agent.
AGENT_CLUSTER = "local_agent"
#: The setting that replaces the whole document.
TEMPLATE = "envoy_bootstrap_json_tpl"


class SocketAddress(NamedTuple):
    """An IP address and port, or the path of a socket without a port."""

    host: str
    port: int | None = None

    def to_envoy(self) -> Message:
        """Envoy's C{Address}."""
        if self.port is None:
            return {"pipe": {"path": self.host}}
        return {"socket_address": {"address": self.host, "port_value": self.port}}


class Prometheus(NamedTuple):
    """
    How the listener at C{envoy_prometheus_bind_addr} serves metrics.

    @ivar backend_port: of a program that serves them instead of Envoy; 0 for none.
    @ivar cert_file: for TLS; empty without.
    @ivar authority: the certificates in C{ca_path}, in PEM.
    """

    scrape_path: str = "/metrics"
    backend_port: int = 0
    cert_file: str = ""
    key_file: str = ""
    ca_file: str = ""
    ca_path: str = ""
    authority: str = ""


class BootstrapOptions(NamedTuple):
    """
    @ivar service: the destination of a sidecar, or the name of a gateway.
    @ivar agent: the address for xDS.
    @ivar admin: the address for Envoy's admin interface.
    @ivar authority: the certificates in PEM by which Envoy verifies the agent; empty for a connection without TLS.
    @ivar node_name: for a proxy that is only in the catalog.
    @ivar config: the proxy's C{Config}, by the documented names.
    @ivar addresses: the settings of C{config} that are addresses, resolved.
    @ivar access_logs: the proxy's C{AccessLogs}, as JSON. They apply to the admin interface too.
    @ivar admin_log_path: a file for the access log of the admin interface, without C{access_logs}.
    @ivar shows_token: whether Envoy is too old to hide the token from its admin interface.
    """

    proxy_id: str
    service: str
    datacenter: str
    token: str
    agent: SocketAddress
    admin: SocketAddress
    authority: str = ""
    node_name: str = ""
    config: Mapping[str, object] = {}
    addresses: Mapping[str, SocketAddress] = {}
    access_logs: Mapping[str, Any] = {}
    admin_log_path: str = ""
    prometheus: Prometheus = Prometheus()
    omit_deprecated_tags: bool = False
    shows_token: bool = False


def typed_config(type: str, **fields: object) -> Message:
    """A message in a field of the type C{Any}."""
    return {"@type": f"type.googleapis.com/{type}", **fields}


def static_cluster(name: str, address: SocketAddress, connect_timeout: str) -> Message:
    """A cluster with one endpoint."""
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": address.to_envoy()}}]}]
    return {
        "name": name,
        "type": "STATIC",
        "connect_timeout": connect_timeout,
        "load_assignment": {"cluster_name": name, "endpoints": endpoints},
    }
