"""IP addresses as text."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address

LOOPBACK_IPV4, LOOPBACK_IPV6 = "127.0.0.1", "::1"
#: The hosts of listeners at all addresses.
ANY_IPV4, ANY_IPV6 = "0.0.0.0", "::"


def parse_ip(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address; None for any other text."""
    try:
        return ip_address(text)
    except ValueError:
        return None


def unmapped(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """The IPv4 address that is mapped into an IPv6 address, as Go sees it. Any other is returned unchanged."""
    return getattr(address, "ipv4_mapped", None) or address


def canonical_address(host: str) -> str:
    """
    An IPv6 address in its shortest form, or as IPv4 if it is mapped. Anything else is returned unchanged.

    >>> canonical_address("2001:DB8:0::1"), canonical_address("::ffff:10.0.0.1"), canonical_address("DB.example")
    ('2001:db8::1', '10.0.0.1', 'DB.example')
    """
    if ":" not in host:
        return host
    try:
        address = IPv6Address(host)
    except ValueError:
        return host
    return str(address.ipv4_mapped or address)
