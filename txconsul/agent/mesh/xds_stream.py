"""Send a proxy's configuration to its Envoy, and every change while it is connected."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure

from txconsul.agent.mesh.blocking_watch import PAUSE_SECONDS
from txconsul.agent.mesh.proxy_sources import ProxySources
from txconsul.agent.mesh.proxy_state import ProxyState, service_name_of
from txconsul.agent.timers import cancel
from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.door.door_context import SLICE_SECONDS
from txconsul.door.long_reads import Steps
from txconsul.driver import TimeSlicer
from txconsul.errors import InvalidRequest, PermissionDenied, TxconsulError
from txconsul.records.catalog.services import NodeService
from txconsul.xds.config_snapshot import ConfigSnapshot
from txconsul.xds.resources import Configuration, configure_in_steps

#: Seconds in which changes are collected before they are sent, since several often come together.
GATHER_SECONDS = 0.1
#: The longest time in seconds that an update waits for the first results of queries that are not required. Without
#: this, Envoy would lose an upstream for a moment whenever its queries are new, as after a restart of the agent.
PENDING_SECONDS = 2.0
#: The longest time in seconds that a running Envoy keeps its listeners while its central configuration is unknown, as
#: after a restart of the agent. A query that failed while the agent looked for servers is repeated within this time.
RESUME_SECONDS = 2 * PAUSE_SECONDS
#: Seconds between two checks of the token.
AUTHORIZE_SECONDS = 5.0

#: The level, the problem, and its details.
_LogLine = tuple[LogLevel, str, str]


class UpdateRate:
    """
    Limits how often the configuration of any proxy is computed and sent, so that a change that affects all proxies
    leaves CPU time for other work.

    @ivar per_second: 0 or infinite for no limit.
    @ivar slices: runs the updates of all proxies, one slice in each turn.
    """

    def __init__(self, per_second: float, clock: IReactorTime) -> None:
        self.per_second = per_second
        self._clock = clock
        self.slices = TimeSlicer(clock, SLICE_SECONDS)
        self._next_at = 0.0

    def reserve(self) -> float:
        """
        Reserve an update.

        @return: the seconds until then, at least L{GATHER_SECONDS}.
        """
        now: float = self._clock.seconds()
        at = max(now + GATHER_SECONDS, self._next_at)
        self._next_at = at + (1 / self.per_second if self.per_second else 0.0)
        return at - now


class XDSStream:
    """One connected proxy. Its token needs C{service:write} for as long as it is connected."""

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        id: str,
        token: str,
        sources: ProxySources,
        rate: UpdateRate,
        configured: Callable[[Configuration], object],
        refused: Callable[[TxconsulError], object],
        has_earlier_listeners: Callable[[], bool],
    ) -> None:
        """
        @param id: of the proxy's registration.
        @param token: the token of Envoy.
        @param rate: of all proxies of the agent.
        @param configured: called with the whole configuration, whenever it has changed.
        @param refused: called if the proxy cannot get a configuration.
        @param has_earlier_listeners: returns whether Envoy has listeners from an earlier stream only.
        """
        self._id = id
        self._token = token
        self._sources = sources
        self._rate = rate
        self._configured = configured
        self._refused = refused
        self._has_earlier_listeners = has_earlier_listeners
        self._state = ProxyState(token, sources, self._schedule_update)
        self._authorizer: Authorizer | None = None
        self._service: NodeService | None = None
        self._merge = False
        self._is_stopped = False
        self._updating: Deferred[Configuration | None] | None = None
        self._is_outdated = False
        #: What the log says about the present problems.
        self._logged: set[_LogLine] = set()
        self._logged_failures: set[str] = set()
        self._gathering: IDelayedCall | None = None
        self._waiting: IDelayedCall | None = None
        self._resuming: IDelayedCall | None = None
        self._unwatch = sources.local.watch(id, self._schedule_update)
        self._authorizing = sources.clock.callLater(0, self._resolve_token)

    def stop(self) -> None:
        """Envoy has disconnected."""
        self._is_stopped = True
        self._unwatch()
        for timer in (self._gathering, self._waiting, self._resuming, self._authorizing):
            cancel(timer)
        if self._updating is not None:
            self._updating.cancel()
        self._rate.slices.run(self._state.stop_in_steps())

    # ---- permissions ----

    def _resolve_token(self) -> None:
        """Get the token's present permissions. While they cannot be known, the earlier ones count."""
        if self._is_stopped:
            return
        cancel(self._authorizing)
        self._authorizing = self._sources.clock.callLater(AUTHORIZE_SECONDS, self._resolve_token)
        try:
            authorizer = self._sources.authorizer(self._token)
        except TokenUnresolved as unresolved:
            unresolved.known.addCallbacks(
                lambda _: self._resolve_token(), lambda reason: self._on_token_error(reason.value)
            )
        except TxconsulError as error:
            self._on_token_error(error)
        else:
            before, self._authorizer = self._authorizer, authorizer
            if before is None or before.decision is not authorizer.decision:
                self._schedule_update()

    def _on_token_error(self, error: BaseException) -> None:
        if isinstance(error, PermissionDenied) and not self._is_stopped:
            self._authorizer = None
            self._refused(error)

    def _authorize(self, authorizer: Authorizer, service: NodeService | None) -> None:
        """Raise L{PermissionDenied} unless the token may write the proxy's service; any service, if that is unknown."""
        if service is not None:
            authorizer.require("write", "service", service_name_of(service))
        elif authorizer.decision is not None and not authorizer.decision.may_some("write", "service"):
            authorizer.require("write", "service", self._id)

    # ---- updates ----

    def _schedule_update(self) -> None:
        if self._updating is not None:
            self._is_outdated = True
        elif self._gathering is None and not self._is_stopped:
            self._gathering = self._sources.clock.callLater(self._rate.reserve(), self._update)

    def _update(self) -> None:
        """Start an update. Changes during it cause another one, so that frequent changes cannot keep it from ending."""
        self._resolve_token()
        self._gathering = None
        if self._authorizer is not None and not self._is_stopped:
            self._is_outdated = False
            self._updating = self._rate.slices.queue(self._build_configuration(self._authorizer))
            self._updating.addCallback(self._send).addErrback(self._update_failed).addCallback(self._on_update_done)

    def _send(self, config: Configuration | None) -> None:
        if config is not None:
            self._configured(config)
            self._log_problems(config)

    def _update_failed(self, reason: Failure) -> None:
        if isinstance(reason.value, InvalidRequest | PermissionDenied):
            self._refused(reason.value)
        elif not reason.check(CancelledError):
            self._log.failure("Cannot compute Envoy's configuration proxy={id}", reason, id=self._id)

    def _on_update_done(self, _: None) -> None:
        self._updating = None
        if self._is_outdated:
            self._schedule_update()

    def _build_configuration(self, authorizer: Authorizer) -> Steps[Configuration | None]:
        """Start missing queries, and return the configuration if the required data is there."""
        local = self._sources.local
        # Envoy continues to listen after a deregistration, so it still needs the changes of its intentions.
        if (registered := local.services().get(self._id)) is not None:
            unmerged = local.unmerged_service(self._id)
            self._merge = unmerged is not None
            self._service = registered if unmerged is None else replace(registered, proxy=unmerged.proxy)
        service = self._service
        self._authorize(authorizer, service)
        if service is None:
            self._log_once([(LogLevel.warn, "Envoy waits", "its proxy is not registered at this agent")])
            return None
        if not self._state.serves(service.kind):
            raise InvalidRequest(f"{service.kind or 'an ordinary service'} cannot be configured by xDS")
        snapshot = yield from self._state.snapshot(service, authorizer, merge=self._merge)
        self._log_failures()
        if snapshot is not None and self._waits_for(snapshot):
            return None
        cancel(self._waiting)
        self._waiting = None
        return None if snapshot is None else (yield from configure_in_steps(snapshot))

    def _waits_for(self, snapshot: ConfigSnapshot) -> bool:
        """Whether it is better to send nothing yet than to send this incomplete data."""
        clock = self._sources.clock
        if snapshot.lacks_defaults and self._has_earlier_listeners():
            if self._resuming is None:
                self._resuming = clock.callLater(RESUME_SECONDS, self._schedule_update)
            if self._resuming.active():
                return True
        if self._state.was_pending:
            if self._waiting is None:
                self._waiting = clock.callLater(PENDING_SECONDS, self._schedule_update)
            if self._waiting.active():
                return True
            self._state.stop_waiting()
            self._log_failures()
        return False

    # ---- the log ----

    def _log_failures(self) -> None:
        failures = self._state.failures()
        for query in sorted(failures.keys() - self._logged_failures):
            self._log.warn(
                "A query for {query} failed and is repeated proxy={id}: {error}",
                query=query,
                id=self._id,
                error=failures[query],
            )
        self._logged_failures = {*failures}

    def _log_problems(self, config: Configuration) -> None:
        lines = [(LogLevel.error, "Envoy cannot listen on a port", detail) for detail in config.closed]
        lines += [(LogLevel.error, "Envoy's configuration has an invalid value", detail) for detail in config.problems]
        lines += [(LogLevel.warn, "Envoy's configuration is incomplete", detail) for detail in config.missing]
        self._log_once(lines)

    def _log_once(self, lines: list[_LogLine]) -> None:
        """Log the present problems, except those that were logged and have lasted since."""
        for line in dict.fromkeys(lines):
            if line not in self._logged:
                level, problem, detail = line
                self._log.emit(level, "{problem} proxy={id}: {detail}", problem=problem, id=self._id, detail=detail)
        self._logged = {*lines}
