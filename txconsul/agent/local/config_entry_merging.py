"""
Merge configuration entries into the agent's proxies and gateways. Blocking queries keep the entries up to date.

Source: Consul's documentation of proxy defaults and service defaults, and of C{enable_central_service_config}.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.tokens.proxy_tokens import PROXY_SOURCE
from txconsul.api.methods.mesh.central_config import (
    is_merged,
    merge_proxy,
    resolve_service_config,
    service_config_request,
)
from txconsul.basics.backoff import Backoff
from txconsul.basics.steps import Steps
from txconsul.connect.service_config import resolve
from txconsul.door.method_registry import call_method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import PermissionDenied, drop_frames
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import Job
from txconsul.records.catalog.services import NodeService
from txconsul.records.mesh.service_config import ServiceConfigRequest, ServiceConfigResponse
from txconsul.records.query import Context, QueryOptions
from txconsul.system.scheduling.query_loop import follow
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import cancel

#: The pause after a failed query.
RETRY = Backoff(5.0, 5.0)
#: Maximum seconds for which a registration waits for the configuration entries.
FETCH_SECONDS = 5.0
#: Maximum duration of one blocking query, in seconds.
_WAIT_SECONDS = 600


class _Registration:
    """
    One registration.

    @ivar service: the registered service; C{resolved}: the values from the entries, as far as they are known.
    @ivar query: the running query, until it is cancelled; None before the agent runs.
    @ivar token: that of C{tokens} which the last query has used.
    """

    def __init__(self, service: NodeService, tokens: tuple[str, ...], datacenter: str, job: Job) -> None:
        self.service = service
        self.job = job
        self.tokens, self.token = tokens, tokens[0]
        request = service_config_request(service.service, service.kind, service.proxy)
        self.request = replace(request, datacenter=datacenter)
        self.resolved = resolve(self.request, lambda kind, name: None)
        self.query: Deferred[None] | None = None

    def merged_service(self) -> NodeService:
        """Return the service with the values of the entries."""
        return replace(self.service, proxy=merge_proxy(self.service.proxy, self.resolved))


class ServiceEntries(Service):
    """
    Merges C{service-defaults} and C{proxy-defaults} into the agent's services.

    @ivar changed: called with the merged service when the entries have changed.
    @param enabled: whether configuration entries are used at all.
    @param keep: with it, they are read from the agent cache, so that they are known without servers. It is called
        with a service's ID, token and request.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        door: ICaller,
        datacenter: str,
        clock: IReactorTime,
        enabled: bool = True,
        keep: Callable[[str, str, ServiceConfigRequest], object] | None = None,
    ) -> None:
        self._keep = keep
        self._door = door
        self._datacenter = datacenter
        self._clock = clock
        self._enabled = enabled
        self.changed: Callable[[NodeService], object] = lambda service: None
        self._registrations: dict[str, _Registration] = {}
        #: Registrations without a first response, and Deferreds that wait until there are none.
        self._pending: set[_Registration] = set()
        self._waiting: list[Deferred[None]] = []
        self._agent_token = ""
        self._restarting: Deferred[None] | None = None

    @property
    def jobs(self) -> list[Job]:
        """The job of the query that does worst, while a service needs config entries."""

        def rank(job: Job) -> tuple[bool, int, int]:
            status = job.status(0)
            return status.is_failing, status.failures, status.last_success

        return sorted([registration.job for registration in self._registrations.values()], key=rank)[-1:]

    def startService(self) -> None:
        """Start the queries for earlier registrations."""
        super().startService()
        for registration in [*self._registrations.values()]:
            self._start_and_merge(registration)

    def _start_and_merge(self, registration: _Registration) -> None:
        before = registration.resolved
        self._start_query(registration)
        if registration.resolved != before:
            self.changed(registration.merged_service())

    def change_agent_token(self, token: str) -> None:
        """
        Restart the queries without a token if the agent has a new one, which the door adds to them. They would
        otherwise wait with the former token, and fail when that is deleted.
        """
        before, self._agent_token = self._agent_token, token
        if token != before and self.running:
            cancel(self._restarting)
            self._restarting = TimeSlicer(self._clock).run(self._restart_without_token())
            self._restarting.addErrback(lambda reason: reason.trap(CancelledError))

    def _restart_without_token(self) -> Steps[None]:
        for registration in [*self._registrations.values()]:
            if registration.query is not None and not registration.token:
                self._cancel_query(registration)
                self._start_and_merge(registration)
            yield

    def stopService(self) -> None:
        """Stop all queries."""
        super().stopService()
        cancel(self._restarting)
        for registration in [*self._registrations.values()]:
            self._cancel_query(registration)

    def follow(self, service: NodeService, *tokens: str) -> NodeService:
        """
        Start a blocking query for the configuration entries of a service.

        @param tokens: one or more; the next one is tried if one is denied.
        @return: the merged service, as far as the entries are known.
        """
        before = self._registrations.get(service.id)
        self.forget(service.id)
        if not self._enabled or not is_merged(service.kind, service.proxy):
            return service
        job = Job("service_defaults", self._clock.seconds)
        registration = self._registrations[service.id] = _Registration(service, tokens, self._datacenter, job)
        if before is not None and before.request.name == registration.request.name:
            registration.resolved = before.resolved
        if self.running:
            self._start_query(registration)
        return registration.merged_service()

    def unmerged_service(self, id: str) -> NodeService | None:
        """Return a service as it was registered; None if no entries apply to it."""
        registration = self._registrations.get(id)
        return None if registration is None else registration.service

    def forget(self, id: str) -> None:
        """Stop the query for a service that was removed."""
        registration = self._registrations.pop(id, None)
        if registration is not None:
            self._cancel_query(registration)

    def _cancel_query(self, registration: _Registration) -> None:
        query, registration.query = registration.query, None
        if query is not None:
            query.cancel()
        self._response_received(registration)

    def when_fetched(self) -> Deferred[None] | None:
        """
        Return a Deferred that fires when there is a response, or an error, for each service; None if this is the case
        already.
        """
        if not self._pending:
            return None
        waiting: Deferred[None] = Deferred()
        self._waiting.append(waiting)
        return waiting.addTimeout(FETCH_SECONDS, self._clock, lambda *_: None)

    def when_known(self, id: str) -> Deferred[None] | None:
        """Like L{when_fetched}, but None unless this service has no response yet."""
        return self.when_fetched() if self._registrations.get(id) in self._pending else None

    def _response_received(self, registration: _Registration) -> None:
        self._pending.discard(registration)
        if not self._pending:
            waiting, self._waiting = self._waiting, []
            for done in waiting:
                if not done.called:  # otherwise it has timed out
                    done.callback(None)

    def _start_query(self, registration: _Registration) -> None:
        self._pending.add(registration)
        warning = "Cannot get the configuration entries for a service service={id}: {error}"
        registration.query = follow(
            partial(self._update, registration),
            self._clock,
            RETRY,
            job=registration.job,
            failed=lambda error: self._response_received(registration),
            warn=partial(self._log.warn, warning, id=registration.service.id),
        )

    async def _update(self, registration: _Registration, index: int) -> int:
        """Wait for a change. The token that has worked last is tried first, so that its cached response stays."""
        tokens = sorted(registration.tokens, key=lambda token: token != registration.token)
        for token in tokens[:-1]:
            try:
                return await self._update_with(registration, index, token)
            except PermissionDenied as error:
                drop_frames(error)
        return await self._update_with(registration, index, tokens[-1])

    async def _update_with(self, registration: _Registration, index: int, token: str) -> int:
        if token != registration.token:
            registration.token, index = token, 0
        if self._keep is not None and not index:
            await deferLater(self._clock, 0)  # a new service is registered by then
            self._keep(registration.service.id, registration.token, registration.request)
        response = await self._read(registration, index, _WAIT_SECONDS)
        # The cache also responds during an outage. The job succeeds only when that is over.
        while response.cached is not None and response.cached.age > 0:
            response = await self._read(registration, response.index, RETRY.first)
        return response.index

    async def _read(
        self, registration: _Registration, index: int, seconds: float
    ) -> ReadResponse[ServiceConfigResponse]:
        """Send the query once, and merge its response into the service."""
        options = QueryOptions(
            use_cache=self._keep is not None, min_query_index=index, max_query_time=int(seconds * SECOND)
        )
        request = replace(registration.request, options=options)
        context = Context(token=registration.token, source=PROXY_SOURCE if options.use_cache else "")
        response = await call_method(self._door.call, resolve_service_config, request, context)
        resolved = replace(response.value, index=0, last_contact=0, known_leader=False)
        if resolved != registration.resolved:
            registration.resolved = resolved
            # Without a Deferred, the response came at once, and the caller of _start_query() uses it.
            if registration.query is not None:
                self.changed(registration.merged_service())
        self._response_received(registration)
        return response
