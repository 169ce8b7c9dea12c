"""
A sidecar's own service: the clusters that lead to it, and its exposed paths, which need no certificate. Any client
may request those of the registration; only the agent may request those of its checks.

With a dual stack, the service's default address is C{::1}. If nothing listens there, Envoy tries 127.0.0.1.

Source: Consul's documentation of proxy registrations; Envoy's API reference.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from ipaddress import ip_address, ip_network

from txconsul.connect.proxies.envoy_protobuf import Message, declare, duration
from txconsul.connect.proxies.proxy_config import ProxySettings
from txconsul.connect.proxies.unsupported_listeners import DEFAULTS_UNKNOWN, INBOUND
from txconsul.connect.proxy_listeners import bound_hosts
from txconsul.features.envoy.resources.builders.addresses import address, is_ip
from txconsul.features.envoy.resources.builders.clusters import Cluster, add_cluster
from txconsul.features.envoy.resources.builders.custom_resources import (
    LOCAL,
    LOCAL_CLUSTER,
    add_custom_cluster,
    parse_setting,
)
from txconsul.features.envoy.resources.builders.endpoints import fixed_endpoint, load_assignment
from txconsul.features.envoy.resources.builders.filters import http_connection_manager
from txconsul.features.envoy.resources.builders.listeners import add_listener, listener_name
from txconsul.features.envoy.resources.builders.routes import inline_routes
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.bind_addresses import default_host
from txconsul.features.envoy.resources.output import Output
from txconsul.language.ip_addresses import LOOPBACK_IPV4, LOOPBACK_IPV6
from txconsul.records.catalog.services import ExposePath

declare("""
FilterChainMatch: 6 source_prefix_ranges CidrRange*
CidrRange: 1 address_prefix, 2 prefix_len UInt32Value
""")

_HTTP2 = ("http2", "grpc")
_LOOPBACK = ("127.0.0.0/8", "::1")
#: The pages of Envoy's admin interface that a registration may expose. They only show readiness and metrics.
_PUBLIC_PAGES = ("/ready", "/stats", "/stats/prometheus")
_NOT_ALPHANUMERIC = re.compile("[^a-zA-Z0-9]+")


def add_local_cluster(out: Output, proxy: Proxy) -> None:
    """Add the cluster of the service."""
    if (custom := parse_setting(out, LOCAL_CLUSTER, "Cluster", proxy.settings.local_cluster_json)) is not None:
        add_custom_cluster(out, custom, LOCAL)
        if proxy.settings.local_connect_timeout:
            out.missing(f"the cluster of {LOCAL_CLUSTER} does not get local_connect_timeout_ms")
    else:
        targets = _without_admin(out, proxy, "the service", _with_fallback(proxy, _local_address(proxy)))
        _add_cluster(out, proxy, LOCAL, targets, proxy.settings.protocol)


def local_action(settings: ProxySettings, cluster: str, default_timeout: str | None = None) -> Message:
    """Envoy's C{RouteAction} for requests to the service. @param default_timeout: None for Envoy's default."""
    request, idle = settings.local_request_timeout, settings.local_idle_timeout
    return {
        "cluster": cluster,
        "timeout": default_timeout if request is None else duration(request),
        "idle_timeout": None if idle is None else duration(idle),
    }


def _this_host(proxy: Proxy) -> str:
    return LOOPBACK_IPV6 if proxy.options.dual_stack else LOOPBACK_IPV4


def _local_address(proxy: Proxy) -> Message:
    config = proxy.service.proxy
    if config.local_service_socket_path:
        return {"pipe": {"path": config.local_service_socket_path}}
    return address(config.local_service_address or _this_host(proxy), config.local_service_port)


def _with_fallback(proxy: Proxy, target: Message) -> list[Message]:
    """Return the addresses that Envoy tries in turn. Many programs only use IPv4."""
    socket = target.get("socket_address")
    if proxy.options.dual_stack and socket and socket["address"] == LOOPBACK_IPV6:
        return [target, address(LOOPBACK_IPV4, socket["port_value"])]
    return [target]


def _without_admin(out: Output, proxy: Proxy, subject: str, targets: list[Message]) -> list[Message]:
    """Return the addresses that do not lead to Envoy's admin interface, and log the others."""
    allowed = []
    for target in targets:
        socket = target.get("socket_address")
        host, port = (socket["address"], socket["port_value"]) if socket else (target["pipe"]["path"], None)
        if proxy.admin and (why := proxy.admin.refusal(host, port)):
            out.problem(f"an address of {subject} is left out: {why}")
        else:
            allowed.append(target)
    return allowed


def _add_cluster(out: Output, proxy: Proxy, name: str, targets: list[Message], protocol: str) -> None:
    connections = proxy.settings.max_inbound_connections
    cluster = Cluster(
        name=name,
        protocol=protocol,
        connect_timeout=proxy.settings.local_connect_timeout,
        limits={"max_connections": connections} if connections else {},
    )
    nowhere = {"type": "STATIC", "load_assignment": load_assignment(name)}
    add_cluster(out, cluster, fixed_endpoint(name, *targets) if targets else nowhere)


def add_exposed_paths(out: Output, proxy: Proxy, paths: Sequence[ExposePath]) -> None:
    """Add a listener for each path, and a cluster for each other port of the service."""
    http1_ports = {path.local_path_port for path in paths if path.protocol not in _HTTP2}
    for path in paths:
        cluster = f"exposed_cluster_{path.local_path_port}"
        if _uses_local_cluster(proxy, path):
            cluster = LOCAL
        elif path.protocol in _HTTP2 and path.local_path_port in http1_ports:
            cluster += "_http2"
        out.part(_add_exposed_path, f"exposed path {path.path} at port {path.listener_port}", proxy, path, cluster)


def _uses_local_cluster(proxy: Proxy, path: ExposePath) -> bool:
    """A check keeps its version of HTTP, whatever the service's protocol is."""
    has_same_version = (path.protocol in _HTTP2) == (proxy.settings.protocol in _HTTP2)
    is_service_port = path.local_path_port == proxy.service.proxy.local_service_port
    return is_service_port and (has_same_version or not path.parsed_from_check)


def _add_exposed_path(out: Output, proxy: Proxy, path: ExposePath, cluster: str) -> None:
    if cluster != LOCAL:
        is_service_port = path.local_path_port == proxy.service.proxy.local_service_port
        target = _local_address(proxy) if is_service_port else address(_this_host(proxy), path.local_path_port)
        targets, host = _with_fallback(proxy, target), proxy.service.proxy.local_service_address
        if not is_service_port and is_ip(host) and (own := address(host, path.local_path_port)) not in targets:
            targets.insert(0, own)  # loopback stays as a fallback, for a path that is served only there
        # All paths of one port share a cluster, so a path with a refused address must get no listener.
        if path.path not in _PUBLIC_PAGES and _without_admin(out, proxy, f"the path {path.path}", targets) != targets:
            return
        _add_cluster(out, proxy, cluster, targets, path.protocol)
    letters = _NOT_ALPHANUMERIC.sub("", path.path)
    prefix, bind_address = f"exposed_path_{letters}", address(default_host(proxy), path.listener_port)
    if proxy.lacks_defaults:
        out.closed(listener_name(prefix, bind_address), DEFAULTS_UNKNOWN)
        return
    name = f"exposed_path_filter_{letters}_{path.listener_port}"
    routes = inline_routes(name, [{"match": {"path": path.path}, "route": local_action(proxy.settings, cluster)}])
    chain: Message = {"filters": [http_connection_manager(out, name, path.protocol, routes, is_traced=False)]}
    if path.parsed_from_check:
        chain["filter_chain_match"] = {"source_prefix_ranges": _agent_ranges(proxy)}
    add_listener(out, prefix, bind_address, [chain], INBOUND)


def _agent_ranges(proxy: Proxy) -> list[Message]:
    """
    The addresses from which the agent connects. If the proxy's address is one of the agent's machine, it is also the
    source. Only those of the listener's family count: without IPv6 in the kernel, Envoy rejects such ranges.
    """
    own = [host for host in (proxy.agent_address, proxy.service.address) if is_ip(host)]
    networks = [*map(ip_network, _LOOPBACK), *(ip_network(host) for host in own if not ip_address(host).is_loopback)]
    versions = {6 if ":" in host else 4 for host in bound_hosts(default_host(proxy))}
    return [
        {"address_prefix": str(network.network_address), "prefix_len": network.prefixlen}
        for network in dict.fromkeys(networks)
        if network.version in versions
    ]
