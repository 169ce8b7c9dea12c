"""Chooses among the addresses of the network interfaces."""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.configuration.host.rfc_networks import is_private
from txconsul.system.network_interfaces import Interface, read_interfaces

__all__ = ["Interface", "private_ipv4", "public_ipv6", "read_interfaces"]


def private_ipv4(interfaces: Sequence[Interface]) -> list[str]:
    """The private IPv4 addresses of the interfaces that are up; those of loopback if there is no other interface."""
    return _addresses(interfaces, 4, private=True)


def public_ipv6(interfaces: Sequence[Interface]) -> list[str]:
    """The public IPv6 addresses of the interfaces that are up."""
    return _addresses(interfaces, 6, private=False)


def _addresses(interfaces: Sequence[Interface], version: int, *, private: bool) -> list[str]:
    up = [interface for interface in interfaces if interface.up]
    addresses = [interface.address for interface in up if not interface.loopback] or [address.address for address in up]
    return [str(address.ip) for address in addresses if address.version == version and is_private(address) is private]
