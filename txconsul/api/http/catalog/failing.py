"""C{/v1/txconsul/health/}: what is not passing, has changed, or is not run. Consul has no such paths."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.route_definition import Route, call_door, datacenter, options_of, prepared_record, render_value
from txconsul.api.methods.catalog.check_changes import check_changes
from txconsul.api.methods.catalog.external_checks import not_run
from txconsul.api.methods.catalog.failing import failing
from txconsul.door.method_registry import Method
from txconsul.errors import BadRequest, NotFound, TxconsulError, is_unknown_method
from txconsul.net.http_server.request import Request
from txconsul.records.catalog.failing import ROWS_DEFAULT, ROWS_MAX, FailingRequest


def limit_of(target: RequestTarget) -> int:
    """The value of C{?limit}. @raise BadRequest: it is not valid."""
    limit = target.get("limit") or str(ROWS_DEFAULT)
    if not (limit.isascii() and limit.isdigit() and len(limit) < 5 and int(limit) <= ROWS_MAX):
        raise BadRequest(f"limit: expected a whole number from 0 to {ROWS_MAX}, got {limit[:20]!r}")
    return int(limit)


def _prepare(api: API, target: RequestTarget, rest: bytes) -> FailingRequest:
    return FailingRequest(
        datacenter=datacenter(api, target),
        options=options_of(api, target),
        limit=limit_of(target),
        node=target.get("node"),
        service=target.get("service"),
    )


def _action(method: Method[FailingRequest, Any], what: str) -> Action:
    """@param what: names the result, for the error about a server without the method."""

    def explain_missing_method(failure: Failure) -> Failure:
        """Respond as an agent without this path does. A status 500 would look like an outage."""
        if failure.check(TxconsulError) and is_unknown_method(failure.value, method.name):
            raise NotFound(f"The server has no {what}: it runs Consul")
        return failure

    def serve(api: API, call: RouteCall, request: Request) -> object:
        result = call_door(api.door, method, prepared_record(api, call, request), call.context)
        return result.addErrback(explain_missing_method) if isinstance(result, Deferred) else result

    return Action(serve, _prepare, render=render_value)


ROUTES = [
    Route(b"/v1/txconsul/health/failing", {"GET": _action(failing, "summary of failing checks")}),
    Route(b"/v1/txconsul/health/changes", {"GET": _action(check_changes, "history of checks")}),
    Route(b"/v1/txconsul/health/not-run", {"GET": _action(not_run, "list of checks that nothing runs")}),
]
