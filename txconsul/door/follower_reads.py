"""
Default and consistent reads at a read replica, or at a follower with C{performance.follower_reads}.

A read waits until the leader's read index is applied here. Only then is its token resolved, and the state read. Without
a read index it is forwarded, as by any follower.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.blocking_query import Unfinished
from txconsul.door.door_context import NextHop
from txconsul.door.forwarding.to_server import Forwarding
from txconsul.door.method_registry import AnyMethod, Read, ServerMethod
from txconsul.door.read_responses import ReadResponse
from txconsul.door.request_routing import place
from txconsul.door.retries import Retry
from txconsul.door.server_context import ServerContext
from txconsul.door.server_parts import ReadIndexWaiter
from txconsul.errors import NotYetWritten
from txconsul.records.query import Context, ReadRequest, not_relayed

#: The door's methods that authorize and run a read, and that route a request.
Evaluate = Callable[[Read | ServerMethod, ReadRequest, Context, ReadIndexWaiter], object]
Route = Callable[[AnyMethod, ReadRequest, Context, Retry | None], object]

_Call = tuple[Read | ServerMethod, ReadRequest, Context, Retry | None]


class FollowerReads:
    """Serves the reads of one door that would otherwise go to the leader."""

    def __init__(
        self, server: ServerContext, indexes: ReadIndexWaiter, evaluate: Evaluate, route: Route, forwarding: Forwarding
    ) -> None:
        self._server = server
        self._indexes = indexes
        self._evaluate = evaluate
        self._route = route
        self._forwarding = forwarding

    def read(self, method: Read | ServerMethod, request: ReadRequest, context: Context, retry: Retry | None) -> object:
        """Serve or forward a read that needs only the replicated state."""
        call = method, request, context, retry
        waiting = self._indexes.wait(request.options.require_consistent) if self._server.status.caught_up else None
        return self._forward(*call) if waiting is None else waiting.addCallback(self._on_index, call)

    def _on_index(self, is_current: bool, call: _Call) -> object:
        if not is_current:
            return self._forward(*call)
        try:
            response = self._evaluate(call[0], call[1], call[2], self._indexes)
        except TokenUnresolved as error:
            return error.known.addCallback(lambda _: self._on_index(True, call))
        except NotYetWritten:
            return self._forward(*call)
        if type(response) is Deferred:
            return response.addCallback(self._respond, call)
        return self._respond(response, call)

    def _respond(self, response: object, call: _Call) -> object:
        if type(response) is ReadResponse:  # it is as fresh as the leader's
            return replace(response, last_contact=0.0, known_leader=True)
        if type(response) is Unfinished:  # it must not be forwarded as it came
            method, _, context, _ = call
            return self._forward(method, response.request, not_relayed(context, context.token), None)
        return response

    def _forward(self, method: AnyMethod, request: ReadRequest, context: Context, retry: Retry | None) -> object:
        where = place(method.rule, request.datacenter, False, self._server.status)
        if where is NextHop.HERE:  # this server was elected meanwhile
            return self._route(method, request, context, retry)
        return self._forwarding.forward(method, request, context, retry, where)
