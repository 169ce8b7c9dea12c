"""
Sockets on C{0.0.0.0} accept IPv6, too, as Go's do. Their IPv4 peers keep their IPv4 addresses.

Source: RFC 3493, sections 3.7 and 5.3.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Callable
from contextlib import suppress

ANY_IPV4 = "0.0.0.0"
#: What an IPv6 socket puts before an IPv4 address.
MAPPED_PREFIX = "::ffff:"


def open_socket(
    kind: int, interface: str, port: int, bind: Callable[[socket.socket, tuple[object, ...]], None]
) -> socket.socket:
    """
    Create a socket for an address. C{0.0.0.0} gets only IPv4 if the machine has no IPv6, or if the port is in use at
    one of its IPv6 addresses.

    @param interface: an address of this machine, a link-local one with its zone; empty for all IPv4 addresses.
    @param bind: sets the options of the socket, and binds it to the given address.
    @raise OSError: the address is in use, or not of this machine.
    """
    if interface == ANY_IPV4:
        with suppress(OSError):
            return open_socket(kind, "::", port, bind)
    host = interface.partition("%")[0]
    new_socket = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
    try:
        if host == "::":  # the default depends on the machine
            new_socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        bind(new_socket, ipv6_socket_address(interface, port) if ":" in host else (host, port))
    except BaseException:
        new_socket.close()
        raise
    return new_socket


def ipv6_socket_address(address: str, port: int) -> tuple[str, int, int, int]:
    """
    Return an IPv6 address in the form of the socket module, which ignores a zone in the host.

    @param address: a link-local one has its zone, the name or the number of an interface.
    @raise OSError: no interface has this name.

    >>> ipv6_socket_address("fe80::1%2", 53), ipv6_socket_address("::1", 53)
    (('fe80::1', 53, 0, 2), ('::1', 53, 0, 0))
    """
    host, _, zone = address.partition("%")
    if re.fullmatch("[0-9]{0,9}", zone):
        return host, port, 0, int(zone or 0)
    return host, port, 0, socket.if_nametoindex(zone)


def strip_ipv4_mapping(host: str) -> str:
    """
    The address of a peer of an IPv6 socket, as the peer itself knows it.

    >>> strip_ipv4_mapping("::ffff:10.0.0.1"), strip_ipv4_mapping("::1"), strip_ipv4_mapping("::ffff:1:2:3")
    ('10.0.0.1', '::1', '::ffff:1:2:3')
    """
    return host.removeprefix(MAPPED_PREFIX) if "." in host else host
