"""Twisted's HTTP agent on an C{INetwork}."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from twisted.internet.defer import AlreadyCalledError, Deferred
from twisted.internet.interfaces import IProtocol, IProtocolFactory, IStreamClientEndpoint, ITransport
from twisted.internet.protocol import Protocol, connectionDone
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.python.components import proxyForInterface
from twisted.python.failure import Failure
from twisted.web.client import URI, Agent, BrowserLikePolicyForHTTPS, HTTPConnectionPool
from twisted.web.error import SchemeNotSupported
from twisted.web.http_headers import Headers
from twisted.web.iweb import IAgent, IAgentEndpointFactory, IBodyProducer, IPolicyForHTTPS, IResponse
from zope.interface import implementer

from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import escape_argument
from txconsul.net.endpoints.streams import NetworkClientEndpoint
from txconsul.net.http_client.response_owner import ResponseOwner, current_owner
from txconsul.net.tls.system_trust import SYSTEM_AUTHORITIES, SystemTrustRoot

#: The TLS settings for a host and a port.
_default_tls = BrowserLikePolicyForHTTPS(SystemTrustRoot()).creatorForNetloc


@implementer(IStreamClientEndpoint)
class _AfterSystemAuthorities:
    """Creates an endpoint and connects it when the system's authorities have been read."""

    def __init__(self, network: INetwork, create: Callable[[], NetworkClientEndpoint]) -> None:
        self._network = network
        self._create = create

    def connect(self, protocolFactory: IProtocolFactory) -> Deferred[Any]:
        return SYSTEM_AUTHORITIES.after_reading(self._network.clock, lambda: self._create().connect(protocolFactory))


@implementer(IAgentEndpointFactory)
class _WebEndpoints:
    def __init__(self, network: INetwork, policy: IPolicyForHTTPS | None) -> None:
        self._network = network
        self._tls: Callable[..., Any] = _default_tls if policy is None else policy.creatorForNetloc

    def endpointForURI(self, uri: URI) -> IStreamClientEndpoint:
        if uri.scheme == b"https" and self._tls is _default_tls:
            return _AfterSystemAuthorities(self._network, partial(self._endpoint, uri))
        return self._endpoint(uri)

    def _endpoint(self, uri: URI) -> NetworkClientEndpoint:
        host = uri.host.strip(b"[]")
        description = f"tcp:host={escape_argument(host.decode('ascii'))}:port={uri.port}"
        endpoint = NetworkClientEndpoint(self._network, description)
        if uri.scheme == b"http":
            return endpoint
        if uri.scheme != b"https":
            raise SchemeNotSupported(f"the scheme must be http or https, not {uri.scheme!r}")
        tls = self._tls(host.removesuffix(b"."), uri.port)
        return endpoint.wrapped(partial(TLSMemoryBIOFactory, tls, True, clock=self._network.clock))


class _BodyReceiver(Protocol):
    """Passes a body to a protocol. Requests that follow from the body's end get the same owner."""

    def __init__(self, protocol: IProtocol, owner: ResponseOwner) -> None:
        self._protocol = protocol
        self._owner = owner

    def makeConnection(self, transport: ITransport) -> None:
        self._protocol.makeConnection(transport)

    def dataReceived(self, data: bytes) -> None:
        self._protocol.dataReceived(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        with suppress(AlreadyCalledError):  # readBody fires its Deferred even after that was cancelled
            self._owner.run(self._protocol.connectionLost, reason)


class _Response(proxyForInterface(IResponse)):  # type: ignore[misc]
    """Belongs to the call that reads its body, and until then to the call that has requested it."""

    def __init__(self, original: Any, owner: ResponseOwner | None) -> None:
        self.original = original
        self._owner = owner
        # Twisted has no public way to abort a response, and with TLS an orderly close waits for the server.
        # This proxy has the transport only until the response ends, so a reused connection is never closed.
        self._proxy = original._transport
        if owner is not None:
            owner.add(self)

    def is_unfinished(self) -> bool:
        return self._proxy._producer is not None

    def abort(self) -> None:
        if self.is_unfinished():
            self._proxy._producer.abortConnection()

    def deliverBody(self, protocol: IProtocol) -> None:
        if (reader := current_owner()) is not None:
            if self._owner is not None:
                self._owner.remove(self)
            self._owner = reader
            reader.add(self)
        self.original.deliverBody(protocol if self._owner is None else _BodyReceiver(protocol, self._owner))


class _Agent(Agent):
    """Gives each response to its L{ResponseOwner}. Requests of its callbacks, such as redirects, get the same owner."""

    def request(
        self, method: bytes, uri: bytes, headers: Headers | None = None, bodyProducer: IBodyProducer | None = None
    ) -> Deferred[IResponse]:
        owner = current_owner()
        pending: Deferred[Any] = super().request(method, uri, headers, bodyProducer).addCallback(_Response, owner)
        if owner is None:
            return pending
        result: Deferred[IResponse] = Deferred(lambda _: pending.cancel())
        pending.addBoth(lambda outcome: None if result.called else owner.run(result.callback, outcome))
        return result


def http_agent(
    network: INetwork, policy: IPolicyForHTTPS | None = None, pool: HTTPConnectionPool | None = None
) -> IAgent:
    """
    Return Twisted's C{Agent} for HTTP and HTTPS on a network. This opens nothing.

    If a call of a plugin is cancelled, such as a run of a check or a login, its unfinished responses are closed.
    If several calls share a lock, wait for it with C{async with}, so that each response is attributed to its own call.

    @param policy: verifies servers; by default their names, with the system's CAs. For other CAs, pass
        C{BrowserLikePolicyForHTTPS(trustRoot)}.
    @param pool: keeps connections open, until its owner closes them. Without it, each request has its own.
    """
    agent: IAgent = _Agent.usingEndpointFactory(network.clock, _WebEndpoints(network, policy), pool)
    return agent
