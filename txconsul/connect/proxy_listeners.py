"""
The TCP listeners of a sidecar proxy, and those that have the same port.

Envoy refuses a second listener at one address. It accepts one at a single address beside one at all addresses, but the
first then takes connections that are meant for the other.

Source: Consul's documentation of proxy registrations and of Envoy's proxy options.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from txconsul.language.host_port import join_address, split_address
from txconsul.language.ip_addresses import canonical_address
from txconsul.records.catalog.services import ExposePath, NodeService, Upstream

#: The default port of a transparent proxy's outbound listener.
OUTBOUND_PORT = 15001
#: The settings with the addresses of listeners in the bootstrap configuration.
_BOOTSTRAP_ADDRESSES = ("envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_ready_bind_addr")
_LOOPBACK, _ANY_IPV4, _ANY_IPV6 = "127.0.0.1", "0.0.0.0", "::"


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


def port_conflicts(service: NodeService, check_paths: Sequence[ExposePath] = ()) -> Iterator[PortConflict]:
    """
    The conflicts among the listeners of a registration.

    @param check_paths: the checks that its agent sends through it.
    """
    by_address: dict[tuple[str, int], ProxyListener] = {}
    by_family: dict[tuple[str, int], ProxyListener] = {}
    for listener in listeners_of(service, check_paths):
        host, port = listener.host, listener.port
        wildcard = _ANY_IPV6 if ":" in host else _ANY_IPV4
        overlapping = by_family if host == wildcard else by_address
        if earlier := by_address.get((host, port)) or overlapping.get((wildcard, port)):
            yield PortConflict(earlier, listener)
        by_address.setdefault((host, port), listener)
        by_family.setdefault((wildcard, port), listener)


def listeners_of(service: NodeService, check_paths: Sequence[ExposePath] = ()) -> list[ProxyListener]:
    """The listeners of a sidecar, the most important first. Those that the user's JSON replaces are left out."""
    if service.kind != "connect-proxy":
        return []
    return [
        listener._replace(host=canonical_address(listener.host))
        for listener in _each_listener(service, check_paths)
        if listener.port
    ]


def _each_listener(service: NodeService, check_paths: Sequence[ExposePath]) -> Iterator[ProxyListener]:
    proxy, config = service.proxy, _by_lower_name(service.proxy.config)
    host = str(config.get("bind_address") or service.address or _ANY_IPV4)
    for name in filter(config.get, _BOOTSTRAP_ADDRESSES):
        with suppress(ValueError):  # a Unix socket, a variable, or invalid
            metrics_host, port = split_address(str(config[name]))
            yield ProxyListener(name, metrics_host or _ANY_IPV4, port)
    if service.port and not config.get("envoy_public_listener_json"):
        with suppress(ValueError, OverflowError):  # then it stays closed
            port = int(float(str(config.get("bind_port") or 0)))
            yield ProxyListener("the sidecar's own listener", host, port or service.port)
    if proxy.mode == "transparent":
        port = proxy.transparent_proxy.outbound_listener_port or OUTBOUND_PORT
        yield ProxyListener("the outbound listener", _LOOPBACK, port)
    for path in proxy.expose.paths or ():
        yield ProxyListener(f"the exposed path {path.path}", host, path.listener_port, path)
    for upstream in proxy.upstreams or ():
        if not upstream.local_bind_socket_path and not _by_lower_name(upstream.config).get("envoy_listener_json"):
            name = f"the upstream {upstream.destination_name}"
            yield ProxyListener(name, upstream.local_bind_address or _LOOPBACK, upstream.local_bind_port, upstream)
    for path in check_paths:
        yield ProxyListener(f"the exposed check {path.path}", host, path.listener_port, path)


def _by_lower_name(config: Mapping[str, object] | None) -> dict[str, object]:
    return {name.lower(): value for name, value in (config or {}).items()}
