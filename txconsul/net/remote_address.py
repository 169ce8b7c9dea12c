"""Format the remote address of a connection."""

from __future__ import annotations

from typing import Any


def host_of(address: Any) -> str:
    """Return the host of a Twisted address; for other kinds of address, their text."""
    host: str = getattr(address, "host", None) or str(address)
    return host


def written(address: Any) -> str:
    """
    Format a Twisted address as C{host:port}.

    >>> from twisted.internet.address import IPv6Address
    >>> written(IPv6Address("TCP", "::1", 8300))
    '[::1]:8300'
    """
    host = getattr(address, "host", None)
    if host is None:
        return str(address)
    return f"[{host}]:{address.port}" if ":" in host else f"{host}:{address.port}"
