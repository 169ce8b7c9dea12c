"""An agent for twisted.web and treq that sends requests for C{http://web.service.consul/} through the mesh."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, gatherResults
from twisted.internet.interfaces import IProtocol, IProtocolFactory
from twisted.web.client import (  # type: ignore[attr-defined]  # it lists only some of its errors
    URI,
    Agent,
    HTTPConnectionPool,
    RequestNotSent,
    RequestTransmissionFailed,
    ResponseNeverReceived,
)
from twisted.web.http_headers import Headers
from twisted.web.iweb import IAgent, IBodyProducer, IResponse
from zope.interface import implementer

from txconsul.client import Client, Instance
from txconsul.client.endpoint import TIMEOUT, NoInstance
from txconsul.client.mesh.credentials import MeshIdentity
from txconsul.client.mesh.descriptions import client_on
from txconsul.client.mesh.dialing import dial_instance
from txconsul.client.mesh.ssl_contexts import MeshDestination
from txconsul.client.mesh.upstream_connections import CallerConnections
from txconsul.client.web.attempts import ATTEMPTS, WATCHES_MAX, Attempts, RequestOutline, ServiceFinder, check_address
from txconsul.client.web.instance_lists import Address
from txconsul.client.web.pools import IDLE_SECONDS, VerifiedPools
from txconsul.errors import Unavailable
from txconsul.net.dialing import CannotDial
from txconsul.net.reactor import ReactorNetwork
from txconsul.system.sockets import has_input

__all__ = ["MeshAgent"]

#: Idle connections that stay open to one instance.
IDLE_MAX = 20

_NOT_SENT = (CannotDial, RequestNotSent)
_CONNECTION_LOST = (RequestTransmissionFailed, ResponseNeverReceived)


@implementer(IAgent)
class MeshAgent:
    """
    Calls the services of the mesh by mutual TLS, and no other hosts.

    It chooses an instance for each request, and repeats a request at another one as the transports for httpx do. It
    keeps idle connections, so make one agent for all requests.
    """

    def __init__(
        self,
        reactor: Any,
        *,
        source: str,
        routing: bool | None = None,
        make_client: Callable[[], Client] | None = None,
        domain: str = "consul",
        attempts: int = ATTEMPTS,
        timeout: float = TIMEOUT,
    ) -> None:
        """
        The other arguments are as for L{ConsulTransport<txconsul.client.web.httpx.ConsulTransport>}.

        @param reactor: in a simulation, its clock.
        @param source: the caller's own service, whose certificate is presented.
        @param make_client: makes the client that follows the mesh. If that has a C{network}, the requests use it too.
        @param timeout: seconds for finding the instances, and for the connection to each.
        """
        client = make_client() if make_client else client_on(reactor)
        self._finder = ServiceFinder(
            source=source or "",  # without one, the finder would leave the mesh
            routing=routing,
            make_client=lambda: client,
            domain=domain,
            attempts=attempts,
            watches_max=WATCHES_MAX,
        )
        self._reactor = reactor
        self._connection = client._connection
        network = self._connection.network or ReactorNetwork(reactor)
        connections = CallerConnections(self._connection, MeshIdentity(source), network.clock)
        self._dial = partial(dial_instance, network, connections, seconds=timeout)
        self._domain = domain
        self._timeout = timeout
        self._pools = VerifiedPools(lambda name: _InstancePool(reactor), WATCHES_MAX)

    def request(
        self, method: bytes, uri: bytes, headers: Headers | None = None, bodyProducer: IBodyProducer | None = None
    ) -> Deferred[IResponse]:
        """
        See L{IAgent}.

        @return: fails with a C{ConnectError} that names the cause if no instance has accepted a connection, or the host
            is not a service. It can be cancelled.
        """
        return Deferred.fromCoroutine(self._request(method, uri, headers, bodyProducer))

    def close(self) -> Deferred[Any]:
        """End the subscriptions, and abort the idle connections. The agent can be used again."""
        self._finder.lists.close(wait=False)
        return gatherResults([pool.closeCachedConnections() for pool in self._pools.all()])

    async def _request(
        self, method: bytes, uri: bytes, headers: Headers | None, body: IBodyProducer | None
    ) -> IResponse:
        url = URI.fromBytes(uri)
        outline = RequestOutline(method.decode(), url.scheme.decode(), url.host.decode(), url.port, body is not None)
        try:
            attempts = await self._attempts(outline)
            address = attempts.first()
            send = partial(self._send, method, uri, _with_added(headers, attempts), body)
            while True:
                try:
                    return await send(_InstanceEndpoint(self._dial, attempts, address))
                except (*_NOT_SENT, *_CONNECTION_LOST) as error:
                    address = _next_address(attempts, error)
        except Unavailable as error:
            raise NoInstance("; ".join([str(error), *getattr(error, "__notes__", ())])) from None

    async def _attempts(self, outline: RequestOutline) -> Attempts:
        """Return the attempts for a request, as soon as the instances are known or the time is over."""
        if (attempts := self._finder.attempts(outline)) is None:
            example = f"http://web.service.{self._domain}/"
            raise Unavailable(f"{outline.scheme}://{outline.host}/ names no service in the mesh, as {example} does")
        if not attempts.ready.done():
            ready: Deferred[None] = Deferred()

            def fire() -> None:
                if not ready.called:
                    ready.callback(None)

            runtime = self._connection.runtime
            attempts.ready.add_done_callback(lambda _: runtime.call_outside(fire) or self._reactor.callFromThread(fire))
            await ready.addTimeout(self._timeout, self._reactor, lambda result, seconds: None)
        return attempts

    async def _send(
        self, method: bytes, uri: bytes, headers: Headers, body: IBodyProducer | None, endpoint: _InstanceEndpoint
    ) -> IResponse:
        agent = Agent.usingEndpointFactory(self._reactor, endpoint, self._pools.acquire(endpoint.destination))
        try:
            response: IResponse = await agent.request(method, uri, headers, body)
            return response
        finally:
            for pool in self._pools.release(endpoint.destination):
                pool.closeCachedConnections()


def _with_added(headers: Headers | None, attempts: Attempts) -> Headers:
    """Return a copy of the caller's headers, with those that an instance in the mesh expects."""
    result, added = Headers() if headers is None else headers.copy(), dict[str, str]()
    attempts.add_headers(added)
    for name, value in added.items():
        if not result.hasHeader(name):
            result.addRawHeader(name, value)
    return result


def _next_address(attempts: Attempts, error: Exception) -> Address:
    if any(reason.check(CancelledError) for reason in getattr(error, "reasons", ())):
        raise CancelledError() from None
    return attempts.after(error, is_unsent=isinstance(error, _NOT_SENT), is_lost=isinstance(error, _CONNECTION_LOST))


class _InstancePool(HTTPConnectionPool):
    """
    Finds a connection by the address of its instance, instead of the URL.

    It aborts the idle connections that it gives up, since the orderly end of TLS would wait for the instance.
    """

    maxPersistentPerHost = IDLE_MAX
    cachedConnectionTimeout = IDLE_SECONDS
    retryAutomatically = False  # Twisted would also repeat a DELETE, and at the same instance

    def getConnection(self, key: object, endpoint: Any) -> Deferred[Any]:
        idle = self._connections.get(endpoint.address, ())
        while idle and not self._is_usable(idle[0]):  # Twisted takes the first
            self._discard(endpoint.address, idle[0])
        return super().getConnection(endpoint.address, endpoint)

    def closeCachedConnections(self) -> Deferred[None]:
        transports = [connection.transport for idle in self._connections.values() for connection in idle]
        closed: Deferred[None] = super().closeCachedConnections()
        for transport in transports:
            transport.abortConnection()
        return closed

    def _is_usable(self, connection: Any) -> bool:
        """Return whether an idle connection is open and recent. The reactor may not have run for a long time."""
        tls = connection.transport
        if connection.state != "QUIESCENT" or not tls.is_usable or tls.transport.disconnecting:
            return False
        if self._timeouts[connection].getTime() < self._reactor.seconds():
            return False
        is_simulated = not hasattr(tls.transport, "fileno")
        return is_simulated or not has_input(tls.transport.fileno())  # only its end can arrive now

    def _putConnection(self, key: Any, connection: Any) -> None:
        if len(idle := self._connections.get(key, ())) == self.maxPersistentPerHost:
            self._discard(key, idle[0])
        super()._putConnection(key, connection)

    def _discard(self, key: Any, connection: Any) -> None:
        self._timeouts[connection].cancel()
        self._removeConnection(key, connection)

    def _removeConnection(self, key: Any, connection: Any) -> None:
        connection.transport.abortConnection()
        super()._removeConnection(key, connection)


class _InstanceEndpoint:
    """Connects to one instance and verifies it, whatever the URL."""

    def __init__(self, dial: Callable[..., Awaitable[IProtocol]], attempts: Attempts, address: Address) -> None:
        assert attempts.destination is not None
        self.destination: MeshDestination = attempts.destination
        self.address = address
        self._dial = dial

    def endpointForURI(self, uri: URI) -> _InstanceEndpoint:
        return self

    def connect(self, factory: IProtocolFactory) -> Deferred[IProtocol]:
        return Deferred.fromCoroutine(self._connect(factory))

    async def _connect(self, factory: IProtocolFactory) -> IProtocol:
        try:
            check_address(self.address)
        except ValueError as error:
            raise CannotDial(str(error)) from None
        credentials, service, datacenter, *_ = self.destination
        instance = Instance(service, "", *self.address, datacenter=datacenter)
        protocol: Any = await self._dial(credentials, instance, factory)
        with suppress(AttributeError, OSError):  # or a body would wait for the acknowledgement of its headers
            protocol.transport.setTcpNoDelay(True)
        return protocol  # type: ignore[no-any-return]
