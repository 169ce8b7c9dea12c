"""
Addresses to bind, to listen on and to advertise.

Source: the address keys of Consul's "Agent configuration file reference".
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

import msgspec

from txconsul.configuration.host.network_interfaces import Interface
from txconsul.language.host_port import join_address
from txconsul.language.ip_addresses import parse_ip, unmapped

#: An argument of a plugin's endpoint string that may be a secret.
_SECRET_ARGUMENT = re.compile(r"(:\w*(?:pass|secret|token|key)\w*=)(?:[^:\\]|\\.)*", re.IGNORECASE)


class ListenAddress(msgspec.Struct, frozen=True):
    """
    Where something listens: a host and port, the path of a Unix socket, or an endpoint string. The latter also has
    host and port, or a path, if it names them.

    @ivar host: an IP address without brackets; empty for a Unix socket.
    @ivar description: the configured endpoint string, without C{haproxy:}; empty for other addresses.
    @ivar is_proxied: whether each connection begins with a PROXY header.
    """

    host: str = ""
    port: int = 0
    path: str = ""
    description: str = ""
    is_proxied: bool = False

    @property
    def is_unix(self) -> bool:
        return bool(self.path)

    @property
    def lacks_mode(self) -> bool:
        """Whether it is a Unix socket that the agent makes, and no endpoint string has its permissions."""
        return self.is_unix and ":mode=" not in self.description

    @property
    def is_inherited(self) -> bool:
        """Whether the socket belongs to the parent process, and outlives the agent."""
        return self.description.startswith("systemd:")

    def url(self) -> str:
        """The address with its scheme, or the endpoint string."""
        return str(self) if self.description else f"{'unix' if self.is_unix else 'tcp'}://{self}"

    def __str__(self) -> str:
        if self.description:
            return ("haproxy:" if self.is_proxied else "") + _SECRET_ARGUMENT.sub(r"\1hidden", self.description)
        if self.path:
            return self.path
        return join_address(self.host, self.port)

    def endpoint(self, unix_mode: str = "") -> str:
        """
        The Twisted endpoint string that listens here.

        @param unix_mode: octal permissions of a Unix socket, unless its endpoint string has some.
        """
        if self.path:
            description = self.description or f"unix:{escape_endpoint(self.path)}"
            return f"{description}:mode={unix_mode}" if unix_mode and self.lacks_mode else description
        return self.description or f"tcp:{self.port}:interface={escape_endpoint(self.host)}"

    def datagrams(self) -> str:
        """The description of a datagram socket for L{INetwork}."""
        return f"udp:{self.port}:interface={escape_endpoint(self.host)}"


def escape_endpoint(text: str) -> str:
    """Escape the characters that have a meaning in an endpoint string."""
    return re.sub(r"([\\:=])", r"\\\1", text)


def wildcard_last(addresses: Sequence[ListenAddress]) -> list[ListenAddress]:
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

    def addresses(self, key: str, text: str | None) -> list[ListenAddress]:
        """Expand and parse a setting with IP addresses (without ports) and Unix sockets, separated by spaces."""
        addresses = []
        for word in self.words(key, text):
            address = parse_address(word)
            if address is None:
                self.errors.append(f"{key}: invalid ip address: {word}")
                return []
            addresses.append(address)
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
                expanded.extend(self.words(key, text))
            elif text:
                expanded.append(text)
        return expanded

    def words(self, key: str, text: str | None) -> list[str]:
        """Expand the templates in a setting, and split it at spaces."""
        if not text or "{{" not in text:
            return (text or "").split()
        from txconsul.configuration.host.sockaddr import expand  # most configurations have no templates
        from txconsul.language.template.functions import BadTemplate

        try:
            return expand(text, self._interfaces).split()
        except BadTemplate as error:
            self.errors.append(f'{key}: error parsing "{text}": {error}')
            return []


def parse_address(word: str) -> ListenAddress | None:
    """Parse an IP address without a port, or C{unix://PATH}; None for anything else."""
    if word.startswith("unix://") and (path := word.removeprefix("unix://")):
        return ListenAddress(path=path)
    host = _normalize_ip(word)
    return None if host is None else ListenAddress(host)


def _normalize_ip(word: str) -> str | None:
    """The usual form of an IP address; None if it is not one, or has a zone."""
    address = parse_ip("::" if word == "[::]" else word)
    return None if address is None or "%" in word else str(unmapped(address))
