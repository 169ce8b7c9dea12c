"""
A sidecar's own service: the clusters that lead to it, and its exposed paths, which any client may request.

Source: Consul's documentation of proxy registrations; Envoy's API reference.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from txconsul.records.catalog.services import ExposePath
from txconsul.xds.builders.addresses import THIS_HOST, address, default_host
from txconsul.xds.builders.clusters import Cluster, add_cluster
from txconsul.xds.builders.endpoints import fixed_endpoint
from txconsul.xds.builders.filters import http_connection_manager
from txconsul.xds.builders.listeners import add_listener, listener_name
from txconsul.xds.builders.routes import inline_routes
from txconsul.xds.config_snapshot import Proxy
from txconsul.xds.envoy_protobuf import Message
from txconsul.xds.output import Output
from txconsul.xds.unsupported_listeners import DEFAULTS_UNKNOWN, INBOUND

#: The cluster of the service.
LOCAL = "local_app"
_NOT_ALPHANUMERIC = re.compile("[^a-zA-Z0-9]+")


def add_local_cluster(out: Output, proxy: Proxy) -> None:
    """Add the cluster of the service."""
    config = proxy.service.proxy
    if config.local_service_socket_path:
        target = {"pipe": {"path": config.local_service_socket_path}}
    else:
        target = address(config.local_service_address or THIS_HOST, config.local_service_port)
    _add_cluster(out, proxy, LOCAL, target, proxy.settings.protocol)


def _add_cluster(out: Output, proxy: Proxy, name: str, target: Message, protocol: str) -> None:
    connections = proxy.settings.max_inbound_connections
    cluster = Cluster(
        name=name,
        protocol=protocol,
        connect_timeout=proxy.settings.local_connect_timeout,
        limits={"max_connections": connections} if connections else {},
    )
    add_cluster(out, cluster, fixed_endpoint(name, target))


def add_exposed_paths(out: Output, proxy: Proxy, paths: Iterable[ExposePath]) -> None:
    """Add a listener for each path, and a cluster for each other port of the service."""
    for path in paths:
        out.part(_add_exposed_path, f"exposed path {path.path} at port {path.listener_port}", proxy, path)


def _add_exposed_path(out: Output, proxy: Proxy, path: ExposePath) -> None:
    config, cluster = proxy.service.proxy, LOCAL
    if path.local_path_port != config.local_service_port:
        cluster = f"exposed_cluster_{path.local_path_port}"
        _add_cluster(out, proxy, cluster, address(THIS_HOST, path.local_path_port), path.protocol)
    letters = _NOT_ALPHANUMERIC.sub("", path.path)
    prefix, bind_address = f"exposed_path_{letters}", address(default_host(proxy), path.listener_port)
    if proxy.lacks_defaults:
        out.closed(listener_name(prefix, bind_address), DEFAULTS_UNKNOWN)
        return
    name = f"exposed_path_filter_{letters}_{path.listener_port}"
    routes = inline_routes(name, [{"match": {"path": path.path}, "route": {"cluster": cluster}}])
    chain = {"filters": [http_connection_manager(out, name, path.protocol, routes)]}
    add_listener(out, prefix, bind_address, [chain], INBOUND)
