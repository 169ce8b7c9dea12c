"""
Which addresses the checks of external nodes may reach.

Any token that may write a node or service can define such a check, and read its output. So the rule is applied to each
address that is connected to, after its name was resolved.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, ip_network

from twisted.internet.defer import Deferred, fail
from twisted.internet.error import ConnectError
from twisted.internet.interfaces import IListeningPort, IProtocol, IProtocolFactory
from zope.interface import implementer

from txconsul.interfaces import INetwork
from txconsul.language.ip_addresses import parse_ip, unmapped
from txconsul.net.dialing import CannotDial, DialTarget
from txconsul.net.reactor import parse_description

_SETTING = "external_checks.allowed_cidrs"
#: No host has these addresses. The unspecified ones lead to the agent's own machine.
_NO_HOSTS = [*map(ip_network, ("0.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32", "::/128", "ff00::/8"))]
#: These are reached only if the setting names them. The last three are metadata services of clouds.
_LOCAL = {
    ip_network(network): what
    for what, networks in {
        "a loopback address": ("127.0.0.0/8", "::/96"),
        "a link-local address": ("169.254.0.0/16", "fe80::/10", "64:ff9b::169.254.0.0/112"),
        "a metadata service": ("100.100.100.200/32", "168.63.129.16/32", "fd00:ec2::/32"),
    }.items()
    for network in networks
}
#: The most addresses of one name that are tried.
_ATTEMPTS_MAX = 4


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
        for local, what in _LOCAL.items():
            if address in local and not any(network.prefixlen >= local.prefixlen for network in listed):
                return f"{address} is {what}, and {_SETTING} does not list it"
        return "" if listed or not self._allowed else f"{address} is not in {_SETTING}"


@implementer(INetwork)
class RestrictedNetwork:
    """
    The network of one check. It resolves names only to allowed addresses, and connects only to those.

    @ivar refusal: why it has refused an attempt. Its user clears it.
    """

    def __init__(self, network: INetwork, rule: AddressRule, timeout: float) -> None:
        """@param timeout: seconds that the addresses of a name share."""
        self.clock = network.clock
        self.refusal = ""
        self._network = network
        self._rule = rule
        self._timeout = timeout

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
        return self.resolve_all(name).addCallback(lambda addresses: addresses[0])

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """Connect to the endpoint string of a L{DialTarget}."""
        kind, _, named = parse_description(description)
        if kind != "tcp":
            return fail(self._refuse(f"{kind} sockets are not allowed"))
        return Deferred.fromCoroutine(self._connect(named["host"], int(named["port"]), factory))

    async def _connect(self, host: str, port: int, factory: IProtocolFactory) -> IProtocol:
        *others, last = (await self.resolve_all(host))[:_ATTEMPTS_MAX]
        seconds = max(int(self._timeout / (len(others) + 1)), 1)
        connected: Deferred[IProtocol]
        for address in others:
            connected = self._network.connect(f"{DialTarget(address, port).description()}:timeout={seconds}", factory)
            try:
                return await connected
            except ConnectError:
                continue
        connected = self._network.connect(DialTarget(last, port).description(), factory)
        return await connected

    def datagrams(self, description: str, receiver: object) -> Deferred[IListeningPort]:
        """See L{INetwork}. The UDP check sends only to the result of L{resolve}."""
        listening: Deferred[IListeningPort] = self._network.datagrams(description, receiver)
        return listening

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """A check accepts no connections."""
        return fail(self._refuse("a check cannot listen"))
