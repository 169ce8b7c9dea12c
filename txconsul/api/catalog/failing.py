"""C{/v1/txconsul/health/failing}: the services and nodes that are not passing. Consul has no such path."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.api.actions import API, Action, RouteCall
from txconsul.api.request_target import RequestTarget
from txconsul.api.route_definition import Route, call_door, datacenter, options_of, prepared_record, render_value
from txconsul.endpoints.catalog.failing import failing
from txconsul.errors import BadRequest, NotFound, TxconsulError
from txconsul.http.request import Request
from txconsul.records.catalog.failing import ROWS_DEFAULT, ROWS_MAX, FailingRequest


def _prepare(api: API, target: RequestTarget, rest: bytes) -> FailingRequest:
    limit = target.get("limit") or str(ROWS_DEFAULT)
    if not (limit.isascii() and limit.isdigit() and len(limit) < 5 and int(limit) <= ROWS_MAX):
        raise BadRequest(f"limit: expected a whole number from 0 to {ROWS_MAX}, got {limit[:20]!r}")
    return FailingRequest(
        datacenter=datacenter(api, target),
        options=options_of(api, target),
        limit=int(limit),
        node=target.get("node"),
        service=target.get("service"),
    )


def _serve(api: API, call: RouteCall, request: Request) -> object:
    result = call_door(api.door, failing, prepared_record(api, call, request), call.context)
    return result.addErrback(_explain_missing_method) if isinstance(result, Deferred) else result


def _explain_missing_method(failure: Failure) -> Failure:
    """Respond as an agent without this path does. A status 500 would look like an outage."""
    if failure.check(TxconsulError) and str(failure.value).endswith(f"can't find method {failing.name}"):
        raise NotFound("The server has no summary of failing checks: it runs Consul or an older txconsul")
    return failure


ROUTES = [Route(b"/v1/txconsul/health/failing", {"GET": Action(_serve, _prepare, render=render_value)})]
