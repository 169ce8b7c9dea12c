"""The proxy as a service, with listeners that follow its settings."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from random import Random
from typing import Any

from twisted.application.service import MultiService
from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IListeningPort
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.cli.proxy.listeners import InboundForwarder, OutboundForwarder
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.metrics import Traffic
from txconsul.cli.proxy.settings import BuiltinProxySettings, Public, UpstreamPort, read_service
from txconsul.client.mesh.admission import CallerAdmission
from txconsul.client.mesh.connection_requirements import Requirements
from txconsul.client.mesh.credentials import MeshIdentity
from txconsul.client.mesh.upstream_connections import UpstreamConnections
from txconsul.connect.proxies.unsupported_listeners import DEFAULTS_UNKNOWN, INTENTIONS_UNKNOWN
from txconsul.errors import InvalidRequest, Unavailable
from txconsul.language.host_port import join_address
from txconsul.language.ip_addresses import ANY_IPV4
from txconsul.metrics.metrics import Metrics
from txconsul.net.connection_limit import ConnectionLimit, connections_allowed
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.flat_lock import FlatLock
lazy from txconsul.cli.proxy.telemetry import proxy_telemetry

#: Seconds before a port that is in use is tried again.
RETRY_SECONDS = 5.0
#: The longest time in seconds that upstreams wait for C{proxy-defaults}, C{service-defaults} and intentions.
DEFAULTS_SECONDS = 2.0


#: A listener: the service's admission, and what it forwards.
_Port = tuple[CallerAdmission, Public | UpstreamPort]
_Forwarder = InboundForwarder | OutboundForwarder


class _Arrived:
    """
    What the agent has sent for a service so far. A listener stays open if that goes missing later.

    @ivar restrictions: see L{Requirements.restrictions}; None until the entries with defaults have arrived.
    """

    def __init__(self, admission: CallerAdmission) -> None:
        self._admission = admission
        self.has_certificate = self.can_admit = False
        self.restrictions: dict[str, object] | None = None

    def update(self) -> None:
        """Note whether the proxy now has its certificate and its default settings, and can admit callers."""
        inbound = self._admission.inbound
        view = inbound.subscriber.view()
        with suppress(Unavailable):
            inbound.identity.credentials(view, needs_defaults=False)
            self.has_certificate = True
        with suppress(Unavailable):
            self.restrictions = Requirements({}, *view.values(*inbound.identity.defaults)).restrictions()
        self.can_admit = self.can_admit or not self._admission.refusal()


class BuiltinProxy(MultiService):
    """
    @param now_utc: returns seconds since 1970.
    @param settings: the settings; None to read them from the registration.
    @param id: of the registration on the agent.
    @param files: the process's limit of open files, which the listeners share equally.
    """

    _log = Logger("txconsul.proxy")

    def __init__(
        self,
        agent: ProxyAgent,
        rng: Random,
        now_utc: Callable[[], float],
        *,
        settings: BuiltinProxySettings | None = None,
        id: str = "",
        files: int = 1024,
    ) -> None:
        super().__init__()
        self._now_utc = now_utc
        self._metrics: Metrics | None = None
        self._agent = agent
        self._rng = rng
        self._id = id
        self._settings = settings
        self._admission: CallerAdmission | None = None
        self._arrived: _Arrived | None = None
        self._ports: dict[_Port, tuple[IListeningPort, _Forwarder]] = {}
        self._connections = UpstreamConnections(agent.network.clock)
        #: The listeners that could not be opened at the latest attempt.
        self._failing: set[_Port] = set()
        self._files = files
        self._limits: dict[str, ConnectionLimit] = {}
        self._listeners_lock = FlatLock()
        self._alarm = Alarm(agent.network.clock, self._update_listeners)
        self._defaults_alarm = Alarm(agent.network.clock, self._stop_waiting_for_defaults)
        self._awaits_defaults = True
        #: The latest valid registration, and its problems, which were logged.
        self._registration: Mapping[str, Any] | None = None
        self._problems: list[str] = []
        self._watch: Deferred[None] | None = None

    def startService(self) -> None:
        super().startService()
        if self._settings is not None:
            self._change(self._settings)
            return
        watch = self._agent.follow({"type": "agent_service", "service_id": self._id}, self._registration_changed)
        self._watch = Deferred.fromCoroutine(watch)
        self._watch.addErrback(self._on_watch_failure)

    def stopService(self) -> Deferred[None]:
        """See L{MultiService}. Open connections end with the process."""
        self._alarm.cancel()
        self._defaults_alarm.cancel()
        if self._watch is not None:
            self._watch.cancel()
        deferred: Deferred[object] = super().stopService()
        return deferred.addCallback(lambda _: self._update_listeners())

    def _on_watch_failure(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            self._log.failure("Stopped following the registration of {id} after an error", reason, id=self._id)

    # ---- settings ----

    def _registration_changed(self, service: Mapping[str, object]) -> None:
        # The agent cannot merge config entries if the registration's token was deleted. The proxy has its own token.
        restrictions = (self._arrived and self._arrived.restrictions) or {}
        try:
            settings, problems = read_service(service, restrictions)
        except InvalidRequest as error:
            self._log.error("{error}", error=error)
            return
        for problem in problems:
            if problem not in self._problems:
                self._log.error("{problem}", problem=problem)
        self._registration, self._problems = service, problems
        self._change(settings)

    def _on_update(self) -> None:
        assert self._arrived is not None and self._admission is not None
        self._arrived.update()
        self._connections.review(self._admission.inbound.trusted_roots())
        if self._registration is not None:
            self._registration_changed(self._registration)
        else:
            self._update_listeners()

    def _stop_waiting_for_defaults(self) -> None:
        self._awaits_defaults = False
        self._update_listeners()
        settings, arrived = self._settings, self._arrived
        if settings and settings.public and arrived and arrived.restrictions is None:
            self._log.error("Not listening for the mesh: {error}", error=DEFAULTS_UNKNOWN)
        elif settings and settings.public and arrived and arrived.has_certificate and not arrived.can_admit:
            self._log.error("Not listening for the mesh: {error}", error=INTENTIONS_UNKNOWN)

    def _change(self, settings: BuiltinProxySettings) -> None:
        """Use these settings from now on, except for C{telemetry}. Open connections are not affected."""
        previous, self._settings = self._settings, settings
        if self._metrics is None:
            self._metrics = self._create_metrics(settings)
        if self._admission is None or previous is None or previous.service != settings.service:
            if self._admission is not None:
                self._admission.drain()
            agent, identity = self._agent, MeshIdentity(settings.service, self._id, self._now_utc)
            self._admission = CallerAdmission(agent.connection, identity, agent.network.clock, self._on_update)
            self._arrived, self._awaits_defaults = _Arrived(self._admission), True
            self._defaults_alarm.start(DEFAULTS_SECONDS)
            self._admission.setServiceParent(self)
        if settings.public is not None:
            self._admission.inbound.calls.report_as(self._id, settings.public.port)
        self._admission.registered = (self._registration or {}).get("Proxy") or {}
        self._update_listeners()

    def _create_metrics(self, settings: BuiltinProxySettings) -> Metrics:
        """Create the metrics, and send them if the registration says where, for as long as the proxy runs."""
        if settings.telemetry:
            try:
                telemetry = proxy_telemetry(settings.service, settings.telemetry, self._agent.network, self._now_utc)
            except InvalidRequest as error:
                self._log.error("{error}; no metrics are sent", error=error)
            else:
                telemetry.setServiceParent(self)
                return telemetry.metrics
        return Metrics()

    def _update_listeners(self) -> Deferred[None]:
        """Open the listeners that are needed, and close all others."""
        deferred = self._listeners_lock.run(lambda: Deferred.fromCoroutine(self._listen()))
        return deferred.addErrback(lambda reason: self._log.failure("The proxy cannot listen", reason))

    async def _listen(self) -> None:
        needed = self._needed_listeners()
        already_failing, self._failing = self._failing, set()
        for port in [port for port in self._ports if port not in needed]:
            self._log.info("No longer listening for {name}", name=port[1])
            listening, forwarder = self._ports.pop(port)
            forwarder.stop()
            await maybeDeferred(listening.stopListening)
        for port, listener in needed.items():
            name = port[1]
            description = f"tcp:{name.port}:interface=" + (name.address or ANY_IPV4).replace(":", r"\:")
            limit = self._limits.setdefault(
                description, ConnectionLimit(f"port {name.port}", self._agent.network.clock, has_spare=lambda: False)
            )
            # each accepted connection has an outgoing one
            limit.maximum = max(connections_allowed(self._files) // (2 * len(needed)), 1)
            if port in self._ports:
                continue
            try:
                listening = await self._agent.network.listen(description, limit.apply_to(listener.factory()))
            except (CannotListenError, ValueError) as error:
                if port not in already_failing:
                    self._log.error("{error}; retrying every {seconds} s", error=error, seconds=RETRY_SECONDS)
                self._failing.add(port)
                self._alarm.set(self._agent.network.clock.seconds() + RETRY_SECONDS)
            else:
                self._ports[port] = listening, listener
                listener.start()
                self._log.info(
                    "Listening for {name} on {address}", name=name, address=join_address(name.address, name.port)
                )

    def _needed_listeners(self) -> dict[_Port, _Forwarder]:
        """Return the listeners that should be open now. There are none until the proxy has a certificate."""
        settings, admission, arrived = self._settings, self._admission, self._arrived
        if not self.running or settings is None or admission is None or arrived is None or not arrived.has_certificate:
            return {}
        if self._awaits_defaults and not arrived.can_admit:
            return {}
        assert self._metrics is not None
        metrics, service = self._metrics, settings.service
        needed: dict[_Port, _Forwarder] = {
            (admission, upstream): OutboundForwarder(
                self._agent,
                admission,
                self._connections,
                _upstream_traffic(metrics, service, upstream),
                upstream,
                self._rng,
            )
            for upstream in settings.upstreams
        }
        if settings.public is not None and arrived.can_admit:
            traffic = Traffic(metrics, "inbound", dst=service)
            needed[admission, settings.public] = InboundForwarder(self._agent, admission, traffic, settings.public)
        return needed


def _upstream_traffic(metrics: Metrics, service: str, upstream: UpstreamPort) -> Traffic:
    kind = "prepared_query" if upstream.is_query else "service"
    return Traffic(metrics, "upstream", src=service, dst_type=kind, dst=upstream.name)
