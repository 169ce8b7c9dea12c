"""
The addresses of nodes and instances for clients here, or in another datacenter.

Source: Consul's documentation of C{translate_wan_addrs} and of tagged addresses.
Departure: Consul chooses the address and the port separately, and prefers the tags that agents fill in with the plain
address. So it can return a private address with a public port. Here both come from one tag.
"""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.records.catalog.services import ServiceAddress

#: The tags that a client can use, in the order of preference, by whether it accepts IPv4 and IPv6.
_WAN_TAGS = {
    (True, True): ("wan_ipv6", "wan_ipv4", "wan"),
    (True, False): ("wan_ipv4", "wan"),
    (False, True): ("wan_ipv6", "wan"),
}


def reachable_address(plain: str, tagged: Mapping[str, str] | None, far: bool, v4: bool = True, v6: bool = True) -> str:
    """
    Choose the address of a node that a client can reach.

    @param plain: the address without a tag.
    @param tagged: addresses by their tags.
    @param far: the client is in another datacenter.
    @param v4: a tagged IPv4 address may be returned.
    @param v6: so may a tagged IPv6 address, which goes first.
    """
    if not tagged:
        return plain
    tagged_v4, tagged_v6 = tagged.get("lan_ipv4", ""), tagged.get("lan_ipv6", "")
    if far:
        for tag in _WAN_TAGS[v4, v6]:
            if tagged.get(tag, "") not in ("", plain):
                return tagged[tag]
        tagged_v4, tagged_v6 = tagged.get("wan_ipv4", tagged_v4), tagged.get("wan_ipv6", tagged_v6)
    return (v6 and tagged_v6) or (v4 and tagged_v4) or plain


def reachable_instance(
    plain: str, port: int, tagged: Mapping[str, ServiceAddress] | None, far: bool, v4: bool = True, v6: bool = True
) -> tuple[str, int]:
    """
    Choose the address and the port of an instance; see L{reachable_address}. An empty address stands for its node's.

    A WAN tag that only repeats the plain address and port is not preferred: agents add those to each registration.
    """
    if not tagged:
        return plain, port
    if far:
        wan = tagged.get("wan")
        for tag in _WAN_TAGS[v4, v6]:
            own = tagged.get(tag)
            if own is not None and (own.address or own.port) and (own.address, own.port or port) != (plain, port):
                return own.address, own.port or (wan.port if wan is not None else 0) or port
    addresses = {tag: own.address for tag, own in tagged.items()}
    return reachable_address(plain, addresses, far, v4, v6), port
