"""The base of transports that are two functions, which wrap Twisted's endpoints."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from twisted.application.service import IService
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import (
    IAddress,
    IListeningPort,
    IProtocol,
    IProtocolFactory,
    IReactorTime,
    IStreamClientEndpoint,
    IStreamServerEndpoint,
)
from twisted.internet.protocol import Protocol
from twisted.plugin import IPlugin
from twisted.python.components import proxyForInterface
from zope.interface import alsoProvides, implementer

from txconsul.interfaces import INetwork, ISinglePortNetwork, ITransportProvider
from txconsul.net.dial_errors import as_cancelled
from txconsul.net.endpoints import NetworkClientEndpoint, NetworkServerEndpoint
from txconsul.net.factory_wrapper import FactoryWrapper
from txconsul.system.reactor_types import IStreamTransport
from txconsul.transports.context import TransportContext
from txconsul.transports.framing import FramedNetwork
from txconsul.transports.framing.link import LAN_CONNECT_SECONDS, WAN_CONNECT_SECONDS
from txconsul.transports.providers import refuse_unknown_options

__all__ = ["EndpointTransport"]


@implementer(IPlugin, ITransportProvider)
class EndpointTransport:
    """
    Carries the links between agents over wrapped endpoints. A subclass has a C{name}, L{wrap_client} and
    L{wrap_server}. By default, datagrams travel by C{FramedNetwork}, and the link C{wan} uses a single port.

    @cvar option_names: the subclass's options. Others are refused, except C{max_connections} of C{FramedNetwork}.
    @cvar changes_bytes: set it to False if the other side gets exactly the bytes that the agent writes. The transport
        then has no C{FramedNetwork} and no single port, and datagrams pass unwrapped. So it talks to C{direct}, and can
        also carry the link C{clients}.
    """

    name: str
    option_names: Collection[str] = ()
    changes_bytes: bool = True

    def wrap_client(
        self,
        endpoint: NetworkClientEndpoint,
        options: Mapping[str, str],
        context: TransportContext,
        clock: IReactorTime,
    ) -> IStreamClientEndpoint:
        """Return the endpoint for one connection. The given one leads to the other agent's TCP port."""
        raise NotImplementedError("the transport has no wrap_client")

    def wrap_server(
        self,
        endpoint: NetworkServerEndpoint,
        options: Mapping[str, str],
        context: TransportContext,
        clock: IReactorTime,
    ) -> IStreamServerEndpoint:
        """Return the endpoint for one port. The given one listens on this agent's TCP port."""
        raise NotImplementedError("the transport has no wrap_server")

    def prepare(self, options: Mapping[str, str], context: TransportContext, clock: IReactorTime) -> object:
        """
        Return the object whose C{wrap_client} and C{wrap_server} one network uses; by default the plugin itself.

        Override it to check options, or to return a new object with the network's state. If that provides C{IService},
        the agent starts and stops it. This also validates configurations, so it must open nothing.

        @raise ValueError: an option is invalid.
        """
        return self

    def network(self, options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
        """See L{ITransportProvider}."""
        if context.link == "clients" and self.changes_bytes:
            raise ValueError("it is for links between agents")
        framing_options = ["max_connections"] if self.changes_bytes else []
        refuse_unknown_options(options, [*self.option_names, *framing_options])
        wrapper = self.prepare(options, context, below.clock)
        if not (hasattr(wrapper, "wrap_client") and hasattr(wrapper, "wrap_server")):
            raise ValueError("the transport is broken: prepare must return an object with wrap_client and wrap_server")
        network_class = _ServiceNetwork if IService.providedBy(wrapper) else _WrappedNetwork
        wrapped: INetwork = network_class(below, wrapper, options, context, is_framed=self.changes_bytes)
        if not self.changes_bytes:
            return wrapped
        network = FramedNetwork(wrapped, context, options)
        if (context.link, context.traffic) == ("wan", "gossip"):
            alsoProvides(network, ISinglePortNetwork)
        return network


class _WrappedNetwork(proxyForInterface(INetwork, "_below")):  # type: ignore[misc]
    """Connects and listens through the endpoints that a plugin returns."""

    def __init__(
        self, below: INetwork, wrapper: Any, options: Mapping[str, str], context: TransportContext, *, is_framed: bool
    ) -> None:
        self._below = below
        self._wrapper = wrapper
        self._arguments = options, context, below.clock
        self._is_framed = is_framed
        self._connect_seconds = WAN_CONNECT_SECONDS if context.link == "wan" else LAN_CONNECT_SECONDS

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        endpoint = NetworkClientEndpoint(self._below, description)
        connecting = maybeDeferred(lambda: self._wrapper.wrap_client(endpoint, *self._arguments).connect(factory))
        if not self._is_framed:  # FramedNetwork has the same time limit
            connecting.addErrback(as_cancelled).addTimeout(self._connect_seconds, self.clock)
        return connecting

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        endpoint, building = NetworkServerEndpoint(self._below, description), _AlwaysBuilding(factory)
        return maybeDeferred(lambda: self._wrapper.wrap_server(endpoint, *self._arguments).listen(building))


class _ServiceNetwork(_WrappedNetwork, proxyForInterface(IService, "_wrapper")):  # type: ignore[misc]
    """Passes its start and stop on to the plugin's object."""


@implementer(IProtocolFactory)
class _AlwaysBuilding(FactoryWrapper):
    """Refuses a connection by closing it, since Twisted's wrapping factories fail if they get no protocol."""

    def buildProtocol(self, addr: IAddress) -> IProtocol:
        protocol = self._factory.buildProtocol(addr)
        return _Refusal() if protocol is None else protocol


class _Refusal(Protocol):
    transport: IStreamTransport

    def connectionMade(self) -> None:
        self.transport.abortConnection()
