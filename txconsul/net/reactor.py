"""
L{ReactorNetwork}, a network on Twisted's endpoints; the reactor itself is in L{txconsul.system.epoll_reactor}.

It accepts all kinds of endpoint strings.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.defer import Deferred, fail, maybeDeferred, succeed
from twisted.internet.error import DNSLookupError
from twisted.internet.interfaces import IListeningPort, IProtocol, IProtocolFactory, IResolutionReceiver, ITCPTransport
from twisted.internet.protocol import DatagramProtocol
from zope.interface import implementer
lazy from twisted.internet.endpoints import clientFromString, serverFromString  # most agents need no endpoints

from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import parse_datagrams
from txconsul.net.host_names import NameConnector, datagram_address, parse_tcp

#: The largest datagram that can be received: the limit of UDP's length field.
DATAGRAM_BYTES_MAX = 65535


@implementer(IResolutionReceiver)
class _Addresses:
    """Collects the addresses of a name."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._hosts: dict[str, None] = {}
        self.addresses: Deferred[list[str]] = Deferred()

    def resolutionBegan(self, resolutionInProgress: object) -> None:
        """See L{IResolutionReceiver}."""

    def addressResolved(self, address: Any) -> None:
        self._hosts[address.host] = None

    def resolutionComplete(self) -> None:
        if self._hosts:
            self.addresses.callback(list(self._hosts))
        else:
            self.addresses.errback(DNSLookupError(f"no address found for {self._name}"))


def _no_delay(protocol: IProtocol) -> IProtocol:
    """Switch Nagle's algorithm off. With delayed acknowledgements, it holds a second small request back for 40 ms."""
    transport = getattr(protocol, "transport", None)
    if ITCPTransport.providedBy(transport):
        with suppress(OSError):  # Twisted's Unix sockets provide this interface, too
            transport.setTcpNoDelay(True)
    return protocol


@implementer(INetwork)
class ReactorNetwork:
    """
    An L{INetwork} over Twisted's endpoints.

    @param reactor: given to the endpoints; its C{seconds()} is monotonic.
    @param look_up: finds the addresses of a name, instead of the reactor's resolver.
    """

    def __init__(self, reactor: Any, look_up: Callable[[str], Deferred[list[str]]] | None = None) -> None:
        self._look_up = look_up
        self.clock = reactor

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        return maybeDeferred(lambda: serverFromString(self.clock, description).listen(factory))

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        if (target := parse_tcp(description)) is not None and target.is_name:
            return NameConnector(target, factory, self.resolve_all(target.host), self.connect, self.clock).connected
        return maybeDeferred(lambda: clientFromString(self.clock, description).connect(factory)).addCallback(_no_delay)

    def resolve(self, name: str) -> Deferred[str]:
        return self.resolve_all(name).addCallback(datagram_address)

    def resolve_all(self, name: str) -> Deferred[list[str]]:
        if isIPAddress(name) or isIPv6Address(name):
            return succeed([name])
        try:
            is_valid_name = b"\0" not in name.encode("idna")
        except UnicodeError:
            is_valid_name = False
        if not is_valid_name:  # Twisted's resolver would never call back.
            return fail(DNSLookupError(f"{name} is not a host name"))
        if self._look_up is not None:
            return self._look_up(name)
        receiver = _Addresses(name)
        self.clock.nameResolver.resolveHostName(receiver, name)
        return receiver.addresses

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        return maybeDeferred(self._datagrams, description, receiver)

    def _datagrams(self, description: str, receiver: DatagramProtocol) -> IListeningPort:
        port, interface = parse_datagrams(description)
        listening: IListeningPort = self.clock.listenUDP(port, receiver, interface, DATAGRAM_BYTES_MAX)
        return listening
