"""
Chooses the address of an agent's local ports.

A local port asks for no token and leads into another network. So only hosts that reach the agent's API may reach it.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from typing import NamedTuple

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.secured import is_loopback
from txconsul.language.ip_addresses import canonical_address, parse_ip
from txconsul.records.catalog.services import NodeService

_ANY_IPV4, _ANY_IPV6 = "0.0.0.0", "::"


class PortAddress(NamedTuple):
    """
    Where local ports are.

    @ivar interface: at which they listen.
    @ivar host: to which callers connect.
    @ivar is_restricted: whether the API is not there, so that only the agent's own services may connect.
    """

    interface: str
    host: str
    is_restricted: bool = False

    def admits(self, caller: str, containers: Callable[[], Container[str]]) -> bool:
        """Return whether a host may connect. @param containers: returns the agent's L{container_addresses}."""
        return not self.is_restricted or caller == self.host or is_loopback(caller) or caller in containers()


def port_address(configuration: AgentConfiguration, has_containers: bool) -> PortAddress:
    """
    Return one address of the API, if possible not on loopback.

    A proxy in another network namespace may use the API by a Unix socket, but does not reach the agent's loopback. If
    the API has no other address, the ports are at the agent's own address then.

    @param has_containers: whether L{container_addresses} finds any.
    """
    api = (
        *configuration.http_addresses,
        *configuration.https_addresses,
        *configuration.grpc_addresses,
        *configuration.grpc_tls_addresses,
    )
    hosts = [address.host for address in api if not address.is_unix]
    own = _own_host(configuration)
    for host in hosts:
        if host == _ANY_IPV6 or (host == _ANY_IPV4 and ":" not in own):
            return PortAddress(host, own)
        if host != _ANY_IPV4 and not is_loopback(host):
            return PortAddress(host, host)
    if has_containers and any(address.is_unix for address in api):
        return PortAddress(configuration.bind_address, own, is_restricted=True)
    loopback = next(filter(is_loopback, hosts), "127.0.0.1")
    return PortAddress(loopback, loopback)


def _own_host(configuration: AgentConfiguration) -> str:
    """Return the agent's address. An advertised one may belong to a router, which need not lead back here."""
    is_any = configuration.bind_address in (_ANY_IPV4, _ANY_IPV6)
    return configuration.advertise_address if is_any else configuration.bind_address


def container_addresses(configuration: AgentConfiguration, services: Iterable[NodeService]) -> set[str]:
    """Return the IP addresses of the agent's proxies and native services, except loopback and the agent's own."""
    in_mesh = (service.address for service in services if service.kind or service.connect.native)
    addresses = {canonical_address(host) for host in in_mesh if parse_ip(host) and not is_loopback(host)}
    return addresses - {configuration.advertise_address, configuration.bind_address}
