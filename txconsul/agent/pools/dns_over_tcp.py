"""
Resolve names over TCP first.

A DNS response over TCP has all addresses. One over UDP may be truncated, or limited by the server: Consul's own has
three. Joins are rare, so a second query does not matter.

Source: memberlist, whose C{Join} does this.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from random import SystemRandom

from txconsul.api.dns.message import AAAA, ANY, A, BadName, Malformed, Message, Question, decode, encode, make_name
from txconsul.api.dns.recursor import Recursor
from txconsul.api.dns.settings import DNSSettings
from txconsul.interfaces import INetwork

RESOLV_CONF = "/etc/resolv.conf"
PORT = 53

#: An address and a port.
Nameserver = tuple[str, int]


def first_nameserver(content: str) -> Nameserver | None:
    """
    Return the first server in a resolver's configuration (resolv.conf(5)).

    >>> first_nameserver("search example.com\\nnameserver 10.0.0.2\\nnameserver 10.0.0.3\\n")
    ('10.0.0.2', 53)
    """
    for line in content.splitlines():
        words = line.split()
        if len(words) > 1 and words[0] == "nameserver":
            return words[1], PORT
    return None


def system_nameserver(path: str = RESOLV_CONF) -> Nameserver | None:
    """Return the current first server of this machine's resolver; None if it has none."""
    try:
        return first_nameserver(Path(path).read_text(errors="replace"))
    except OSError:
        return None


async def resolve_over_tcp(network: INetwork, name: str, nameserver: Nameserver) -> list[str]:
    """
    Return all addresses of a fully qualified name, without duplicates. The list is empty if there is no response or no
    such name.

    @param name: with or without a dot at its end. A name without any dot is not queried, since only the resolver knows
        its search domains.
    """
    if "." not in name:
        return []
    try:
        question = Question(make_name(name), ANY)
        packet = encode(Message(recursion_desired=True, questions=[question]))
        settings = DNSSettings(datacenter="", recursors=(nameserver,))
        answer = await Recursor(network, settings, SystemRandom()).forward(packet, question, False)
        records = [] if answer is None else decode(answer).answer
    except BadName, Malformed:
        return []
    addresses: dict[str, None] = {}
    for record in records:
        packed_address = record.data[0] if record.data else b""
        if record.type == A and isinstance(packed_address, bytes) and len(packed_address) == 4:
            addresses[str(IPv4Address(packed_address))] = None
        elif record.type == AAAA and isinstance(packed_address, bytes) and len(packed_address) == 16:
            addresses[str(IPv6Address(packed_address))] = None
    return list(addresses)
