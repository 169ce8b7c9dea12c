"""
Keep the data of an agent's proxies current for as long as they are registered. So a proxy that starts waits neither for
its certificate nor for its queries. At a client agent, the data is in the agent cache even while no server runs.

While Envoy is connected, its stream runs these queries. At other times they run here, with the last token of Envoy or
of the built-in proxy. If there is none, or it is refused, they run with the token of the registration.

A native service needs the data of a built-in proxy. It counts as one that has the token of its registration.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.local.catalog_diff import registration_token
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.lockout.local_renewals import ConnectedEnvoy
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.agent.tokens.proxy_tokens import ProxyTokens
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import TokenUnresolved
from txconsul.errors import PermissionDenied, TxconsulError
from txconsul.features.envoy.proxies.kinds import builtin_proxy
from txconsul.features.envoy.proxies.proxy_registration import registered_proxy
from txconsul.features.envoy.proxies.proxy_sources import ProxySources
from txconsul.features.envoy.proxies.proxy_state import KINDS, ProxyState, service_name_of
from txconsul.features.envoy.proxies.queries import Queries, SharedWatches
from txconsul.features.envoy.proxies.update_rate import UpdateRate
from txconsul.features.envoy.resources.builders.upstreams import missing_gateways
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar
from txconsul.metrics.entrances import Entrance
from txconsul.metrics.jobs import NoJob
from txconsul.records.operator.entrances import NO_ROUTE


class RegisteredProxies(Service):
    """
    The proxies of an agent that have no stream.

    @ivar watches: the queries of all proxies, also of those with a stream.
    @ivar envoys: the open streams, also those of proxies without an agent.
    """

    jobs = NoJob("its queries only fill the cache; a proxy's stream logs their errors")

    def __init__(
        self,
        sources: ProxySources,
        local: LocalState,
        tokens: AgentTokens,
        proxy_tokens: ProxyTokens,
        entrance: Entrance,
    ) -> None:
        self.watches = SharedWatches(sources)
        self.envoys: dict[ConnectedEnvoy, None] = {}
        self._sources = sources
        self._local = local
        self._tokens = tokens
        self._proxy_tokens = proxy_tokens
        self._entrance = entrance
        self._rate = UpdateRate(0, sources.clock)
        self._serves_envoys = False
        #: By the ID of the proxy: its last token, and whether that came from a built-in proxy.
        self._last_tokens: dict[str, tuple[str, bool]] = {}
        self._streams: dict[str, list[Queries]] = {}
        self._running: dict[str, _ProxyQueries] = {}
        local.listen(self._review)

    def startService(self) -> None:
        super().startService()
        self._review_all()

    def stopService(self) -> None:
        super().stopService()
        self._review_all()

    def serve_envoys(self) -> None:
        """The agent has a gRPC port, so an Envoy may start for any proxy."""
        self._serves_envoys = True
        self._review_all()

    def connected(self, id: str, queries: Queries) -> bool:
        """A stream runs the queries of a proxy. Return whether it must call L{disconnected} at its end."""
        if not self._is_kept(id):
            return False
        self._streams.setdefault(id, []).append(queries)
        self._last_tokens[id] = (queries.token, False)
        self._review(id)
        return True

    def disconnected(self, id: str, queries: Queries) -> None:
        """A stream has ended. Its queries end when they run here."""
        self._streams[id].remove(queries)
        if not self._streams[id]:
            del self._streams[id]
        self._review(id)
        if id in self._running:
            self._running[id].replaced.append(queries)
        else:
            self._rate.slices.run(queries.stop_in_steps())

    def builtin_proxy_runs(self, id: str, service: str, token: str) -> None:
        """A built-in proxy has requested the certificate of a service, with a token that permits it."""
        proxy = self._local.service(id)
        if proxy is None or proxy.kind != "connect-proxy" or service_name_of(proxy) != service:
            return
        if self._is_kept(id) and self._last_tokens.get(id) != (token, True):
            self._last_tokens[id] = (token, True)
            self._sources.on_authorized(id, token)
            self._review(id)

    def was_connected(self, id: str) -> bool:
        """Return whether an Envoy or a built-in proxy has run for a registration since this agent's start."""
        return id in self._last_tokens

    def _is_kept(self, id: str) -> bool:
        service = self._local.service(id)
        return bool(self.running) and service is not None and (service.kind in KINDS or self._is_native(id))

    def _is_native(self, id: str) -> bool:
        """Return whether a service is native, at an agent that needs servers for its data."""
        service = self._local.service(id)
        return service is not None and service.connect.native and not self._sources.is_server

    def _review_all(self) -> None:
        for id in dict.fromkeys([*self._local.services, *self._running]):
            self._review(id)

    def _review(self, id: str) -> None:
        """Start, update or end the queries of a service."""
        is_kept = self._is_kept(id)
        if not is_kept:
            self._last_tokens.pop(id, None)
        elif id in self._streams and id not in self._last_tokens:  # registered again, and its stored data is gone
            for queries in self._streams[id]:
                queries.forget_cached()
                self._last_tokens[id] = (queries.token, False)
        if (
            is_kept
            and id not in self._streams
            and (self._serves_envoys or id in self._last_tokens or self._is_native(id))
        ):
            if id not in self._running:
                tokens = partial(self._tokens_of, id)
                self._running[id] = _ProxyQueries(id, tokens, self.watches, self._rate, self._entrance)
            self._running[id].schedule_update()
        elif id in self._running:
            self._running.pop(id).stop(self._streams[id][-1] if is_kept and id in self._streams else None)

    def _tokens_of(self, id: str) -> list[tuple[str, bool]]:
        """Return the tokens to try for a proxy, each with whether the proxy is a built-in one."""
        last_used = self._last_tokens.get(id)
        own_token = registration_token(self._local.services[id], self._tokens) if self._sources.uses_tokens else ""
        self._proxy_tokens.add(id, own_token, "registration")
        if self._local.services[id].service.kind not in KINDS:
            return [(own_token, True)]
        return [(own_token, False)] if last_used is None else [last_used, (own_token, last_used[1])]


class _ProxyQueries:
    """
    The queries of one proxy without a stream. None runs unless a token may write its service.

    @ivar replaced: earlier queries. They end after the next update, so that those that it shares are not interrupted.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        id: str,
        tokens: Callable[[], list[tuple[str, bool]]],
        watches: SharedWatches,
        rate: UpdateRate,
        entrance: Entrance,
    ) -> None:
        self.replaced: list[Queries] = []
        self._id = id
        self._tokens = tokens
        self._watches = watches
        self._rate = rate
        self._entrance = entrance
        self._watched_tokens: dict[str, Callable[[], None]] = {}
        self._refused: set[str] = set()
        self._current: tuple[Queries, ProxyState] | None = None
        self._updating: Deferred[None] | None = None
        self._is_outdated = self._is_stopped = False

    def schedule_update(self) -> None:
        """Find out soon which queries the proxy needs now."""
        if self._updating is not None:
            self._is_outdated = True
        elif not self._is_stopped:
            self._rate.request(self._update)

    def stop(self, successor: Queries | None) -> None:
        """End all queries. @param successor: those of a stream, so that the cache needs only what they read."""
        self._is_stopped = True
        self._rate.withdraw(self._update)
        if self._updating is not None:
            self._updating.cancel()
        self._watch_only([])
        if successor is not None and self._current is not None:
            successor.kept.take_over(self._current[0].kept)
            self._rate.slices.run(self._current[0].stop_in_steps(releases_cache=True))
            self._current = None
        self._replace_queries()
        self._stop_replaced()

    def _update(self) -> None:
        self._is_outdated = False
        self._updating = self._rate.slices.queue(self._run_queries())
        self._updating.addBoth(self._on_update_done)

    def _on_update_done(self, result: Failure | None) -> None:
        self._updating = None
        if result is not None and not result.check(CancelledError):
            self._log.failure("Cannot read the data of a proxy proxy={id}", result, id=self._id)
        if self._is_outdated:
            self.schedule_update()

    def _run_queries(self) -> Steps[None]:
        sources, tried_tokens = self._watches.sources, []
        registration = registered_proxy(sources, self._id)
        assert registration is not None
        for token, is_builtin in self._tokens():
            tried_tokens.append(token)
            if token in self._refused:
                continue
            try:
                authorizer = sources.authorizer(token)
                authorizer.require("write", "service", service_name_of(registration.service))
            except PermissionDenied:
                continue
            except TxconsulError as error:
                if isinstance(error, TokenUnresolved):
                    error.known.addCallbacks(
                        lambda _: self.schedule_update(), self._on_token_error, errbackArgs=(token,)
                    )
                self._watch_only(tried_tokens)
                return
            queries, state = self._queries_with(token)
            queries.begin(authorizer)
            snapshot = None
            with suppress(PermissionDenied):  # the stream will log it
                if is_builtin:
                    yield from builtin_proxy.collect(queries, registration.service)
                else:
                    snapshot = yield from state.snapshot(registration)
                yield from queries.stop_unused()
            for earlier in self.replaced:
                queries.kept.take_over(earlier.kept)
            if snapshot is not None:  # a built-in proxy reads less than an Envoy that may start in its place
                yield from queries.release_unused()
            # Envoy's own token may see gateways that this one does not.
            yield from self._note_missing_gateway(snapshot if authorizer.reads_catalog else None)
            break
        else:
            self._replace_queries()
        self._watch_only(tried_tokens)
        self._stop_replaced()

    def _note_missing_gateway(self, snapshot: ConfigSnapshot | None) -> Steps[None]:
        """Tell the doctor whether an upstream of a sidecar needs a mesh gateway that does not exist."""
        for upstream in snapshot.upstreams if isinstance(snapshot, Sidecar) else ():
            if problem := next(missing_gateways(upstream), ""):
                self._entrance.keeps_failing(self, NO_ROUTE, f"proxy {self._id}: {problem}")
                return
            yield
        self._entrance.forget(self)

    def _on_token_error(self, reason: Failure, token: str) -> None:
        """After any other error, the watch of the token repeats the request."""
        if reason.check(PermissionDenied):
            self._refused.add(token)
            self.schedule_update()

    def _on_permissions_changed(self) -> None:
        self._refused.clear()
        self.schedule_update()

    def _queries_with(self, token: str) -> tuple[Queries, ProxyState]:
        if self._current is None or self._current[0].token != token:
            self._replace_queries()
            queries = Queries(self._id, token, self._watches, self.schedule_update)
            self._current = queries, ProxyState(queries, "", "")
        return self._current

    def _replace_queries(self) -> None:
        self._entrance.forget(self)
        if self._current is not None:
            self.replaced.append(self._current[0])
            self._current = None

    def _stop_replaced(self) -> None:
        while self.replaced:
            self._rate.slices.run(self.replaced.pop().stop_in_steps())

    def _watch_only(self, tokens: list[str]) -> None:
        """Update after each change of the permissions of these tokens, and of no others."""
        for token in [token for token in self._watched_tokens if token not in tokens]:
            self._watched_tokens.pop(token)()
        for token in tokens:
            if token not in self._watched_tokens:
                self._watched_tokens[token] = self._watches.sources.door.watch_token(
                    token, self._on_permissions_changed
                )
