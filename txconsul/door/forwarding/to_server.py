"""
The door's part for requests that another server must run: send them, and repeat them where that is safe.

L{txconsul.door.forwarding.to_other_datacenter} has what differs if that server is in another datacenter.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from twisted.python.failure import Failure

from txconsul.door.door_context import DoorContext, NextHop
from txconsul.door.forwarding.to_other_datacenter import for_other_datacenter, name_local_token
from txconsul.door.method_registry import AnyMethod, Read
from txconsul.door.read_responses import ReadResponse
from txconsul.door.retries import Hold, Retry, blocking_seconds, is_read, is_stale_read, may_repeat
from txconsul.errors import CallLost, NoKnownServers, NoLeader, NoPathToDatacenter, TxconsulError
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.base import Record
from txconsul.records.member import PoolMembers
from txconsul.records.query import Context, FromAgent, not_relayed

# Enum members that each request needs: looking them up in their class is slow.
_DATACENTER, _LEADER, _NOWHERE = NextHop.DATACENTER, NextHop.LEADER, NextHop.NOWHERE

#: The source in the context of the agent cache's fetches.
CACHE_SOURCE = "cache"
#: The source of the queries that a server sends for its subscribers.
SUBSCRIPTION_SOURCE = "subscription"
#: These sources keep each response, and follow it with a blocking query.
WATCHING_SOURCES = (CACHE_SOURCE, SUBSCRIPTION_SOURCE)


class Forwarding:
    """Forwards the requests of one door."""

    def __init__(self, agent: DoorContext, hold: Hold) -> None:
        self._agent = agent
        self._hold = hold
        self._seconds = agent.clock.seconds

    def forward(self, method: AnyMethod, request: Any, context: Context, retry: Retry | None, where: NextHop) -> object:
        """
        Forward a request. The caller gets the response as if the method had run here.

        A read whose token is local goes to another datacenter with the anonymous token's secret. By that secret,
        servers tell other agents whether ACLs have left something out. Only callers with a token may learn that.
        """
        forwarder = self._agent.forwarder
        if forwarder is None:
            if where is _DATACENTER:
                raise NoPathToDatacenter()
            return self._hold(method, request, context, retry, None)
        if where is _NOWHERE:
            return self._hold(method, request, context, retry, None)
        sent_request, sent_context, after = request, context, None
        if where is _DATACENTER:
            if context.token and not self._agent.status.caught_up:
                # it is not known yet whether the token exists only here
                return self._hold(method, request, context, retry, None)
            sent_request, sent_context, after = for_other_datacenter(self._agent, method, request, context)
        elif where is _LEADER and is_stale_read(method, request) and not method.for_outages:
            # This server has not caught up. A leader that is new or deposed may have an older state than it once had.
            sent_request = replace(request, options=replace(request.options, allow_stale=False))
            sent_context = not_relayed(context, context.token)
        is_query = type(method) is Read and (request.options.min_query_index or context.source in WATCHING_SOURCES)
        if is_query and self._agent.query_forwarder is not None:
            forwarder = self._agent.query_forwarder
        started = self._seconds()
        try:
            response = forwarder.send(where, method.name, sent_request, sent_context)
        except TxconsulError as error:
            held = self._on_forward_failed(Failure(error), method, request, context, retry, where, started)
            if not isinstance(held, Failure):
                return held
            del held  # the traceback refers to this frame
            raise
        if not context.token or (context.token == ANONYMOUS_SECRET and not isinstance(context, FromAgent)):
            response.addCallback(_without_filtered_flag)
        elif sent_context.token != context.token and sent_context.token in ("", ANONYMOUS_SECRET):
            response.addErrback(self._name_local_token)
        if after is not None:
            response.addCallback(after, sent_request, sent_context.token)
        return response.addErrback(self._on_forward_failed, method, request, context, retry, where, started)

    def _name_local_token(self, failure: Failure) -> Failure:
        assert failure.value is not None
        named = name_local_token(failure.value, self._agent.status.datacenter)
        return failure if named is failure.value else Failure(named)

    def _on_forward_failed(
        self,
        failure: Failure,
        method: AnyMethod,
        request: Record,
        context: Context,
        retry: Retry | None,
        where: NextHop,
        started: float,
    ) -> object:
        """Try again after a pause, or as soon as there is another leader, if the request may be repeated."""
        server = self._agent
        if isinstance(failure.value, NoKnownServers) and server.clock.seconds() < server.searching_until:
            retry = retry or Retry(server.searching_until, server.hold_timeout)
            return self._hold(method, request, context, retry, failure)
        options = getattr(request, "options", None)
        error = failure.value
        # Servers that are starting refuse a stale read instead of holding it, so it waits here.
        is_early = isinstance(error, NoLeader) and is_stale_read(method, request)
        if not (is_early or (isinstance(error, TxconsulError) and may_repeat(error, where, is_read(method, request)))):
            return server.on_forwarded_error(failure, context)
        longest = blocking_seconds(options, server.default_query_time, server.max_query_time)
        if retry is None or (longest and not retry.includes_wait):
            # It takes seconds to notice a silent server, and an election may only begin then.
            since = max(started + longest, self._seconds() if isinstance(failure.value, CallLost) else 0.0)
            retry = Retry(since + server.hold_timeout, server.hold_timeout, includes_wait=True)
        if context.source == CACHE_SOURCE and options is not None:  # it may have missed a restore, so it must not wait
            request = replace(request, options=replace(options, min_query_index=0))
        return self._hold(method, request, context, retry, failure)


def _without_filtered_flag(response: object) -> object:
    """Clear a response's flag C{hidden}, which says that ACLs have left out rows, and the copy of it in some values."""
    if type(response) is PoolMembers:
        return replace(response, filtered=False)
    if type(response) is not ReadResponse or not response.hidden:
        return response
    value = response.value
    if getattr(value, "results_filtered_by_acls", False):
        value = replace(value, results_filtered_by_acls=False)
    return replace(response, value=value, hidden=False)
