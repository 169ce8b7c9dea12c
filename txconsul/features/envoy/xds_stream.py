"""Send a proxy's configuration to its Envoy, and every change while it is connected."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any, NamedTuple

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure

from txconsul.agent.mesh.blocking_watch import RETRY
from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.basics.steps import Steps
from txconsul.connect.proxies.envoy_protobuf import FILTER
from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.errors import InvalidRequest, PermissionDenied, TooManyRequests, TxconsulError
from txconsul.features.envoy.call_logs import EnvoyLogs
from txconsul.features.envoy.proxies.proxy_registration import LocalRegistration, RegisteredProxy, RegistrationSource
from txconsul.features.envoy.proxies.proxy_sources import ProxySources
from txconsul.features.envoy.proxies.proxy_state import ProxyState, service_name_of
from txconsul.features.envoy.proxies.queries import Queries, SharedWatches
from txconsul.features.envoy.proxies.registered_proxies import RegisteredProxies
from txconsul.features.envoy.proxies.update_rate import UpdateRate
from txconsul.features.envoy.resources.called_clusters import CalledClusters
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.connection_renewal import ConnectionRenewals
from txconsul.features.envoy.resources.delta import Deltas, envoy_version, named_admin_address
from txconsul.features.envoy.resources.envoy_json import LOADING
from txconsul.features.envoy.resources.output import Output, ProxyResources, SharedParts
from txconsul.metrics.entrances import Entrance
from txconsul.records.operator.entrances import EXTENSION, FAULT, NO_ROUTE
from txconsul.system.scheduling.timers import cancel

#: The longest time in seconds that an update waits for the first results of queries that are not required. Without
#: this, Envoy would lose an upstream for a moment whenever its queries are new.
PENDING_SECONDS = 2.0
#: The longest time in seconds that a reconnected Envoy keeps its configuration while the agent loads the proxy's data.
LOADING_SECONDS = 60.0
#: The loading counts as ended after so many seconds without a first result. A stored one comes only after the servers
#: have been tried.
PROGRESS_SECONDS = TRY_SECONDS + PENDING_SECONDS
#: The longest time in seconds that a running Envoy keeps its listeners while its central configuration is unknown, as
#: after a restart of the agent. A query that failed while the agent looked for servers is repeated within this time.
RESUME_SECONDS = 2 * RETRY.first
#: Seconds between two checks of the token.
AUTHORIZE_SECONDS = 5.0
#: The most failed queries that one update names in the log. A gateway may have thousands.
LOGGED_QUERIES_MAX = 20
#: The longest text about a proxy's services that the doctor gets. The log names all of them.
_REPORTED_CHARACTERS_MAX = 1000

#: The level, the problem, and its details.
_LogLine = tuple[LogLevel, str, str]


class StreamContext(NamedTuple):
    """
    What all streams of an agent share.

    @ivar first_rate: for the updates of a stream up to its first configuration; C{rate}: for later ones.
    @ivar registration_source: takes Envoy's C{Node}, and a callback for changes.
    @ivar registered: runs the queries of the agent's proxies while they have no stream.
    @ivar entrance: has the proxies whose configuration does not work.
    @ivar logs: by which proxies report their callers.
    """

    sources: ProxySources
    first_rate: UpdateRate
    rate: UpdateRate
    watches: SharedWatches
    parts: SharedParts
    registration_source: Callable[[Any, Callable[[], object]], RegistrationSource]
    registered: RegisteredProxies
    entrance: Entrance
    logs: EnvoyLogs


class XDSStream:
    """One connected proxy. Its token needs C{service:write} for as long as it is connected."""

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        node: Any,
        token: str,
        context: StreamContext,
        configured: Callable[[ProxyResources], bool],
        refused: Callable[[TxconsulError], object],
        envoy: Deltas,
    ) -> None:
        """
        @param node: Envoy's C{Node}, which has the id of the proxy's registration.
        @param token: the token of Envoy.
        @param configured: called with the whole configuration after each update; returns whether it has changed.
        @param refused: called if the proxy cannot get a configuration.
        @param envoy: knows what Envoy has from an earlier stream.
        @raise TooManyRequests: the proxy must use another server.
        """
        self._source = context.registration_source(node, self.schedule_update)
        self.id: str = node.id
        self.node = self._source.node
        self._token = token = token if context.sources.uses_tokens else ""
        self._sources = context.sources
        self._rate, self._later_rate = context.first_rate, context.rate
        self._parts = context.parts
        self._configured = configured
        self._refused = refused
        self._envoy = envoy
        self._entrance = context.entrance
        self._entrance.requests += 1
        #: The cause and the error, if the last update has left the proxy unable to serve.
        self._failure: tuple[str, str] | None = None
        self._denied: list[str] = []
        self._skipped: list[str] = []
        self._registered = context.registered
        #: Whether this stream runs the queries in the place of L{RegisteredProxies}.
        self._has_taken_over = False
        self._queries = Queries(self.id, token, context.watches, self.schedule_update)
        self._state = ProxyState(self._queries, envoy_version(node), named_admin_address(node))
        self._calls = context.logs.proxy(node, token)
        self._output: Output | None = None
        self._authorizer: Authorizer | None = None
        self._registration: RegisteredProxy | None = None
        #: Whether the permissions that this agent knows allow the present update.
        self._is_permitted = False
        self._is_stopped = False
        self._is_scheduled = False
        self._updating: Deferred[ProxyResources | None] | None = None
        self._is_outdated = False
        #: The time of the oldest change that Envoy was not sent, and of the oldest since the present update began.
        self._unsent_since = self._changed_at = inf
        #: What the log says about the present problems.
        self._logged: set[_LogLine] = set()
        self._logged_faults: set[tuple[str, str]] = set()
        self._logged_failures: set[str] = set()
        self._logged_values: set[str] = set()
        self._waiting: IDelayedCall | None = None
        self._resuming: IDelayedCall | None = None
        self._loading: IDelayedCall | None = None
        self._loading_since = inf
        self._called: CalledClusters | None = None
        self._renewals = ConnectionRenewals()
        #: The timer for the next change that these two need.
        self._changing: IDelayedCall | None = None
        self._authorizing = context.sources.clock.callLater(0, self._resolve_token)
        self._registered.envoys[self] = None

    def stop(self) -> None:
        """Stop the timers, queries and updates of this stream, because Envoy has disconnected."""
        self._is_stopped = True
        self._registered.envoys.pop(self, None)
        self._entrance.requests -= 1
        self._entrance.forget(self)
        self._source.stop()
        self._calls.stop()
        self._rate.withdraw(self._update)
        for timer in (self._waiting, self._resuming, self._loading, self._changing, self._authorizing):
            cancel(timer)
        self._changing = None  # a timer that has fired still refers to this object
        if self._updating is not None:
            self._updating.cancel()
        if self._has_taken_over:
            self._registered.disconnected(self.id, self._queries)
        else:
            self._rate.slices.run(self._queries.stop_in_steps())
        self._output = None
        del self._source  # it may refer to this object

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
            previous_authorizer, self._authorizer = self._authorizer, authorizer
            if previous_authorizer is None or previous_authorizer.decision is not authorizer.decision:
                self.schedule_update()

    def _on_token_error(self, error: BaseException) -> None:
        if isinstance(error, PermissionDenied) and not self._is_stopped:
            self._authorizer = None
            self._refused(error)

    def _authorize(self, authorizer: Authorizer) -> None:
        """Raise L{PermissionDenied} unless the token may write the proxy's service; any service, if that is unknown."""
        if self._registration is not None:
            authorizer.require("write", "service", service_name_of(self._registration.service))
        elif authorizer.decision is not None and not authorizer.decision.may_some("write", "service"):
            authorizer.require("write", "service", self.id)

    # ---- updates ----

    def schedule_update(self) -> None:
        """Compute the configuration again soon."""
        self._changed_at = min(self._changed_at, self._sources.clock.seconds())
        self._unsent_since = min(self._unsent_since, self._changed_at)
        if self._updating is not None:
            self._is_outdated = True
        elif not self._is_scheduled and not self._is_stopped:
            self._is_scheduled = True
            self._rate.request(self._update)

    def outdated_since(self) -> float:
        """See L{txconsul.features.envoy.proxies.registered_proxies.ConnectedEnvoy}."""
        if self._envoy.has_earlier_resources():  # they may be of any age
            return -inf
        return inf if self._output is None else self._unsent_since

    def _update(self) -> None:
        """Start an update. Changes during it cause another one, so that frequent changes cannot keep it from ending."""
        self._resolve_token()
        self._is_scheduled = False
        if self._authorizer is None or self._is_stopped:
            self._rate.refund()
            return
        self._is_outdated = self._is_permitted = False
        self._changed_at = inf
        self._updating = self._rate.slices.queue(self._build_configuration(self._authorizer))
        sent: Deferred[Any] = self._updating.addCallback(self._send).addErrback(self._store_refusal)
        sent.addErrback(self._update_failed).addCallback(self._on_update_done)

    def _send(self, config: ProxyResources | None) -> bool:
        """Pass a configuration on to Envoy, log its problems, and return whether it has changed."""
        if config is None:
            return False
        self._calls.configured(lambda: self._envoy.would_drain(config.resources))
        is_changed = self._configured(self._for_open_connections(config))
        self._unsent_since = self._changed_at
        self._log_problems(config)
        self._failure, self._denied = _failure_in(config), config.denied
        self._skipped = config.skipped
        self.update_entrance()
        return is_changed

    def _for_open_connections(self, config: ProxyResources) -> ProxyResources:
        """Return a configuration with the changes that Envoy's open connections need, and schedule the next of them."""
        clock = self._sources.clock
        now = clock.seconds()
        self._called = self._called or CalledClusters(self._envoy.earlier_clusters)
        resources = self._called.apply(self._renewals.apply(config.resources, now), config.called, now)
        next_change_at = min(self._called.next_change(), self._renewals.next_change())
        cancel(self._changing)
        self._changing = clock.callLater(next_change_at - now, self.schedule_update) if next_change_at < inf else None
        return config._replace(resources=resources)

    def _store_refusal(self, reason: Failure) -> Failure | Deferred[Failure]:
        """A server may know of a revocation before this agent does. Apply that only when no restart can undo it."""
        if not (self._is_permitted and reason.check(PermissionDenied)):
            return reason
        return self._sources.on_refused(self._token).addCallback(lambda _: reason)

    def _update_failed(self, reason: Failure) -> None:
        if isinstance(reason.value, InvalidRequest | PermissionDenied | TooManyRequests):
            self._refused(reason.value)
        elif not reason.check(CancelledError):
            self._log.failure("Cannot compute Envoy's configuration proxy={id}", reason, id=self.id)
            self._failure = FAULT, "its configuration cannot be computed"
            self.update_entrance()

    def _on_update_done(self, is_changed: bool | None) -> None:
        self._updating = None
        if not is_changed:
            self._rate.refund()
        if self._output is not None:
            self._rate = self._later_rate
        if self._is_outdated:
            self.schedule_update()

    def _build_configuration(self, authorizer: Authorizer) -> Steps[ProxyResources | None]:
        """Start missing queries, and return the configuration if the required data is there."""
        self._queries.begin(authorizer, self._envoy.earlier_secrets)
        # Envoy continues to listen after a deregistration, so it still needs the changes of its intentions.
        self._registration = self._source.get(self._queries) or self._registration
        self._authorize(authorizer)
        self._is_permitted = True
        self._sources.on_authorized(self.id, self._token)
        snapshot = None if self._registration is None else (yield from self._state.snapshot(self._registration))
        self._log_failures()
        if self._registration is None and self._source.missing and not self._queries.was_pending():
            self._log_once([(LogLevel.warn, "Envoy waits", self._source.missing)])
        if snapshot is not None:
            yield from self._queries.stop_unused()
            yield from self._queries.release_unused()
            if self._waits_for(snapshot):
                return None
        cancel(self._waiting)
        self._waiting = None
        if not self._has_taken_over and self._registration is not None and not self._queries.was_pending():
            self._has_taken_over = self._registered.connected(self.id, self._queries)
        if snapshot is None:
            return None
        self._envoy.keeps_ports_open = snapshot.proxy.service.kind in ("api-gateway", "ingress-gateway")
        if isinstance(self._source, LocalRegistration):  # consul-dataplane passes on nothing but the xDS stream
            snapshot = self._calls.prepare(snapshot)
        output = Output(snapshot.proxy.options, self._parts, self._output)
        yield from snapshot.configure(output)
        config = output.finish()
        if old_rules := self._old_rules(config):
            yield from snapshot.configure_old_chains(output, old_rules)
            self._is_outdated |= not self._old_rules(config) <= old_rules  # Envoy has subscribed meanwhile
            config = output.finish()
        self._output = output
        return config

    def _old_rules(self, config: ProxyResources) -> set[str]:
        """Return the names of the rules to which Envoy subscribes, and which no listener of a configuration names."""
        return self._envoy.subscribed_rules() - config.resources[FILTER].keys()

    def _waits_for(self, snapshot: ConfigSnapshot) -> bool:
        """Return whether it is better to send Envoy nothing yet than to send this snapshot's incomplete data."""
        clock = self._sources.clock
        is_incomplete = snapshot.proxy.lacks_defaults or snapshot.proxy.options.envoy_api is LOADING
        if snapshot.lacks_intentions() and self._envoy.has_earlier_listeners():
            return True  # Envoy's listener has the last known intentions
        if is_incomplete and self._envoy.has_earlier_listeners():
            if self._resuming is None:
                self._resuming = clock.callLater(RESUME_SECONDS, self.schedule_update)
            if self._resuming.active():
                return True
        is_loading = self._envoy.has_earlier_resources() and self._waits_for_loading()
        if self._queries.was_pending():
            if self._waiting is None:
                self._waiting = clock.callLater(PENDING_SECONDS, self.schedule_update)
            if self._waiting.active() or is_loading:
                return True
            self._queries.stop_waiting()
            self._log_failures()
        return is_loading

    def _waits_for_loading(self) -> bool:
        """Return whether the agent is still loading the proxy's data. If so, schedule an update for the wait's end."""
        clock = self._sources.clock
        now = clock.seconds()
        self._loading_since = min(self._loading_since, now)
        deadline = min(self._queries.last_progress() + PROGRESS_SECONDS, self._loading_since + LOADING_SECONDS)
        cancel(self._loading)
        self._loading = clock.callLater(deadline - now, self.schedule_update) if now < deadline else None
        return self._loading is not None

    # ---- the doctor and the log ----

    def update_entrance(self) -> None:
        """Note whether the proxy has a configuration that works, and log the values that Envoy newly rejects."""
        bad_values, bad_logs = dict.fromkeys(self._envoy.rejected_values()), dict.fromkeys(self._envoy.rejected_logs())
        for value in sorted({*bad_values, *bad_logs} - self._logged_values):
            self._log.error("Envoy's configuration has an invalid value proxy={id}: {detail}", id=self.id, detail=value)
        self._logged_values = {*bad_values, *bad_logs}
        rejection = (FAULT, "Envoy has rejected a part of its configuration") if self._envoy.has_rejected() else None
        failure = self._failure or rejection
        if details := [*self._denied, *bad_values, *bad_logs, *self._skipped]:
            cause = FAULT if failure or self._denied or bad_values else EXTENSION
            failure = cause, "; ".join([failure[1], *details] if failure else details)[:_REPORTED_CHARACTERS_MAX]
        if self._is_stopped or failure is None:
            self._entrance.forget(self)
        else:
            self._entrance.keeps_failing(self, failure[0], f"proxy {self.id}: {failure[1]}")

    def _log_failures(self) -> None:
        failures = self._queries.failures()
        new_failures = sorted(failures.keys() - self._logged_failures)
        for query in new_failures[:LOGGED_QUERIES_MAX]:
            self._log.warn(
                "A query for {query} failed and is repeated proxy={id}: {error}",
                query=query,
                id=self.id,
                error=failures[query],
            )
        if omitted := len(new_failures[LOGGED_QUERIES_MAX:]):
            self._log.warn("More queries failed and are repeated proxy={id} count={count}", id=self.id, count=omitted)
        self._logged_failures = {*failures}

    def _log_problems(self, config: ProxyResources) -> None:
        lines = [(LogLevel.error, "Envoy cannot listen on a port", detail) for detail in config.closed]
        lines += [(LogLevel.error, "Envoy's configuration has an invalid value", detail) for detail in config.problems]
        lines += [(LogLevel.warn, "Envoy's configuration is incomplete", detail) for detail in config.missing]
        lines += [(LogLevel.warn, "Envoy has no route", detail) for detail in config.unreachable]
        lines += [(LogLevel.error, "Envoy denies requests", detail) for detail in config.denied]
        self._log_once(lines)
        faults = {(subject, repr(error)): error for subject, error in config.faults.items()}
        for (subject, text), error in faults.items():
            if (subject, text) not in self._logged_faults:
                message = "Cannot build {subject} for Envoy, so it is left out proxy={id}"
                self._log.failure(message, Failure(error), LogLevel.error, subject=subject, id=self.id)
        self._logged_faults = {*faults}

    def _log_once(self, lines: list[_LogLine]) -> None:
        """Log the present problems, except those that were logged and have lasted since."""
        for line in dict.fromkeys(lines):
            if line not in self._logged:
                level, problem, detail = line
                self._log.emit(level, "{problem} proxy={id}: {detail}", problem=problem, id=self.id, detail=detail)
        self._logged = {*lines}


def _failure_in(config: ProxyResources) -> tuple[str, str] | None:
    """Return the cause and the error if a configuration leaves traffic unserved. Reasons may quote settings."""
    if config.closed or config.faults:
        return FAULT, "a listener stays closed" if config.closed else "a part of its configuration cannot be built"
    return (NO_ROUTE, config.unreachable[0]) if config.unreachable else None
