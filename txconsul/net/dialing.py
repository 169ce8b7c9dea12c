"""
Outgoing connections with a target, TLS and a timeout, whose errors have the messages that Go's programs show.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple, cast, overload

from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.error import ConnectingCancelledError, ConnectionClosed, TimeoutError
from twisted.internet.interfaces import (
    IAddress,
    IDelayedCall,
    IHandshakeListener,
    IProtocol,
    IProtocolFactory,
    ITransport,
)
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import PeerMisbehaved, Unavailable
from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import escape_argument
from txconsul.language.host_port import join_address
from txconsul.net.dial_errors import TIMED_OUT, LookupCancelled, LookupFailed, dial_error
from txconsul.net.tls.certificates import ANONYMOUS, Identity
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.contexts import UNLIMITED, TLSLimits
from txconsul.net.tls.errors import tls_error
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.net.tls.system_trust import SYSTEM_AUTHORITIES
from txconsul.net.tls.transport import Creator, TLSFactory
from txconsul.system.reactor_types import IStreamTransport

#: The host of an address that names none.
LOOPBACK = "127.0.0.1"


class CannotDial(Unavailable):
    """There is no connection; the message says to which address, and why."""


class OutgoingTLS:
    """
    The TLS settings of outgoing connections: without a client certificate, or with the agent's own certificate and
    authorities (Consul's C{enable_agent_tls_for_checks}).

    @param server_name: the expected server name, unless L{TLSOptions} name one; empty for that of the address.
    @param now: see L{ClientTLS}.
    """

    def __init__(
        self,
        identity: Identity = ANONYMOUS,
        server_name: str = "",
        limits: TLSLimits = UNLIMITED,
        *,
        now: float | None = None,
    ) -> None:
        self._now = now
        self._contexts: dict[tuple[bool, Sequence[bytes], bool], ClientTLS] = {}
        self.change(identity, server_name, limits)

    def change(self, identity: Identity, server_name: str, limits: TLSLimits = UNLIMITED) -> None:
        """Use another identity for new connections, as after a reload."""
        self._identity = identity
        self._limits = limits
        self.server_name = server_name
        self._contexts.clear()
        self._anonymous: OutgoingTLS | None = None

    def without_certificate(self) -> OutgoingTLS:
        """Return the present settings without the client certificate."""
        if not self._identity.chain:
            return self
        if self._anonymous is None:
            identity = Identity(trusted=self._identity.trusted)
            self._anonymous = OutgoingTLS(identity, self.server_name, self._limits, now=self._now)
        return self._anonymous

    def client(self, verify: bool, protocols: Sequence[bytes], legacy_servers: bool = False) -> ClientTLS:
        """Return the TLS context for these options, shared by all connections that use them."""
        key = (verify, tuple(protocols), legacy_servers)
        if key not in self._contexts:
            self._contexts[key] = ClientTLS(
                self._identity,
                verify=verify,
                protocols=protocols,
                now=self._now,
                limits=self._limits,
                legacy_servers=legacy_servers,
            )
        return self._contexts[key]

    def needs_system_authorities(self, options: TLSOptions) -> bool:
        """Return whether the context for these options is still to be created, with the system's authorities."""
        key = (options.verify, tuple(options.protocols), options.legacy_servers)
        return options.verify and not self._identity.trusted and key not in self._contexts


class TLSOptions(NamedTuple):
    """
    The TLS options of one connection.

    @ivar server_name: the name that the certificate must have; empty for that of L{OutgoingTLS}, or else the host; None
        for any name.
    @ivar verify: whether the certificate is verified.
    @ivar protocols: for ALPN.
    @ivar legacy_servers: see L{ClientTLS}.
    """

    settings: OutgoingTLS
    server_name: str | None = ""
    verify: bool = True
    protocols: tuple[bytes, ...] = ()
    legacy_servers: bool = False

    def name(self, host: str) -> str | None:
        """The name that the certificate of a host must have; None for any."""
        return None if self.server_name is None else self.server_name or self.settings.server_name or host


class DialTarget(NamedTuple):
    """
    Where to connect.

    @ivar tls: None for a connection without TLS.
    @ivar path: of a unix socket, instead of host and port.
    """

    host: str
    port: int
    tls: TLSOptions | None = None
    path: str = ""

    def __str__(self) -> str:
        """The network and the address, as in Go's error messages."""
        if self.path:
            return f"unix {self.path}"
        return f"tcp {join_address(self.host, self.port)}"

    def description(self) -> str:
        """Twisted's endpoint string."""
        if self.path:
            return f"unix:path={escape_argument(self.path)}"
        return f"tcp:host={escape_argument(self.host)}:port={self.port}"


#: Connects a protocol of a factory to a target, and fires with that protocol.
Connect = Callable[[DialTarget, IProtocolFactory], Deferred[Any]]


class _QuietFactory(Factory):
    noisy = False

    def __init__(self, create: Callable[[], Protocol]) -> None:
        self._create = create

    def buildProtocol(self, addr: IAddress | None) -> Protocol:
        return self._create()


def factory_for[P: Protocol](create: Callable[[], P]) -> Factory[P]:
    """
    Return a factory whose protocols come from C{create}, and that does not log its start and stop. They get no
    attribute C{factory}: that cycle would keep a closed connection in memory.
    """
    return cast("Factory[P]", _QuietFactory(create))


@implementer(IHandshakeListener)
class TLSHandshake(Protocol):
    """
    Waits for the end of a TLS handshake, and connects the protocol only then.

    @ivar completed: fires with the protocol.
    """

    transport: IStreamTransport

    def __init__(self, factory: IProtocolFactory) -> None:
        self._factory = factory
        self.completed: Deferred[IProtocol] = Deferred(lambda _: self._abort())

    def await_completion(self, connected: IProtocol | Failure) -> Deferred[IProtocol]:
        """Return L{completed}, which fails if there is no connection."""
        if isinstance(connected, Failure) and not self.completed.called:
            self.completed.errback(connected)
        return self.completed

    def _abort(self) -> None:
        if self.transport is not None:
            self.transport.abortConnection()

    def handshakeCompleted(self) -> None:
        inner = self._factory.buildProtocol(self.transport.getPeer())
        assert inner is not None
        inner.makeConnection(self.transport)
        self.dataReceived = inner.dataReceived  # type: ignore[method-assign]
        self.connectionLost = inner.connectionLost  # type: ignore[method-assign,assignment]
        self.completed.callback(inner)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if not self.completed.called:
            self.completed.errback(as_go_error(reason, self.transport))


def as_go_error(reason: Failure, transport: ITransport | None = None) -> Failure:
    """Convert the reason for a lost connection to the error of Go's programs, if they have one."""
    why = tls_error(reason, transport)
    if why is not None:
        return Failure(PeerMisbehaved(why))
    return Failure(PeerMisbehaved("EOF")) if reason.check(ConnectionClosed) else reason


@overload
def dial[P: Protocol](
    network: INetwork, target: DialTarget, factory: Factory[P], timeout: float, connect: Connect | None = None
) -> Deferred[P]: ...
@overload
def dial(
    network: INetwork, target: DialTarget, factory: IProtocolFactory, timeout: float, connect: Connect | None = None
) -> Deferred[IProtocol]: ...
def dial(
    network: INetwork, target: DialTarget, factory: IProtocolFactory, timeout: float, connect: Connect | None = None
) -> Deferred[Any]:
    """
    Connect, and verify the certificate if there is TLS.

    @param factory: creates the protocol.
    @param timeout: seconds, including the TLS handshake.
    @param connect: connects by other means than directly, such as a proxy.
    @return: a Deferred of the protocol. It fails with L{CannotDial}, or with L{PeerMisbehaved} if TLS fails.
    """
    if isinstance(factory, Factory):
        factory.noisy = False  # or it would log each connection
    start = partial(_connect, network, target, factory, connect)
    if target.tls is not None and target.tls.settings.needs_system_authorities(target.tls):
        connected = SYSTEM_AUTHORITIES.after_reading(network.clock, start)
    else:
        connected = maybeDeferred(start)
    return connected.addBoth(_end_dial, network.clock.callLater(timeout, connected.cancel), target)


def dial_tls(
    network: INetwork,
    target: DialTarget,
    creator: Creator,
    factory: IProtocolFactory,
    timeout: float,
    handshakes: HandshakeQueue | None = None,
) -> Deferred[IProtocol]:
    """
    Connect as L{dial} does, with TLS that L{TLSOptions} cannot describe.

    @param target: has no C{tls}.
    @param handshakes: see L{TLSTransport<txconsul.net.tls.transport.TLSTransport>}.
    """
    return dial(network, target, factory, timeout, partial(_connect, network, creator=creator, handshakes=handshakes))


def _connect(
    network: INetwork,
    target: DialTarget,
    factory: IProtocolFactory,
    connect: Connect | None = None,
    *,
    creator: Creator | None = None,
    handshakes: HandshakeQueue | None = None,
) -> Deferred[IProtocol]:
    handshake = None
    if (tls := target.tls) is not None:
        creator = tls.settings.client(tls.verify, tls.protocols, tls.legacy_servers).creator(tls.name(target.host))
    if creator is not None:
        handshake = TLSHandshake(factory)
        factory = TLSFactory(creator, factory_for(lambda: handshake), is_client=True, handshakes=handshakes)
    connected: Deferred[IProtocol]
    connected = network.connect(target.description(), factory) if connect is None else connect(target, factory)
    return connected if handshake is None else connected.addBoth(handshake.await_completion)


def _end_dial(result: IProtocol | Failure, timer: IDelayedCall, target: DialTarget) -> IProtocol | Failure:
    is_in_time = timer.active()
    if is_in_time:
        timer.cancel()
    if not isinstance(result, Failure):
        return result
    if result.check(LookupCancelled) and not is_in_time:
        result = Failure(LookupFailed(str(result.value), TIMED_OUT))
    elif result.check(CancelledError, ConnectingCancelledError):
        result = Failure(CancelledError() if is_in_time else TimeoutError())
    why = dial_error(result, str(target), target.host)
    return result if why is None else Failure(CannotDial(why))
