"""Admits the callers of a Twisted server or of the built-in proxy, and closes the connections of denied ones."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.client.connection import Connection
from txconsul.client.mesh.connection_requirements import NO_ENTRY, Entry
from txconsul.client.mesh.credentials import MeshIdentity, UnusableCertificate
from txconsul.client.mesh.inbound import REVIEW_SECONDS, InboundState
from txconsul.client.mesh.lockout import Verification
from txconsul.connect.ca.certificate_parsing import uris_of
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.proxies.unsupported_listeners import INBOUND
from txconsul.errors import PermissionDenied, Unavailable
from txconsul.net.tls.contexts import RenewableOptions
from txconsul.system.scheduling.alarm import Alarm

_log = Logger("txconsul.proxy")


class _Admitted(NamedTuple):
    """
    An open connection.

    @ivar serial: the number of the caller's certificate.
    """

    caller: ServiceID
    serial: int
    verification: Verification


class CallerAdmission(Service):
    """
    Decides about the connections of one port, while it runs.

    @ivar options: for the handshakes. Use them only after L{refusal} has returned nothing.
    @ivar registered: C{Proxy} of the built-in proxy's registration.
    @ivar is_draining: whether L{drain} was called.
    """

    options: RenewableOptions

    def __init__(
        self, connection: Connection, identity: MeshIdentity, clock: IReactorTime, on_change: Callable[[], object]
    ) -> None:
        """
        Make an admission that refuses all callers until it runs.

        @param on_change: called when the certificates, the requirements or the intentions have changed.
        """
        self.service = identity.service
        self.inbound = InboundState(connection, identity)
        self.registered: Entry = NO_ENTRY
        self._on_change = on_change
        self._admitted: dict[Any, _Admitted] = {}
        self._review_alarm = Alarm(clock, self._start_review)
        self._is_review_due = self._has_rate_limits = self.is_draining = False
        self._rules: object = None
        self._following: Deferred[None] | None = None

    def startService(self) -> None:
        super().startService()
        self.inbound.start()
        self._following = Deferred.fromCoroutine(self._follow()).addErrback(self._on_error)

    def stopService(self) -> Deferred[None]:
        """End the subscriptions. Open connections stay."""
        super().stopService()
        self._review_alarm.cancel()
        if self._following is not None:
            self._following.cancel()
        self.inbound.stop()
        return self.inbound.subscriber.wait_until_released()

    def drain(self) -> Deferred[None]:
        """
        Stop when the last open connection is lost. Until then, a new deny or a drop of old roots still closes them.

        @return: fires at once if a connection is open, and otherwise when the subscriptions have ended.
        """
        self.is_draining = True
        self.inbound.calls.stop()
        if self._admitted or not self.running:
            return succeed(None)
        stopping: Deferred[None] = self.stopService() if self.parent is None else self.disownServiceParent()
        return stopping

    # ---- new connections ----

    def refusal(self) -> str:
        """Return why a new connection is closed before its handshake, so that its caller tries another instance."""
        try:
            credentials, _ = self.inbound.present()
        except Unavailable as error:
            return str(error)
        if not hasattr(self, "options"):
            self.options = RenewableOptions(credentials.incoming)
        self.options.options = credentials.incoming
        return ""

    async def admit(self, transport: Any, limit: int | None = None) -> ServiceID:
        """
        Return the caller of a connection after its handshake. Call L{release} when the connection is lost.

        @param limit: of the open connections; 0 for none. By default, that of the config entries.
        @raise TxconsulError: the caller may not come in, or that is not known.
        """
        credentials, rules = self.inbound.present()
        if limit is None:  # a proxy has the settings of its registration instead
            if refusal := credentials.requirements.inbound_refusal:
                raise PermissionDenied(refusal)
            limit = credentials.requirements.connections_max
        else:
            credentials.check_direction(INBOUND, registered=self.registered)
        certificate = transport.getPeerCertificate().to_cryptography()
        caller, serial = credentials.identify(uris_of(certificate)), certificate.serial_number
        denial = await self.inbound.denial(rules, caller, serial)
        self.inbound.calls.add(caller, not denial)
        if denial:
            raise PermissionDenied(f"{caller} may not come in: {denial}")
        if limit and len(self._admitted) >= limit:
            raise Unavailable(f"{caller} may not come in: {limit} connections are open (max_inbound_connections)")
        tls = transport.getHandle()
        verification = Verification(tls, tls.get_context().get_app_data())
        if verification.is_locked_out(self.inbound.trusted_roots()):
            raise PermissionDenied(f"{caller} may not come in: old roots were dropped during its handshake")
        self._admitted[transport] = _Admitted(caller, serial, verification)
        self.inbound.calls.open[transport] = caller
        if self._rules is not rules:  # they have changed while the agent was asked
            self._schedule_review()
        return caller

    def release(self, transport: object) -> None:
        """Forget a connection that was lost."""
        self._admitted.pop(transport, None)
        self.inbound.calls.open.pop(transport, None)
        if self.is_draining:
            self.drain()

    # ---- changes ----

    async def _follow(self) -> None:
        subscriber = self.inbound.subscriber
        while True:
            state = subscriber.state()
            try:
                credentials, self._rules = self.inbound.present()
            except UnusableCertificate as error:
                _log.error("{error}", error=error)
            except Unavailable:
                pass  # the data plane logs its errors
            else:
                if credentials.requirements.has_rate_limits and not self._has_rate_limits:
                    _log.error("{error}", error="RateLimits have no effect with the built-in proxy; use Envoy")
                self._has_rate_limits = credentials.requirements.has_rate_limits
            self._schedule_review()
            self._on_change()
            await subscriber.change_of(state)

    def _on_error(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            _log.failure("Cannot follow the intentions of {service}", reason, service=self.service)

    def _schedule_review(self) -> None:
        if self._admitted and self.running and not self._is_review_due:
            self._is_review_due = True
            self._review_alarm.start(REVIEW_SECONDS)

    def _start_review(self) -> None:
        self._is_review_due = False
        Deferred.fromCoroutine(self._review()).addErrback(self._on_error)

    async def _review(self) -> None:
        """
        Close the connections that are locked out. Also close those whose callers the intentions now deny, unless the
        intentions are missing or outdated.
        """
        roots = self.inbound.trusted_roots()
        if old := [transport for transport, one in self._admitted.items() if one.verification.is_locked_out(roots)]:
            _log.warn("Closing {count} connections, since the CA's old roots were dropped", count=len(old))
            self._close(old)
        transports_by_caller: dict[ServiceID, list[Any]] = {}
        serials = {admitted.caller: admitted.serial for admitted in self._admitted.values()}
        for transport, admitted in self._admitted.items():
            transports_by_caller.setdefault(admitted.caller, []).append(transport)
        try:
            _, rules = self.inbound.present()
            for caller in () if self.inbound.has_outdated_intentions() else transports_by_caller:
                if denial := await self.inbound.denial(rules, caller, serials[caller]):
                    _log.warn("Closing the connections of {caller}: {denial}", caller=str(caller), denial=denial)
                    self._close(transports_by_caller[caller])
        except Unavailable:  # an agent without streams may fail to respond, and no change follows that
            self._schedule_review()

    def _close(self, transports: list[Any]) -> None:
        for transport in transports:
            if self._admitted.pop(transport, None) is not None:
                transport.abortConnection()
