"""
The addresses of nodes and instances for clients here, or in another datacenter.

Source: Consul's documentation of C{translate_wan_addrs} and of tagged addresses.
"""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.records.catalog.services import ServiceAddress

_NONE: dict[str, str] = {}


def reachable_address(plain: str, tagged: Mapping[str, str] | None, far: bool, v4: bool = True, v6: bool = True) -> str:
    """
    Choose the address of a node or instance that a client can reach.

    @param plain: the address without a tag.
    @param tagged: addresses by their tags.
    @param far: the client is in another datacenter.
    @param v4: a tagged IPv4 address may be returned.
    @param v6: so may a tagged IPv6 address, which goes first.
    """
    tagged = tagged or _NONE
    own_v4, own_v6 = tagged.get("lan_ipv4", ""), tagged.get("lan_ipv6", "")
    if far:
        plain = tagged.get("wan", plain)
        own_v4 = tagged.get("wan_ipv4", own_v4)
        own_v6 = tagged.get("wan_ipv6", own_v6)
    return (v6 and own_v6) or (v4 and own_v4) or plain


def reachable_port(plain: int, tagged: Mapping[str, ServiceAddress] | None, far: bool) -> int:
    """The port of an instance: that of its C{wan} address if it has one and the client is in another datacenter."""
    wan = tagged.get("wan") if far and tagged else None
    return wan.port if wan is not None and wan.port else plain
