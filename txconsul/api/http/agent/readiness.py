"""
C{/livez} and C{/readyz}, for Kubernetes and load balancers. Consul has no such paths.

They do not call the door, so neither a token nor a rate limit matters. They accept every method: HAProxy's default is
C{OPTIONS}.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, IGNORED, Action, RouteCall
from txconsul.api.http.route_definition import Route
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse

_HEAD = b"Content-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n"


def readiness_routes(is_ready: Callable[[], Deferred[bool]]) -> list[Route]:
    """@param is_ready: finds out whether this agent can serve reads."""

    def respond(api: API, call: RouteCall, is_good: bool) -> HTTPResponse:
        status, body = (200, b"ok\n") if is_good else (503, b"not ready\n")
        return HTTPResponse(status, api.settings.index_head + _HEAD, body)

    def live(api: API, call: RouteCall, request: Request) -> HTTPResponse:
        return respond(api, call, True)

    def ready(api: API, call: RouteCall, request: Request) -> Deferred[bool]:
        return is_ready()

    return [
        Route(b"/livez", {"*": Action(live, tenancy=IGNORED)}),
        Route(b"/readyz", {"*": Action(ready, tenancy=IGNORED, render=respond)}),
    ]
