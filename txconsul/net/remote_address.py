"""Format the remote address of a connection."""

from __future__ import annotations

from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.interfaces import IAddress


def host_of(address: IAddress) -> str:
    """Return the host of a Twisted address; for other kinds of address, their string form."""
    return getattr(address, "host", None) or str(address)


def format_address(address: IAddress) -> str:
    """
    Format a Twisted address as C{host:port}.

    >>> format_address(IPv6Address("TCP", "::1", 8300))
    '[::1]:8300'
    """
    if not isinstance(address, (IPv4Address, IPv6Address)):
        return str(address)
    host = address.host
    return f"[{host}]:{address.port}" if ":" in host else f"{host}:{address.port}"
