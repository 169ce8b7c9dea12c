"""A server endpoint that makes a program a service of the mesh, without a proxy."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.endpoints import quoteStringArgument, serverFromString
from twisted.internet.interfaces import IAddress, IListeningPort, IProtocolFactory, IReactorCore, IStreamServerEndpoint
from twisted.logger import Logger
from zope.interface import implementer

from txconsul.client.client import Client
from txconsul.client.mesh.accepting import AcceptingFactory
from txconsul.client.mesh.admission import CallerAdmission
from txconsul.client.mesh.credentials import MeshIdentity
from txconsul.client.mesh.descriptions import client_on
from txconsul.client.mesh.native_instance import NativeInstance
from txconsul.client.operations import Asynchronous
from txconsul.client.registration import DRAIN, TTL, Registration
from txconsul.client.runtime.async_results import call_in_loop, running_loop
from txconsul.errors import Unavailable
from txconsul.system.reactor_types import IReactor
from txconsul.system.scheduling.flat_lock import FlatLock

#: The kinds of endpoints that have no IP address, or TLS of their own.
_UNUSABLE = ("unix", "stdio", "ssl", "tls", "mesh")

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
        @param id: by default the name, the address if there is one, and the port.
        @param address: by default that of the endpoint; that of the node if it listens on all.
        """
        self._client = client
        self._service = service
        self._endpoint = endpoint
        self._instance = partial(NativeInstance, id=id, address=address, tags=tags, meta=meta, drain=drain, ttl=ttl)

    def listen(self, protocolFactory: IProtocolFactory) -> Deferred[IListeningPort]:
        """
        Bind at once. Connections are refused until the certificate has arrived, and then the instance is registered.

        @return: the port, which also has the C{registration} and C{when_registered}. Its C{stopListening} deregisters
            the instance first.
        """
        return Deferred.fromCoroutine(self._listen(protocolFactory))

    async def _listen(self, factory: IProtocolFactory) -> IListeningPort:
        ready: Deferred[None] = Deferred()

        def on_change() -> None:
            if not ready.called and not admission.refusal():
                ready.callback(None)

        registered = _FirstRegistration()
        registration = partial(_ReportedRegistration, registered.succeed)
        connection, clock = self._client._connection, self._client.network.clock
        admission = CallerAdmission(connection, MeshIdentity(self._service), clock, on_change)
        port = await self._endpoint.listen(AcceptingFactory(factory, admission, clock))
        try:
            bound: Any = port.getHost()
            if not hasattr(bound, "port"):
                raise ValueError(f"mesh:{self._service} needs an endpoint with an IP address and a port, not {bound}")
            instance = self._instance(connection, self._service, bound.host, bound.port, make_registration=registration)
        except Exception:
            await maybeDeferred(port.stopListening)
            raise
        return _MeshPort(port, admission, ready, instance, registered, clock)


class _ReportedRegistration(Registration[Asynchronous]):
    """Calls a function in the user's event loop whenever the agent has taken the instance."""

    def __init__(self, on_registered: Callable[[], None], *arguments: Any) -> None:
        super().__init__(*arguments)
        self._on_registered, self._loop = on_registered, running_loop()

    async def _register(self) -> None:
        await super()._register()
        call_in_loop(self._runtime, self._loop, self._on_registered)


class _FirstRegistration:
    """Those who wait for an instance to be registered."""

    def __init__(self) -> None:
        self._waiting: list[Deferred[None]] = []
        self._has_ended = self._has_succeeded = False

    async def wait(self) -> None:
        """Return when the instance has been registered. @raise Unavailable: the port was stopped before."""
        if not self._has_ended:
            self._waiting.append(ended := Deferred[None](self._waiting.remove))
            await ended
        if not self._has_succeeded:
            raise Unavailable("the port was stopped before its instance was registered")

    def succeed(self) -> None:
        """Note a registration, unless the port was stopped meanwhile."""
        self._has_succeeded |= not self._has_ended
        self.end()

    def end(self) -> None:
        """End all waits."""
        self._has_ended = True
        while self._waiting:
            self._waiting.pop(0).callback(None)


@implementer(IListeningPort)
class _MeshPort:
    """A port that is registered while it listens. It also stops with the reactor, as Twisted's ports do."""

    def __init__(
        self,
        port: IListeningPort,
        admission: CallerAdmission,
        ready: Deferred[None],
        instance: NativeInstance,
        first_registration: _FirstRegistration,
        clock: object,
    ) -> None:
        self.registration = instance.registration
        self._port = port
        self._admission = admission
        self._instance = instance
        self._first_registration = first_registration
        self._stopping = FlatLock()
        self._reactor: Any = IReactorCore(clock, None)
        self._trigger = self._reactor and self._reactor.addSystemEventTrigger("before", "shutdown", self._on_shutdown)
        admission.startService()
        admission.inbound.calls.report_as(self.registration.id)
        self._registered = Deferred.fromCoroutine(self._stay_registered(ready))

    def when_registered(self) -> Deferred[None]:
        """
        Return a Deferred that fires when the port accepts callers, and the agent has registered its instance.

        It waits while the agent is away or refuses the token, and fails if the port is stopped first.
        """
        return Deferred.fromCoroutine(self._first_registration.wait())

    def getHost(self) -> IAddress:
        return self._port.getHost()

    def startListening(self) -> None:
        if self._admission.is_draining:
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
            _log.info("Accepting connections from the mesh for {service}", service=self._admission.service)
            await self._instance.hold()
        except CancelledError:
            pass
        except Exception:
            _log.failure("{id} is not registered", id=self.registration.id)

    async def _stop(self) -> None:
        if not self._admission.is_draining:
            self._first_registration.end()
            self._registered.cancel()
            await self._registered
            await maybeDeferred(self._port.stopListening)
            await self._admission.drain()


def of_description(
    reactor: IReactor,
    service: str = "",
    /,
    *args: str,
    id: str = "",
    address: str = "",
    tags: str = "",
    meta: str = "",
    **kwargs: str,
) -> MeshServerEndpoint:
    """
    Return the endpoint for C{mesh:SERVICE:ENDPOINT}. The agent is that of the environment; see L{Client}.

    @param tags: separated by commas, like the pairs C{KEY=VALUE} of C{meta}.
    @param kwargs: for the inner endpoint.
    """
    if not service or not args or args[0].isdecimal():
        raise ValueError("a server in the mesh needs a service and an endpoint, as in mesh:web:tcp:8443")
    if args[0].lower() in _UNUSABLE or kwargs.get("domain") == "UNIX":
        raise ValueError(
            f"mesh:{service} needs an endpoint with an IP address and a port, and adds TLS itself, as in"
            f" mesh:web:tcp:8443. It cannot use {args[0]}:"
        )
    meta_pairs = [item.partition("=") for item in _items(meta)]
    if not all(name and equals for name, equals, _ in meta_pairs):
        raise ValueError(f"meta needs pairs KEY=VALUE, separated by commas, not {meta!r}")
    keyword_args = (f"{name}={quoteStringArgument(value)}" for name, value in kwargs.items())
    endpoint = serverFromString(reactor, ":".join([*map(quoteStringArgument, args), *keyword_args]))
    meta_dict = {name: value for name, _, value in meta_pairs}
    return MeshServerEndpoint(
        client_on(reactor), service, endpoint, id=id, address=address, tags=_items(tags), meta=meta_dict
    )


def _items(text: str) -> list[str]:
    return [*filter(None, map(str.strip, text.split(",")))]
