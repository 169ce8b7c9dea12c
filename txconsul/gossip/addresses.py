"""
Parse the addresses of agents: C{10.0.0.1}, C{10.0.0.1:8301}, C{[fd00::1]:8301}, C{consul.example.com}.

Source: memberlist's documentation of C{Join}; the error messages are those of Go for such addresses.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.errors import RequestRefused
from txconsul.language.host_port import PORT_MAX, split_host_port
from txconsul.language.ip_addresses import parse_ip, unmapped


class BadAddress(RequestRefused):
    """The address is invalid. The text has the reason."""


class JoinAddress(NamedTuple):
    """
    @ivar node: the expected name of the node, which may precede the address with a slash; empty for any.
    @ivar host: an IP address, or a name.
    """

    node: str
    host: str
    port: int


def parse(text: str, default_port: int) -> JoinAddress:
    """
    Parse an address.

    @param default_port: used if the text has none.
    @raise BadAddress: it is invalid.

    >>> parse("[fd00::1]:8301", 1)
    JoinAddress(node='', host='fd00::1', port=8301)
    >>> parse("fd00::1", 1)
    JoinAddress(node='', host='fd00::1', port=1)
    """
    node, slash, rest = text.partition("/")
    if not slash:
        node, rest = "", text
    elif not node:
        raise BadAddress("empty node name provided")
    if not _has_port(rest):
        return JoinAddress(node, rest.strip("[]"), default_port)
    try:
        host, digits = split_host_port(rest)
    except ValueError as error:
        raise BadAddress(str(error)) from None
    if not (digits.isascii() and digits.isdigit()):
        raise BadAddress(f'strconv.ParseUint: parsing "{digits}": invalid syntax')
    significant = digits.lstrip("0") or "0"
    port = int(significant) if len(significant) <= len(str(PORT_MAX)) else PORT_MAX + 1
    if port > PORT_MAX:
        raise BadAddress(f'strconv.ParseUint: parsing "{digits}": value out of range')
    return JoinAddress(node, host, port)


def _has_port(text: str) -> bool:
    if text.startswith("["):
        return text.rfind(":") > text.rfind("]")
    return text.count(":") == 1  # several colons belong to an IPv6 address


def address_of(text: str) -> str | None:
    """
    Return an IP address in its canonical form, without a zone; None for any other string.

    >>> address_of("FD00:0::1"), address_of("fe80::1%eth0"), address_of("db1")
    ('fd00::1', 'fe80::1', None)
    """
    address = parse_ip(text.partition("%")[0])
    return None if address is None else str(unmapped(address))
