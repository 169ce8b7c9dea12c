"""
Virtual addresses of services in the mesh.

Source: Consul's documentation of transparent proxy; Consul's types ServiceVirtualIP and FreeVirtualIP.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network, IPv6Network

import msgspec

from txconsul.language.ip_addresses import parse_ip
from txconsul.records.base import Record, Uint

#: A virtual address is a number within both ranges. The second is the start of Consul's, which is 2000::/3.
_IPV4_RANGE, _IPV6_RANGE = IPv4Network("240.0.0.0/4"), IPv6Network("2000::/96")


class ServiceName(Record, frozen=True):
    """A service by name."""

    name: str = ""


class PeeredServiceName(Record, frozen=True):
    """A service, and the peer from which it was imported; empty for this cluster."""

    peer: str = ""
    service_name: ServiceName = ServiceName()


class ServiceVirtualIP(Record, frozen=True):
    """
    The virtual address of a service.

    @ivar ip: 16 bytes: the offset from the first virtual address.
    @ivar manual_ips: addresses assigned by an operator.
    """

    create_index: Uint = 0
    ip: bytes | None = None
    manual_ips: tuple[str, ...] | None = None
    modify_index: Uint = 0
    service: PeeredServiceName = PeeredServiceName()


class FreeVirtualIP(Record, frozen=True):
    """
    An address that can be assigned.

    @ivar is_counter: whether it is not a released address, but the highest one assigned so far.
    """

    ip: bytes | None = None
    is_counter: bool = False


class AssignServiceManualVIPsRequest(Record, frozen=True):
    """
    Assign an operator's virtual addresses to a service, replacing its previous ones.

    @ivar manual_vips: IPv4 addresses.
    """

    datacenter: str = ""
    manual_vips: tuple[str, ...] | None = msgspec.field(name="ManualVIPs", default=None)
    node_meta_filters: dict[str, str] | None = None
    peer_name: str = ""
    service: str = ""


class AssignServiceManualVIPsResponse(Record, frozen=True):
    """
    @ivar found: whether the service has an automatic virtual address, which is required.
    @ivar unassigned_from: the services that have lost some of these addresses.
    """

    found: bool = False
    unassigned_from: tuple[PeeredServiceName, ...] | None = None


def virtual_ipv4(number: int) -> str:
    """The IPv4 form of the virtual address with this number."""
    return str(IPv4Address((int(_IPV4_RANGE.network_address) + number) % 2**32))


def virtual_ipv6(number: int) -> str:
    """The IPv6 form of the virtual address with this number."""
    return str(_IPV6_RANGE[number])


def virtual_number(host: str) -> int | None:
    """The number of a virtual address in either form; None for any other text."""
    address = parse_ip(host)
    if address is None:
        return None
    network = _IPV4_RANGE if address.version == 4 else _IPV6_RANGE
    return int(address) - int(network.network_address) if address in network else None


def virtual_forms(host: str, *, dual_stack: bool) -> list[str]:
    """
    The forms of a virtual address that an agent uses: IPv4, and with a dual stack also IPv6. Any other is unchanged.

    >>> virtual_forms("240.0.0.17", dual_stack=True), virtual_forms("2000::11", dual_stack=False)
    (['240.0.0.17', '2000::11'], ['240.0.0.17'])
    """
    number = virtual_number(host) if dual_stack or ":" in host else None
    if number is None:
        return [host]
    return [virtual_ipv4(number), virtual_ipv6(number)] if dual_stack else [virtual_ipv4(number)]
