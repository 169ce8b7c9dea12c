"""A server endpoint that makes a program a service of the mesh, without a proxy."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, DeferredLock, maybeDeferred
from twisted.internet.endpoints import quoteStringArgument, serverFromString
from twisted.internet.interfaces import IAddress, IListeningPort, IProtocolFactory, IReactorCore, IStreamServerEndpoint
from twisted.logger import Logger
from zope.interface import implementer

from txconsul.client.client import Client
from txconsul.client.connection import ClientOptions
from txconsul.client.mesh.accepting import ADMISSION_SECONDS, AcceptingFactory
from txconsul.client.mesh.identity import MeshIdentity
from txconsul.client.mesh.local_agent import ProxyAgent
from txconsul.client.registration import DRAIN, TTL, Registration
from txconsul.net.interfaces import IReactor
from txconsul.net.reactor import ReactorNetwork

#: For the watches and authorizations of a port. They neither wait for the application's requests nor delay them.
_OPTIONS = ClientOptions(timeout=ADMISSION_SECONDS, idle_max=4, watches_max=1, is_blocking=False)

_log = Logger("txconsul.proxy")


@implementer(IStreamServerEndpoint)
class MeshServerEndpoint:
    """
    Wraps another endpoint in mutual TLS and intentions. The transports of its connections provide
    L{IMeshTransport<txconsul.client.mesh.accepting.IMeshTransport>}.
    """

    def __init__(
        self,
        client: Client,
        service: str,
        endpoint: IStreamServerEndpoint,
        *,
        id: str = "",
        address: str = "",
        tags: Sequence[str] = (),
        meta: Mapping[str, str] | None = None,
        drain: float = DRAIN,
        ttl: float = TTL,
    ) -> None:
        """
        The other arguments are as for L{Services.registered<txconsul.client.services.Services.registered>}.

        @param endpoint: where to listen. It must have an IP address and a port.
        @param address: by default that of the endpoint; that of the node if it listens on all.
        """
        self._client = client
        self._service = service
        self._endpoint = endpoint
        self._fields = {"ID": id, "Address": address, "Tags": tags, "Meta": dict(meta or {})}
        self._drain = drain
        self._ttl = ttl

    def listen(self, protocolFactory: IProtocolFactory) -> Deferred[IListeningPort]:
        """
        Bind at once. Connections are refused until the certificate has arrived, and then the instance is registered.

        @return: the port, which also has the C{registration}. Its C{stopListening} deregisters the instance first.
        """
        return Deferred.fromCoroutine(self._listen(protocolFactory))

    async def _listen(self, factory: IProtocolFactory) -> IListeningPort:
        ready: Deferred[None] = Deferred()

        def on_change() -> None:
            if identity.can_authorize and not ready.called:
                ready.callback(None)

        agent = ProxyAgent(self._client.network, self._client._connection.with_options(_OPTIONS))
        identity = MeshIdentity(agent, self._service, on_change)
        port = await self._endpoint.listen(AcceptingFactory(factory, identity, agent.network.clock))
        try:
            registration = self._registration(port.getHost())
        except Exception:
            await maybeDeferred(port.stopListening)
            raise
        return _MeshPort(port, agent, identity, ready, registration)

    def _registration(self, bound: Any) -> Registration:
        if not hasattr(bound, "port"):
            raise ValueError(f"mesh:{self._service} needs an endpoint with an IP address and a port, not {bound}")
        definition = {
            "Name": self._service,
            "ID": f"{self._service}-{bound.port}",
            "Address": "" if bound.host in ("0.0.0.0", "::") else bound.host,
            "Port": bound.port,
            "Connect": {"Native": True},
            **{name: value for name, value in self._fields.items() if value},
        }
        return Registration(self._client._connection, definition, self._drain, self._ttl)


@implementer(IListeningPort)
class _MeshPort:
    """A port that is registered while it listens. It also stops with the reactor, as Twisted's ports do."""

    def __init__(
        self,
        port: IListeningPort,
        agent: ProxyAgent,
        identity: MeshIdentity,
        ready: Deferred[None],
        registration: Registration,
    ) -> None:
        self.registration = registration
        self._port = port
        self._agent = agent
        self._identity = identity
        self._stopping = DeferredLock()
        self._reactor: Any = IReactorCore(agent.network.clock, None)
        self._trigger = self._reactor and self._reactor.addSystemEventTrigger("before", "shutdown", self._on_shutdown)
        identity.proxy_id = registration.id  # a native service is its own proxy
        identity.startService()
        self._registered = Deferred.fromCoroutine(self._stay_registered(ready))

    def getHost(self) -> IAddress:
        return self._port.getHost()

    def startListening(self) -> None:
        if not self._identity.running:
            raise RuntimeError("a port of the mesh cannot be started again: call the endpoint's listen")

    def stopListening(self) -> Deferred[None]:
        if self._trigger is not None:
            self._reactor.removeSystemEventTrigger(self._trigger)
        return self._on_shutdown()

    def _on_shutdown(self) -> Deferred[None]:
        self._trigger = None
        return self._stopping.run(self._stop)

    async def _stay_registered(self, ready: Deferred[None]) -> None:
        try:
            await ready
            _log.info("Accepting connections from the mesh for {service}", service=self._identity.service)
            await self.registration.hold()
        except CancelledError:
            pass
        except Exception:
            _log.failure("{id} is not registered", id=self.registration.id)

    async def _stop(self) -> None:
        if self._identity.running:
            self._registered.cancel()
            await self._registered
            await maybeDeferred(self._port.stopListening)
            self._identity.stopService()
            await self._agent.close()


def of_description(reactor: IReactor, service: str = "", /, *args: str, **kwargs: str) -> MeshServerEndpoint:
    """Return the endpoint for C{mesh:SERVICE:ENDPOINT}. The agent is that of the environment; see L{Client}."""
    if not service or not args or args[0].isdecimal():
        raise ValueError("a server in the mesh needs a service and an endpoint, as in mesh:web:tcp:8443")
    named = (f"{name}={quoteStringArgument(value)}" for name, value in kwargs.items())
    endpoint = serverFromString(reactor, ":".join([*map(quoteStringArgument, args), *named]))
    return MeshServerEndpoint(Client(network=ReactorNetwork(reactor), idle_max=0), service, endpoint)
