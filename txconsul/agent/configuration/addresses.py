"""
Addresses to bind, to listen on and to advertise.

Source: the address keys of Consul's "Agent configuration file reference".
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Sequence

import msgspec

from txconsul.agent.configuration.host.network_interfaces import Interface
from txconsul.agent.configuration.host.sockaddr import expand
from txconsul.language.template.functions import BadTemplate


class Address(msgspec.Struct, frozen=True):
    """
    Where something listens: a host and port, or the path of a Unix socket.

    @ivar host: an IP address without brackets; empty for a Unix socket.
    """

    host: str = ""
    port: int = 0
    path: str = ""

    @property
    def is_unix(self) -> bool:
        return bool(self.path)

    def __str__(self) -> str:
        if self.path:
            return self.path
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def endpoint(self, unix_mode: str = "") -> str:
        """
        The Twisted endpoint string that listens here.

        @param unix_mode: octal permissions of a Unix socket.
        """
        if self.path:
            mode = f":mode={unix_mode}" if unix_mode else ""
            return f"unix:{_escape_endpoint(self.path)}{mode}"
        return f"tcp:{self.port}:interface={_escape_endpoint(self.host)}"

    def datagrams(self) -> str:
        """The description of a datagram socket for L{INetwork}."""
        return f"udp:{self.port}:interface={_escape_endpoint(self.host)}"


def _escape_endpoint(text: str) -> str:
    """Escape the characters that have a meaning in an endpoint string."""
    return re.sub(r"([\\:=])", r"\\\1", text)


def wildcard_last(addresses: Sequence[Address]) -> list[Address]:
    """Sort C{0.0.0.0} to the end: bound first, it would take the port from an IPv6 address."""
    return sorted(addresses, key=lambda address: address.host == "0.0.0.0")


def is_wildcard(text: str) -> bool:
    """Whether an address stands for all addresses of a machine, and so cannot be advertised."""
    return text in ("0.0.0.0", "::", "[::]")


class Expander:
    """
    Resolves addresses, which may be templates.

    @ivar errors: C{KEY: MESSAGE} for each invalid address; such addresses are left out.
    """

    def __init__(self, interfaces: Callable[[], Sequence[Interface]]) -> None:
        self._interfaces = interfaces
        self.errors: list[str] = []

    def addresses(self, key: str, text: str | None) -> list[Address]:
        """Expand and parse a setting with IP addresses (without ports) and Unix sockets, separated by spaces."""
        addresses = []
        for word in self._expand_and_split(key, text):
            if word.startswith("unix://"):
                addresses.append(Address(path=word.removeprefix("unix://")))
                continue
            host = _normalize_ip(word)
            if host is None:
                self.errors.append(f"{key}: invalid ip address: {word}")
                return []
            addresses.append(Address(host))
        return addresses

    def hosts(self, key: str, text: str | None) -> list[str]:
        """Expand and parse a setting with IP addresses. A Unix socket is an error."""
        addresses = self.addresses(key, text)
        if any(address.is_unix for address in addresses):
            self.errors.append(f"{key} cannot be a unix socket")
            return []
        return [address.host for address in addresses]

    def host(self, key: str, text: str | None) -> str:
        """Expand and parse a setting with one IP address. Empty if it is not set, or is invalid."""
        addresses = self.addresses(key, text)
        if len(addresses) > 1:
            self.errors.append(
                f"{key}: multiple addresses found: " + " ".join(address.host or address.path for address in addresses)
            )
            return ""
        if addresses and addresses[0].is_unix:
            self.errors.append(f"{key} cannot be a unix socket")
            return ""
        return addresses[0].host if addresses else ""

    def strings(self, key: str, strings: Sequence[str]) -> list[str]:
        """Expand a list of strings. A template may result in several; other strings are not split."""
        expanded: list[str] = []
        for text in strings:
            if "{{" in text:
                expanded.extend(self._expand_and_split(key, text))
            elif text:
                expanded.append(text)
        return expanded

    def _expand_and_split(self, key: str, text: str | None) -> list[str]:
        try:
            return expand(text or "", self._interfaces).split()
        except BadTemplate as error:
            self.errors.append(f'{key}: error parsing "{text}": {error}')
            return []


def _normalize_ip(word: str) -> str | None:
    """The usual form of an IP address; None if it is not one, or has a zone."""
    try:
        address = ipaddress.ip_address("::" if word == "[::]" else word)
    except ValueError:
        return None
    if isinstance(address, ipaddress.IPv6Address):
        if address.scope_id is not None:
            return None
        address = address.ipv4_mapped or address
    return str(address)


def make_addresses(configured: Sequence[Address], clients: Sequence[str], port: int) -> tuple[Address, ...]:
    """
    Return the addresses of one listener, such as HTTP or DNS.

    @param configured: the addresses configured for it; if there are none, C{clients} are used.
    @param port: 0 or less: the service does not listen.
    """
    if port <= 0:
        return ()
    addresses = configured or [Address(host) for host in clients]
    return tuple(address if address.is_unix else Address(address.host, port) for address in addresses)
