"""The proxy as a service, with listeners that follow its settings."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random
from typing import Any

from twisted.application.service import MultiService
from twisted.internet.defer import CancelledError, Deferred, DeferredLock, maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IListeningPort
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.client.mesh.identity import MeshIdentity
from txconsul.client.mesh.local_agent import ProxyAgent
from txconsul.driver import Alarm
from txconsul.errors import InvalidRequest
from txconsul.language.host_port import join_address
from txconsul.language.ip_addresses import ANY_IPV4
from txconsul.metrics.metrics import Metrics
from txconsul.net.connection_limit import ConnectionLimit, connections_allowed
from txconsul.proxy.listeners import InboundForwarder, OutboundForwarder
from txconsul.proxy.metrics import Traffic
from txconsul.proxy.settings import BuiltinProxySettings, Public, UpstreamPort, read_service
from txconsul.xds.unsupported_listeners import DEFAULTS_UNKNOWN, INTENTIONS_UNKNOWN

#: Seconds before a port that is in use is tried again.
RETRY_SECONDS = 5.0
#: The longest time in seconds that upstreams wait for C{proxy-defaults}, C{service-defaults} and intentions.
DEFAULTS_SECONDS = 2.0


#: A listener: the identity, and what it forwards.
_Port = tuple[MeshIdentity, Public | UpstreamPort]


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
        self._identity: MeshIdentity | None = None
        self._ports: dict[_Port, IListeningPort] = {}
        #: The listeners that could not be opened at the latest attempt.
        self._failing: set[_Port] = set()
        self._files = files
        self._limits: dict[str, ConnectionLimit] = {}
        self._listeners_lock = DeferredLock()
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
        restrictions = {} if self._identity is None else self._identity.requirements.restrictions()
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

    def _identity_changed(self) -> None:
        if self._registration is not None:
            self._registration_changed(self._registration)
        else:
            self._update_listeners()

    def _stop_waiting_for_defaults(self) -> None:
        self._awaits_defaults = False
        self._update_listeners()
        settings, identity = self._settings, self._identity
        if settings and settings.public and identity and not identity.requirements.has_defaults:
            self._log.error("Not listening for the mesh: {error}", error=DEFAULTS_UNKNOWN)
        elif settings and settings.public and identity and not identity.requirements.has_intentions:
            self._log.error("Not listening for the mesh: {error}", error=INTENTIONS_UNKNOWN)

    def _change(self, settings: BuiltinProxySettings) -> None:
        """Use these settings from now on, except for C{telemetry}. Open connections are not affected."""
        previous, self._settings = self._settings, settings
        if self._metrics is None:
            self._metrics = self._create_metrics(settings)
        if self._identity is None or previous is None or previous.service != settings.service:
            if self._identity is not None:
                self._identity.disownServiceParent()
            identity = self._identity = MeshIdentity(self._agent, settings.service, self._identity_changed, self._id)
            self._awaits_defaults = True
            self._defaults_alarm.start(DEFAULTS_SECONDS)
            identity.setServiceParent(self)
        self._identity.requirements.registered = (self._registration or {}).get("Proxy") or {}
        self._update_listeners()

    def _create_metrics(self, settings: BuiltinProxySettings) -> Metrics:
        """Create the metrics, and send them if the registration says where, for as long as the proxy runs."""
        if settings.telemetry:
            from txconsul.proxy.telemetry import proxy_telemetry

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
        reported, self._failing = self._failing, set()
        for port in [port for port in self._ports if port not in needed]:
            self._log.info("No longer listening for {name}", name=port[1])
            await maybeDeferred(self._ports.pop(port).stopListening)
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
                self._ports[port] = await self._agent.network.listen(description, limit.apply_to(listener.factory()))
            except (CannotListenError, ValueError) as error:
                if port not in reported:
                    self._log.error("{error}; retrying every {seconds} s", error=error, seconds=RETRY_SECONDS)
                self._failing.add(port)
                self._alarm.set(self._agent.network.clock.seconds() + RETRY_SECONDS)
            else:
                self._log.info(
                    "Listening for {name} on {address}", name=name, address=join_address(name.address, name.port)
                )

    def _needed_listeners(self) -> dict[_Port, InboundForwarder | OutboundForwarder]:
        """The needed listeners; none until there is a certificate."""
        settings, identity = self._settings, self._identity
        if not self.running or settings is None or identity is None or identity.incoming is None:
            return {}
        if self._awaits_defaults and not identity.can_authorize:
            return {}
        assert self._metrics is not None
        metrics, service = self._metrics, settings.service
        needed: dict[_Port, InboundForwarder | OutboundForwarder] = {
            (identity, upstream): OutboundForwarder(
                self._agent, identity, _upstream_traffic(metrics, service, upstream), upstream, self._rng
            )
            for upstream in settings.upstreams
        }
        if settings.public is not None and identity.can_authorize:
            traffic = Traffic(metrics, "inbound", dst=service)
            needed[identity, settings.public] = InboundForwarder(self._agent, identity, traffic, settings.public)
        return needed


def _upstream_traffic(metrics: Metrics, service: str, upstream: UpstreamPort) -> Traffic:
    kind = "prepared_query" if upstream.is_query else "service"
    return Traffic(metrics, "upstream", src=service, dst_type=kind, dst=upstream.name)
