"""
A transport whose link can be cut from outside, as by a firewall. It uses only the public interfaces.

With C{cut directory=PATH}, the agent cannot reach a port while that directory has a file with the port's number as its
name. Datagrams are lost, new connections fail, and open ones break at their next use. Each packet costs a look at the
directory, so this is not for production.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from twisted.internet.defer import Deferred, fail
from twisted.internet.error import NoRouteError
from twisted.internet.protocol import DatagramProtocol
from twisted.plugin import IPlugin
from twisted.protocols.policies import ProtocolWrapper, WrappingFactory
from twisted.python.components import proxyForInterface
from zope.interface import implementer

from txconsul.interfaces import INetwork, ITransportProvider
from txconsul.language.endpoint_strings import parse_description
from txconsul.transports import TransportContext


@implementer(IPlugin, ITransportProvider)
class CutTransport:
    """The plugin."""

    name = "cut"

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
        """See L{ITransportProvider}."""
        if set(options) != {"directory"}:
            raise ValueError("it needs the option directory, and takes no other")
        return _Network(below, lambda port: os.path.exists(f"{options['directory']}/{port}"))


class _Network(proxyForInterface(INetwork, "below")):  # type: ignore[misc]
    """Stops what this agent initiates. The agents on the other side of a cut do the same."""

    def __init__(self, below: INetwork, is_cut: Callable[[int], bool]) -> None:
        self.below = below
        self._is_cut = is_cut

    def connect(self, description: str, factory: Any) -> Deferred[Any]:
        _, positional, named = parse_description(description)
        is_cut = partial(self._is_cut, int(named.get("port") or positional[-1]))
        if is_cut():
            return fail(NoRouteError(string="the link is cut"))
        connected: Deferred[_Connection] = self.below.connect(description, _Factory(factory, is_cut))
        return connected.addCallback(lambda connection: connection.wrappedProtocol)

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Any:
        return self.below.datagrams(description, _Datagrams(receiver, self._is_cut))


class _Connection(ProtocolWrapper):
    """Is the protocol of a connection, and the transport of the agent's protocol."""

    factory: Any
    transport: Any

    def dataReceived(self, data: bytes) -> None:
        if self.factory.is_cut():
            self.transport.abortConnection()
        else:
            super().dataReceived(data)

    def write(self, data: bytes) -> None:
        if self.factory.is_cut():
            self.transport.abortConnection()
        else:
            super().write(data)

    def writeSequence(self, data: Iterable[bytes]) -> None:
        self.write(b"".join(data))


class _Factory(WrappingFactory):
    noisy = False
    protocol = _Connection

    def __init__(self, factory: Any, is_cut: Callable[[], bool]) -> None:
        super().__init__(factory)
        self.is_cut = is_cut


class _Datagrams(DatagramProtocol):
    """Is the protocol of a UDP port, and the transport of the agent's receiver."""

    noisy = False
    transport: Any

    def __init__(self, receiver: Any, is_cut: Callable[[int], bool]) -> None:
        self._receiver = receiver
        self._is_cut = is_cut

    def __getattr__(self, name: str) -> Any:
        return getattr(self.transport, name)

    def startProtocol(self) -> None:
        self._receiver.makeConnection(self)

    def stopProtocol(self) -> None:
        self._receiver.doStop()

    def datagramReceived(self, datagram: bytes, addr: Any) -> None:
        self._receiver.datagramReceived(datagram, addr)

    def write(self, data: bytes, address: tuple[str, int]) -> None:
        if not self._is_cut(address[1]):
            self.transport.write(data, address)


transport = CutTransport()
