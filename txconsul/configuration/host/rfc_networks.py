"""
Networks for special purposes, by RFC, and go-sockaddr's notion of private and forwardable addresses.

Source: the RFCs; IANA's special-purpose address registries.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from functools import cache

IPInterface = ipaddress.IPv4Interface | ipaddress.IPv6Interface
IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network

_BY_RFC = {
    919: "255.255.255.255/32",
    1112: "224.0.0.0/4",
    1122: "0.0.0.0/8 127.0.0.0/8",
    1918: "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16",
    2544: "198.18.0.0/15",
    2765: "::ffff:0:0/96",
    2928: "2001::/16",
    3056: "2002::/16",
    3068: "192.88.99.0/24 2002:c058:6301::/120",
    3171: "224.0.0.0/4",
    3330: "0.0.0.0/8 10.0.0.0/8 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16"
    " 198.18.0.0/15 224.0.0.0/4 240.0.0.0/4",
    3849: "2001:db8::/32",
    3927: "169.254.0.0/16",
    4038: "::ffff:0:0/96",
    4193: "fc00::/7",
    4291: "::/96 ::ffff:0:0/96 fe80::/10 fec0::/10 ff00::/8",
    4380: "2001::/32",
    4773: "2001::/23",
    4843: "2001:10::/28",
    5180: "2001:200::/48",
    5735: "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24 198.18.0.0/15",
    5737: "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24",
    6052: "64:ff9b::/96",
    6333: "192.0.0.0/29",
    6598: "100.64.0.0/10",
    6666: "100::/64",
    # all special-purpose networks
    6890: "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24"
    " 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 ::1/128 ::/128"
    " 64:ff9b::/96 ::ffff:0:0/96 100::/64 2001::/23 2001:db8::/32 2002::/16 fc00::/7 fe80::/10",
    7335: "192.0.0.0/29",
}
_NOT_FORWARDED = (
    "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4"
    " ::1/128 ::/128 ::ffff:0:0/96 2001:db8::/32 2001:10::/28 fe80::/10"
)


@cache
def _parse_networks(text: str) -> tuple[IPNetwork, ...]:
    return tuple(map(ipaddress.ip_network, text.split()))


def networks_of(rfc: int) -> tuple[IPNetwork, ...]:
    """The networks that an RFC names; empty for an unknown RFC."""
    return _parse_networks(_BY_RFC.get(rfc, ""))


def _is_in_any(address: IPInterface, networks: Iterable[IPNetwork]) -> bool:
    return any(network.version == address.version and address.ip in network for network in networks)


def is_private(address: IPInterface) -> bool:
    """Whether an address is not a public one."""
    return _is_in_any(address, networks_of(6890))


def is_forwardable(address: IPInterface) -> bool:
    """Whether routers forward packets to an address."""
    return not _is_in_any(address, _parse_networks(_NOT_FORWARDED))
