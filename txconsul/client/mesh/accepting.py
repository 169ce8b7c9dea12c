"""Connections from the mesh: the handshake, then the authorization, and only then the application's protocol."""

from __future__ import annotations

from contextlib import suppress

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import (
    IAddress,
    IHandshakeListener,
    ILoggingContext,
    IProtocol,
    IProtocolFactory,
    IReactorTime,
    ITransport,
)
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import Attribute, implementer

from txconsul.client.mesh.identity import MeshIdentity
from txconsul.connect.spiffe import ServiceID
from txconsul.errors import PermissionDenied, TxconsulError
from txconsul.net.factory_wrapper import FactoryWrapper
from txconsul.net.interfaces import IStreamTransport
from txconsul.net.throttled_log import ThrottledLog
from txconsul.net.tls.errors import tls_error
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.net.tls.transport import TLSTransport
from txconsul.xds.proxy_config import proxy_settings
from txconsul.xds.unsupported_listeners import OWN_LISTENER

#: Seconds for a caller's handshake and authorization together.
ADMISSION_SECONDS = 10.0


class IMeshTransport(ITransport):
    """The transport of a connection that a C{mesh:} server has accepted."""

    caller: str = Attribute("The name of the caller's service, from its verified certificate.")
    caller_datacenter: str = Attribute("The datacenter of that service.")


@implementer(IProtocolFactory, ILoggingContext)
class AcceptingFactory(FactoryWrapper):
    """Passes the connections that the intentions allow to another factory."""

    def __init__(self, factory: IProtocolFactory, identity: MeshIdentity, clock: IReactorTime) -> None:
        super().__init__(factory)
        self.identity = identity
        self.clock = clock
        self.handshakes = HandshakeQueue(clock)
        self.admitted: set[object] = set()
        self._log = ThrottledLog(clock, "txconsul.proxy")

    def logPrefix(self) -> str:
        """Return the name for Twisted's log."""
        return f"{type(self._factory).__name__} (mesh:{self.identity.service})"

    def buildProtocol(self, addr: IAddress | None) -> IProtocol:
        if self.identity.can_authorize:
            return _AcceptedTransport(self)
        self.log_refusal("the agent has not sent the certificate, config entries and intentions yet")
        return _Refusal()

    async def admit(self, transport: _AcceptedTransport) -> None:
        """Connect the application's protocol if the caller may come in. Otherwise close the connection."""
        try:
            restrictions = self.identity.requirements.restrictions()
            if OWN_LISTENER in restrictions:
                raise PermissionDenied(f"{OWN_LISTENER} is not supported: no incoming connections")
            limit = proxy_settings(restrictions).max_inbound_connections
            caller = await self.identity.authorize(transport, self.admitted, limit)
            if (protocol := self._factory.buildProtocol(transport.getPeer())) is not None:
                transport.hand_over(protocol, caller)
                return
        except CancelledError:
            return
        except TxconsulError as error:
            self.log_refusal(str(error))
        except Exception:
            self._log.failure("{name}: error in a connection", Failure(), name="inbound")
        transport.abortConnection()

    def log_refusal(self, reason: str) -> None:
        """Log why a connection is closed, as the built-in proxy does."""
        self._log.error(None, "{name}: {error}", name="inbound", error=reason)


class _Refusal(Protocol):
    transport: IStreamTransport

    def connectionMade(self) -> None:
        self.transport.abortConnection()


@implementer(IHandshakeListener)
class _Admission(Protocol):
    """The protocol of a connection until the application's replaces it."""

    transport: _AcceptedTransport

    def __init__(self, listener: AcceptingFactory) -> None:
        self._listener = listener
        self._admitting: Deferred[None] | None = None

    def connectionMade(self) -> None:
        self._timer = self._listener.clock.callLater(ADMISSION_SECONDS, self._on_timeout)
        with suppress(AttributeError, OSError):  # or the first response would wait for an acknowledgement
            self.transport.setTcpNoDelay(True)

    def handshakeCompleted(self) -> None:
        self.transport.pauseProducing()
        self._admitting = Deferred.fromCoroutine(self._listener.admit(self.transport))
        self._admitting.addCallback(lambda _: self._stop_timer())

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._stop_timer()
        if self._admitting is not None:
            self._admitting.cancel()
        elif (error := tls_error(reason, self.transport)) is not None:
            self._listener.log_refusal(error)

    def _on_timeout(self) -> None:
        if self._admitting is not None:
            self._listener.log_refusal(f"the agent has not authorized a caller within {ADMISSION_SECONDS:g} s")
            self._admitting.cancel()
        self.transport.abortConnection()

    def _stop_timer(self) -> None:
        if self._timer.active():
            self._timer.cancel()


@implementer(IMeshTransport)
class _AcceptedTransport(TLSTransport):
    """Delivers nothing while it is paused, not even what has arrived with the last message of the handshake."""

    caller = caller_datacenter = ""
    connected = True

    def __init__(self, listener: AcceptingFactory) -> None:
        assert listener.identity.incoming is not None
        options, admission = listener.identity.incoming, _Admission(listener)
        super().__init__(options, admission, is_client=False, handshakes=listener.handshakes)
        self._admitted = listener.admitted
        self._is_reading = True
        self._unread: list[bytes] = []

    def hand_over(self, protocol: IProtocol, caller: ServiceID) -> None:
        """Connect the application's protocol, and read again unless it pauses at once."""
        self.caller, self.caller_datacenter = caller.service, caller.datacenter
        self._is_reading = True
        self.replace_protocol(protocol)
        if self._is_reading:
            self.resumeProducing()

    def dataReceived(self, data: bytes) -> None:
        if self._is_reading:
            super().dataReceived(data)
        else:
            self._unread.append(data)

    def pauseProducing(self) -> None:
        self._is_reading = False
        super().pauseProducing()

    def resumeProducing(self) -> None:
        self._is_reading = True
        while self._unread and self._is_reading:
            self.dataReceived(self._unread.pop(0))
        if self._is_reading:
            super().resumeProducing()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = False
        self._admitted.discard(self)
        super().connectionLost(reason)
