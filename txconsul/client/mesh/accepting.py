"""Connections from the mesh: the handshake, then the authorization, and only then the application's protocol."""

from __future__ import annotations

from contextlib import suppress

from OpenSSL import SSL
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import (
    IAddress,
    ILoggingContext,
    IOpenSSLServerConnectionCreator,
    IProtocol,
    IProtocolFactory,
    IReactorTime,
    ITransport,
)
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import Attribute, implementer

from txconsul.client.mesh.admission import CallerAdmission
from txconsul.client.mesh.transport import CheckedTransport, PeerCheck, SharedContextFactory
from txconsul.errors import TxconsulError
from txconsul.net.tls.errors import tls_error
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.throttled_log import ThrottledLog

#: Seconds for a caller's handshake and authorization together.
ADMISSION_SECONDS = 10.0


class IMeshTransport(ITransport):
    """The transport of a connection that a C{mesh:} server has accepted."""

    caller: str = Attribute("The name of the caller's service, from its verified certificate.")
    caller_datacenter: str = Attribute("The datacenter of that service.")


@implementer(ILoggingContext)
class AcceptingFactory(SharedContextFactory):
    """Passes the connections that the intentions allow to another factory."""

    def __init__(self, factory: IProtocolFactory, admission: CallerAdmission, clock: IReactorTime) -> None:
        super().__init__(_CurrentOptions(admission), False, factory, clock)
        self.admission = admission
        self.clock = clock
        self.handshakes = HandshakeQueue(clock)
        self._log = ThrottledLog(clock, "txconsul.proxy")

    def logPrefix(self) -> str:
        """Return the name for Twisted's log."""
        factory = self.wrappedFactory
        name = factory.logPrefix() if ILoggingContext.providedBy(factory) else type(factory).__name__
        return f"{name} (mesh:{self.admission.service})"

    def buildProtocol(self, addr: IAddress | None) -> IProtocol:  # type: ignore[override]
        if reason := self.admission.refusal():
            self.log_refusal(reason)
            return _Refusal()
        return _AcceptedTransport(self)

    async def admit(self, transport: _AcceptedTransport) -> None:
        """Connect the application's protocol if the caller may come in. Otherwise close the connection."""
        try:
            caller = await self.admission.admit(transport)
            transport.caller, transport.caller_datacenter = caller.service, caller.datacenter
            if transport.is_usable and (protocol := self.wrappedFactory.buildProtocol(transport.getPeer())) is not None:
                transport.hand_over(protocol)
                return
        except CancelledError:
            pass
        except TxconsulError as error:
            self.log_refusal(str(error))
        except Exception:
            self._log.failure("{name}: error in a connection", Failure(), name="inbound")
        transport.abortConnection()

    def log_refusal(self, reason: str) -> None:
        """Log why a connection is closed, as the built-in proxy does."""
        self._log.error(None, "{name}: {error}", name="inbound", error=reason)


@implementer(IOpenSSLServerConnectionCreator)
class _CurrentOptions:
    """Looks up the TLS options for each connection, since a port listens before it has any."""

    def __init__(self, admission: CallerAdmission) -> None:
        self._admission = admission

    def serverConnectionForTLS(self, tlsProtocol: IProtocol) -> SSL.Connection:
        return self._admission.options.serverConnectionForTLS(tlsProtocol)


class _Refusal(Protocol):
    transport: IStreamTransport

    def connectionMade(self) -> None:
        self.transport.abortConnection()


class _CallerCheck(PeerCheck):
    """Has a caller authorized, and limits the time for that and the handshake."""

    transport: _AcceptedTransport

    def __init__(self, listener: AcceptingFactory) -> None:
        self._listener = listener
        self._admitting: Deferred[None] | None = None

    def connectionMade(self) -> None:
        self._timer = self._listener.clock.callLater(ADMISSION_SECONDS, self._on_timeout)
        with suppress(AttributeError, OSError):  # or the first response would wait for an acknowledgement
            self.transport.setTcpNoDelay(True)

    def check(self) -> None:
        self._admitting = Deferred.fromCoroutine(self._listener.admit(self.transport))
        self._admitting.addCallback(lambda _: self._stop_timer())

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._stop_timer()
        if self._admitting is not None:
            self._admitting.cancel()
        elif (error := tls_error(reason, self.transport)) is not None:
            self._listener.log_refusal(error)

    def _on_timeout(self) -> None:
        self.transport.abortConnection()
        if self._admitting is not None:
            self._listener.log_refusal(f"the agent has not authorized a caller within {ADMISSION_SECONDS:g} s")
            self._admitting.cancel()

    def _stop_timer(self) -> None:
        if self._timer.active():
            self._timer.cancel()


@implementer(IMeshTransport)
class _AcceptedTransport(CheckedTransport):
    """Names its caller, and tells the admission of its end."""

    caller = caller_datacenter = ""

    def __init__(self, listener: AcceptingFactory) -> None:
        super().__init__(listener, _CallerCheck(listener), listener.clock, listener.handshakes)
        self._admission = listener.admission

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        try:
            super().connectionLost(reason)
        finally:
            self._admission.release(self)
