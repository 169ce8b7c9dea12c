"""
The TCP listeners of a sidecar proxy, and those that have the same port.

Envoy refuses a second listener at one address. It accepts one at a single address beside one at all addresses, but the
first then takes connections that are meant for the other.

Source: Consul's documentation of proxy registrations and of Envoy's proxy options.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from txconsul.language.host_port import join_address, split_address
from txconsul.language.ip_addresses import ANY_IPV4, ANY_IPV6, LOOPBACK_IPV4, LOOPBACK_IPV6, canonical_address
from txconsul.records.catalog.proxy_config import settings
from txconsul.records.catalog.services import ExposePath, NodeService, Upstream
from txconsul.records.weak_decode import read_value

#: The default port of a transparent proxy's outbound listener.
OUTBOUND_PORT = 15001
#: The settings with the addresses of listeners in the bootstrap configuration.
_BOOTSTRAP_ADDRESSES = ("envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_ready_bind_addr")
#: The default hosts of listeners with a dual stack. Each stands for two, so that programs can use either family.
DUAL_LOOPBACK, DUAL_ANY = "loopback of both families", "all addresses of both families"
_DUAL_HOSTS = {DUAL_LOOPBACK: (LOOPBACK_IPV6, LOOPBACK_IPV4), DUAL_ANY: (ANY_IPV6, ANY_IPV4)}


def loopback_host(dual_stack: bool) -> str:
    """The default host of listeners for the proxy's own service."""
    return DUAL_LOOPBACK if dual_stack else LOOPBACK_IPV4


def wildcard_host(dual_stack: bool) -> str:
    """The default host of listeners for other machines."""
    return DUAL_ANY if dual_stack else ANY_IPV4


def bound_hosts(host: str) -> tuple[str, ...]:
    """The addresses that a listener's host stands for."""
    return _DUAL_HOSTS.get(host) or (host,)


def uses_ipv6(registration: Mapping[str, Any]) -> bool:
    """
    Whether a proxy's registration in JSON has an IPv6 address, as by default each sidecar has with a dual stack. A
    service's token may read it, but not the agent's configuration.
    """
    hosts = (registration.get("Address"), (registration.get("Proxy") or {}).get("LocalServiceAddress"))
    return any(":" in (host or "") for host in hosts)


class ProxyListener(NamedTuple):
    """
    @ivar name: for messages.
    @ivar source: the upstream or exposed path that it serves, if any.
    """

    name: str
    host: str
    port: int
    source: Upstream | ExposePath | None = None

    def __str__(self) -> str:
        return f"{self.name} at {join_address(self.host, self.port)}"


class PortConflict(NamedTuple):
    """Two listeners with one port and a common address. The earlier one is more important."""

    earlier: ProxyListener
    later: ProxyListener

    @property
    def is_same_address(self) -> bool:
        """Whether only one of them can listen."""
        return self.earlier.host == self.later.host

    def __str__(self) -> str:
        return f"{self.later} has the same port as {self.earlier}"


def port_conflicts(
    service: NodeService, check_paths: Sequence[ExposePath] = (), *, dual_stack: bool = False
) -> Iterator[PortConflict]:
    """
    The conflicts among the listeners of a registration.

    @param check_paths: the checks that its agent sends through it.
    """
    by_address: dict[tuple[str, int], ProxyListener] = {}
    by_family: dict[tuple[str, int], ProxyListener] = {}
    for listener in listeners_of(service, check_paths, dual_stack=dual_stack):
        host, port = listener.host, listener.port
        wildcard = ANY_IPV6 if ":" in host else ANY_IPV4
        overlapping = by_family if host == wildcard else by_address
        if earlier := by_address.get((host, port)) or overlapping.get((wildcard, port)):
            yield PortConflict(earlier, listener)
        by_address.setdefault((host, port), listener)
        by_family.setdefault((wildcard, port), listener)


def listeners_of(
    service: NodeService, check_paths: Sequence[ExposePath] = (), *, dual_stack: bool = False
) -> list[ProxyListener]:
    """The listeners of a sidecar, the most important first. Those that the user's JSON replaces are left out."""
    if service.kind != "connect-proxy":
        return []
    return [
        listener._replace(host=canonical_address(host))
        for listener in _each_listener(service, check_paths, dual_stack)
        if listener.port
        for host in bound_hosts(listener.host)
    ]


def _each_listener(
    service: NodeService, check_paths: Sequence[ExposePath], dual_stack: bool
) -> Iterator[ProxyListener]:
    proxy, config = service.proxy, settings(service.proxy.config)
    host = str(config.get("bind_address") or service.address or wildcard_host(dual_stack))
    loopback = loopback_host(dual_stack)
    for name in filter(config.get, _BOOTSTRAP_ADDRESSES):
        with suppress(ValueError):  # a Unix socket, a variable, or invalid
            metrics_host, port = split_address(str(config[name]))
            yield ProxyListener(name, metrics_host or ANY_IPV4, port)
    if service.port and not config.get("envoy_public_listener_json"):
        with suppress(ValueError):  # then it stays closed
            port = read_value(int, config.get("bind_port"))
            yield ProxyListener("the sidecar's own listener", host, port or service.port)
    if proxy.mode == "transparent":
        port = proxy.transparent_proxy.outbound_listener_port or OUTBOUND_PORT
        yield ProxyListener("the outbound listener", loopback, port)
    for path in proxy.expose.paths or ():
        yield ProxyListener(f"the exposed path {path.path}", host, path.listener_port, path)
    for upstream in proxy.upstreams or ():
        if not upstream.local_bind_socket_path and not settings(upstream.config).get("envoy_listener_json"):
            name = f"the upstream {upstream.destination_name}"
            yield ProxyListener(name, upstream.local_bind_address or loopback, upstream.local_bind_port, upstream)
    for path in check_paths:
        yield ProxyListener(f"the exposed check {path.path}", host, path.listener_port, path)
