"""
Parses the DNS names of the domain into lookups.

Source: Consul's page on DNS lookups: C{[TAG.]NAME.service[.DC]}, C{PORT.port.NAME.service[.DC]},
C{[TAG.]NAME.service.PORT.port[.DC]}, C{_NAME._TAG[.service][.DC]}, C{NAME.node[.DC]}, C{NAME.query[.DC]},
C{NAME.connect}, C{NAME.virtual}, C{NAME.ingress}, C{NAME.api-gateway} and C{HEX.addr[.DC]}, each below the domain;
RFC 1035 3.5 and RFC 3596 2.5 for names of addresses.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address
from typing import NamedTuple

import msgspec

#: The labels of a name, without the root.
Name = tuple[bytes, ...]
Address = IPv4Address | IPv6Address

_KINDS = frozenset({"service", "connect", "virtual", "ingress", "api-gateway", "node", "query", "addr"})
_ARPA = b"arpa"
#: The number of labels in the name of an address, by its domain.
_REVERSED_LABELS: dict[Name, int] = {(b"in-addr", _ARPA): 6, (b"ip6", _ARPA): 34}
_IPV4_DIGITS, _IPV6_DIGITS = 8, 32
_DIGITS = re.compile(r"[0-9a-f]+")


def lower_name(name: Name) -> Name:
    """A name in lower case, since names are compared without regard to it."""
    return tuple(map(bytes.lower, name))


class ParsedName(msgspec.Struct, frozen=True, gc=False):
    """
    The lookup that a name stands for.

    @ivar kind: C{service}, C{connect}, C{virtual}, C{ingress}, C{api-gateway}, C{node}, C{query} or C{addr}.
    @ivar name: of the service, node or query; of C{addr}, hexadecimal digits.
    @ivar datacenter: empty for the agent's own.
    @ivar peer: a cluster peer; may be empty.
    @ivar place: the last label, which is a peer in lookups of virtual addresses and a datacenter in others. It is also
        in C{datacenter}.
    @ivar port: the name of a port of a service; empty for the default port.
    """

    kind: str
    name: str
    tag: str = ""
    datacenter: str = ""
    peer: str = ""
    place: str = ""
    port: str = ""


class Zone(NamedTuple):
    """
    The domains of this server.

    @ivar domain: in lower case.
    @ivar alternative: in lower case; empty for none.
    """

    domain: Name
    alternative: Name

    def split(self, name: Name) -> tuple[Name, Name] | None:
        """
        Split a name into the part before the domain, and the domain; None if it is not in one of the domains. If both
        match, the longer one is used.
        """
        domain, alternative = self
        for zone in (alternative, domain) if len(alternative) > len(domain) else self:
            size = len(zone)
            if size and len(name) >= size and lower_name(name[-size:]) == zone:
                return name[:-size], name[-size:]
        return None


#: The labels that say what the label before them names, and the field for it.
_PLACES = {"dc": "datacenter", "peer": "peer"}


def _parse_location(labels: Sequence[str]) -> dict[str, str] | None:
    """
    The fields of L{ParsedName} for the labels after the kind: nothing, C{DC}, C{DC.dc} or C{PEER.peer}; None for
    anything else.
    """
    if len(labels) < 2:
        return {"datacenter": labels[0], "place": labels[0]} if labels else {}
    if len(labels) in (2, 4) and labels[-1] in _PLACES and labels[1] == labels[-1]:
        return {_PLACES[labels[-1]]: labels[-2]}
    return None


def parse(name: Name, for_srv: bool) -> ParsedName | None:
    """
    Parse a name; None if it is invalid.

    @param name: without the domain.
    @param for_srv: for a query of SRV records, where C{.service} is optional after labels that start with C{_}.
    """
    labels = _labels(name)
    for index in range(1, len(labels) - 2):
        # This comes first, since a port may have the name of a kind, such as "query".
        if labels[index] == "service" and labels[index + 2] == "port" and _KINDS.isdisjoint(labels[index + 3 :]):
            lookup = _parse_lookup("service", labels[:index], labels[index + 3 :])
            if lookup is not None:
                return msgspec.structs.replace(lookup, port=labels[index + 1])
    for index in range(len(labels) - 1, -1, -1):
        if labels[index] in _KINDS:
            return _parse_lookup(labels[index], labels[:index], labels[index + 1 :])
        if for_srv and labels[index].startswith("_"):
            return _parse_lookup("service", labels[: index + 1], labels[index + 1 :])
    return None


def parse_parent(name: Name) -> ParsedName | None:
    """
    Parse a name that is only the end of names for lookups, such as C{service.dc1} or C{_tcp.service}.

    @param name: without the domain.
    @return: its datacenter or peer, with an empty name; None for other names.
    """
    labels = _labels(name)
    if labels and labels[0].startswith("_"):
        del labels[0]
    kind = labels.pop(0) if labels and labels[0] in _KINDS else ""
    if kind in ("", "service") and "port" in labels[:2] and _KINDS.isdisjoint(labels[1:]):
        del labels[: labels.index("port") + 1]
    if len(labels) == 1 and (labels[0] in _PLACES or kind == "virtual"):  # there, the label names a peer
        return ParsedName(kind, "")
    location = _parse_location(labels)
    return None if location is None else ParsedName(kind, "", **location)


def _labels(name: Name) -> list[str]:
    return [label.decode("utf-8", "surrogateescape").lower() for label in name]


def _parse_lookup(kind: str, parts: list[str], rest: list[str]) -> ParsedName | None:
    if not parts:
        return None
    if kind == "addr":
        return ParsedName(kind, parts[0]) if len(parts) == 1 else None
    if kind == "query":
        if len(rest) > 1:
            return None
        has_underscores = len(parts) > 1 and parts[0].startswith("_") and parts[-1].startswith("_")
        name = ".".join(parts[:-1])[1:] if has_underscores else ".".join(parts)
        return ParsedName(kind, name, datacenter=rest[0] if rest else "")
    location = _parse_location(rest)
    if location is None:
        return None
    if kind == "node":
        return ParsedName(kind, ".".join(parts), **location)
    if kind == "service":
        if len(parts) == 2 and parts[0].startswith("_") and parts[1].startswith("_"):
            tag = parts[1][1:]
            return ParsedName(kind, parts[0][1:], "" if tag == "tcp" else tag, **location)
        if len(parts) == 3 and parts[1] == "port":
            return ParsedName(kind, parts[2], port=parts[0], **location)
        return ParsedName(kind, parts[-1], ".".join(parts[:-1]), **location)
    return ParsedName(kind, parts[-1], **location)


def address_of(digits: str) -> bytes | None:
    """The bytes of the address of C{HEX.addr}; None if the digits are invalid."""
    return bytes.fromhex(digits) if len(digits) in (_IPV4_DIGITS, _IPV6_DIGITS) and _DIGITS.fullmatch(digits) else None


def is_arpa(name: Name) -> bool:
    """Return whether a name is in C{arpa}."""
    return bool(name) and name[-1].lower() == _ARPA


def is_reverse(name: Name) -> bool:
    """Return whether a name is in one of the two domains for reverse lookups."""
    return is_arpa(name) and lower_name(name[-2:]) in _REVERSED_LABELS


def is_reversed_network(name: Name) -> bool:
    """Whether a name is the end of names for reverse lookups, such as C{10.in-addr.arpa}."""
    labels = lower_name(name)
    size = _REVERSED_LABELS.get(labels[-2:])
    if size is None:
        return labels == (_ARPA,)
    return len(labels) < size and reversed_address((b"0",) * (size - len(labels)) + labels) is not None


def reversed_address(name: Name) -> Address | None:
    """The address of a name for a reverse lookup; None if it is invalid or incomplete."""
    labels = lower_name(name)
    try:
        if labels[-2:] == (b"in-addr", _ARPA) and len(labels) == 6:
            return IPv4Address(".".join([label.decode("ascii") for label in labels[3::-1]]))
        if labels[-2:] == (b"ip6", _ARPA) and len(labels) == 34 and all(len(label) == 1 for label in labels[:32]):
            address = address_of(b"".join(labels[31::-1]).decode("ascii"))
            return None if address is None else IPv6Address(address)
    except ValueError:
        return None
    return None
