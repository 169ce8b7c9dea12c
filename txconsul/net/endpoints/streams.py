"""Endpoints that connect and listen on an C{INetwork}."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from typing import Any, Self

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import (
    IListeningPort,
    IProtocol,
    IProtocolFactory,
    IStreamClientEndpoint,
    IStreamServerEndpoint,
)
from twisted.internet.protocol import Factory
from zope.interface import implementer

from txconsul.interfaces import INetwork
from txconsul.net.host_names import parse_tcp


class _Endpoint:
    _wrappers: tuple[Callable[[Any], Any], ...] = ()

    def __init__(self, network: INetwork, description: str) -> None:
        self.network = network
        self.description = description

    def wrapped(self, wrapper: Callable[[Any], Any]) -> Self:
        """
        Return an endpoint with one more layer between the protocol and this endpoint.

        @param wrapper: gets a factory, and returns a L{twisted.protocols.policies.WrappingFactory} around it.
        """
        endpoint = copy(self)
        endpoint._wrappers = (wrapper, *self._wrappers)
        return endpoint

    def _wrap(self, factory: IProtocolFactory) -> IProtocolFactory:
        for wrapper in self._wrappers:
            factory = wrapper(_silence(factory))
        return _silence(factory)


def _silence(factory: Any) -> IProtocolFactory:
    """Keep a factory from logging its start and stop, which a client's does for each connection."""
    if isinstance(factory, Factory):
        factory.noisy = False
    return factory  # type: ignore[no-any-return]


@implementer(IStreamClientEndpoint)
class NetworkClientEndpoint(_Endpoint):
    """
    Connects on a network to a description, such as C{tcp:example.org:80}.

    @ivar host: the description's name or address; empty unless it is for TCP.
    @ivar port: its port; 0 unless it is for TCP.
    """

    def __init__(self, network: INetwork, description: str) -> None:
        super().__init__(network, description)
        target = parse_tcp(description)
        self.host, self.port = ("", 0) if target is None else (target.host, target.port)

    def connect(self, protocolFactory: IProtocolFactory) -> Deferred[Any]:
        """Return a Deferred of the factory's connected protocol. It can be cancelled."""
        connecting = maybeDeferred(lambda: self.network.connect(self.description, self._wrap(protocolFactory)))
        return connecting.addCallback(self._unwrap)

    def _unwrap(self, protocol: Any) -> IProtocol:
        for _ in self._wrappers:
            protocol = protocol.wrappedProtocol
        return protocol  # type: ignore[no-any-return]


@implementer(IStreamServerEndpoint)
class NetworkServerEndpoint(_Endpoint):
    """Listens on a network at a description, such as C{tcp:80:interface=10.0.0.1}."""

    def listen(self, protocolFactory: IProtocolFactory) -> Deferred[IListeningPort]:
        """Return a Deferred of the listening port."""
        return maybeDeferred(lambda: self.network.listen(self.description, self._wrap(protocolFactory)))
