"""
Which addresses the checks of external nodes may reach.

Any token that may write a node or service can define such a check, and read its output. So the rule is applied to each
address that is connected to, after its name was resolved.

The rule also applies to the IPv4 address within a mapped, NAT64, 6to4, Teredo or ISATAP address. It knows the metadata
services of Alibaba, Amazon, Azure, Google, Linode, Oracle, Scaleway and Volcano Engine, and all at link-local
addresses.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network

from twisted.internet.defer import Deferred, fail
from twisted.internet.interfaces import IListeningPort, IProtocol, IProtocolFactory
from zope.interface import implementer

from txconsul.interfaces import INetwork
from txconsul.language.ip_addresses import parse_ip, unmapped
from txconsul.net.dialing import CannotDial
from txconsul.net.host_names import NameConnector, datagram_address, parse_tcp

_SETTING = "external_checks.allowed_cidrs"
#: No host has these addresses. The unspecified ones lead to the agent's own machine.
_NO_HOSTS = [*map(ip_network, ("0.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32", "::/128", "ff00::/8"))]
#: The metadata services of clouds. They give the machine's credentials to anyone who asks.
_METADATA = (
    *("169.254.169.254", "169.254.170.2", "169.254.170.23", "fd00:ec2::/32"),  # Amazon; most others have the first
    *("100.100.100.200", "fd00:100::100:200"),  # Alibaba
    "168.63.129.16",  # Azure
    "fd20:ce::254",  # Google
    "fd00:a9fe:a9fe::1",  # Linode
    *("192.0.0.192", "fd00:c1::a9fe:a9fe"),  # Oracle
    *("169.254.42.42", "fd00:42::42"),  # Scaleway
    "169.254.0.23",  # Tencent
    "100.96.0.96",  # Volcano Engine
)
_METADATA_IPV4 = frozenset(IPv4Address(address) for address in _METADATA if ":" not in address)
#: These are reached only if the setting names them. The first network that has an address counts.
_LOCAL = {
    ip_network(network): what
    for what, networks in {
        "a loopback address": ("127.0.0.0/8", "::/96"),
        "a link-local address": ("169.254.0.0/16", "fe80::/10"),
        "a metadata service": _METADATA,
    }.items()
    for network in networks
}
#: The networks whose addresses end with an IPv4 address: those of NAT64, and of the older translation of RFC 2765.
_TRANSLATED = [*map(ip_network, ("64:ff9b::/96", "64:ff9b:1::/48", "::ffff:0:0:0/96"))]
#: What precedes the IPv4 address at the end of an ISATAP address.
_ISATAP = (b"\0\0\x5e\xfe", b"\2\0\x5e\xfe")


class AddressRule:
    """@param allowed: networks in CIDR notation; empty for all."""

    def __init__(self, allowed: Iterable[str]) -> None:
        self._allowed: list[IPv4Network | IPv6Network] = [*map(ip_network, allowed)]

    def refusal(self, text: str) -> str:
        """
        Why an IP address may not be reached; empty if it may.

        >>> AddressRule(["0.0.0.0/0"]).refusal("::ffff:127.0.0.1")
        '127.0.0.1 is a loopback address, and external_checks.allowed_cidrs does not list it'
        """
        parsed = parse_ip(text)
        address = None if parsed is None else unmapped(parsed)
        if address is None or any(address in network for network in _NO_HOSTS):
            return f"{text} is not the address of a host"
        listed = [network for network in self._allowed if address in network]
        for target, bit_offset in ((address, 0), *(_embedded(address) if isinstance(address, IPv6Address) else ())):
            local = next((network for network in _LOCAL if target in network), None)
            if local is not None and not any(network.prefixlen >= bit_offset + local.prefixlen for network in listed):
                subject = f"{address} leads to {target}, which" if bit_offset else address
                return f"{subject} is {_LOCAL[local]}, and {_SETTING} does not list it"
        return "" if listed or not self._allowed else f"{address} is not in {_SETTING}"


def _embedded(address: IPv6Address) -> Iterator[tuple[IPv4Address, int]]:
    """Yield each IPv4 address to which a translator or a tunnel may deliver, with the number of bits before it."""
    data = address.packed
    if any(address in network for network in _TRANSLATED) or data[8:12] in _ISATAP:
        yield IPv4Address(data[12:]), 96
    if address.sixtofour:
        yield address.sixtofour, 16
    if address.teredo:
        yield from zip(address.teredo, (32, 96), strict=True)
    # NAT64 may have any prefix, of six lengths, and skips the ninth byte (RFC 6052). An ordinary address can look like
    # that by chance, so only the exact addresses of metadata services count.
    data = data[:8] + data[9:]
    for byte_offset in (4, 5, 6, 7, 8, 11):
        if (target := IPv4Address(data[byte_offset : byte_offset + 4])) in _METADATA_IPV4:
            yield target, 8 * (byte_offset + (byte_offset > 4))


@implementer(INetwork)
class RestrictedNetwork:
    """
    The network of one check. It resolves names only to allowed addresses, and connects only to those.

    @ivar refusal: why it has refused an attempt. Its user clears it.
    """

    def __init__(self, network: INetwork, rule: AddressRule) -> None:
        self.clock = network.clock
        self.refusal = ""
        self._network = network
        self._rule = rule

    def _refuse(self, reason: str) -> CannotDial:
        self.refusal = reason
        return CannotDial(reason)

    def _only_allowed(self, addresses: list[str]) -> list[str]:
        allowed = [address for address in addresses if not self._rule.refusal(address)]
        if not allowed:
            raise self._refuse(self._rule.refusal(addresses[0]))
        return allowed

    def resolve_all(self, name: str) -> Deferred[list[str]]:
        """See L{INetwork}. It fails with L{CannotDial} if no address is allowed."""
        addresses: Deferred[list[str]] = self._network.resolve_all(name)
        return addresses.addCallback(self._only_allowed)

    def resolve(self, name: str) -> Deferred[str]:
        """See L{resolve_all}."""
        return self.resolve_all(name).addCallback(datagram_address)

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """Connect to the endpoint string of a L{DialTarget}."""
        if (target := parse_tcp(description)) is None:
            return fail(self._refuse(f"{description.partition(':')[0]} sockets are not allowed"))
        allowed = self.resolve_all(target.host)
        return NameConnector(target, factory, allowed, self._network.connect, self.clock).connected

    def datagrams(self, description: str, receiver: object) -> Deferred[IListeningPort]:
        """See L{INetwork}. The UDP check sends only to the result of L{resolve}."""
        listening: Deferred[IListeningPort] = self._network.datagrams(description, receiver)
        return listening

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """A check accepts no connections."""
        return fail(self._refuse("a check cannot listen"))
