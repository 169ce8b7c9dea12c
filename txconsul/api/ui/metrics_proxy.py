"""
C{/v1/internal/ui/metrics-proxy/}: the web UI reads the metrics of services from another server, such as Prometheus.

The agent sends the requests itself, and only to the configured address and paths.

Source: Consul's documentation of C{ui_config.metrics_proxy}.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from posixpath import normpath
from urllib.parse import quote, unquote, urlsplit

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, IGNORED, Action, RouteCall
from txconsul.api.http.route_definition import Route, call_door, render_result
from txconsul.api.methods import ui
from txconsul.errors import BadRequest, NotFound
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.catalog.requests import DCSpecificRequest

#: Sends a GET to a URL. The result is the status, the content type and the body.
Fetch = Callable[[str], Deferred[tuple[int, str, bytes]]]

_PATH = b"/v1/internal/ui/metrics-proxy/"


def _not_configured(api: API, call: RouteCall, request: Request) -> HTTPResponse:
    raise NotFound("Metrics proxy is not enabled")


#: The route for a UI without a metrics server.
NO_METRICS = Route(_PATH, {"GET": Action(_not_configured, tenancy=IGNORED)})


def metrics_route(base_url: str, paths: Collection[str], fetch: Fetch) -> Route:
    """
    The route that forwards requests of the UI to a metrics server.

    @param base_url: where the metrics are.
    @param paths: those that may be requested; empty for all below the base URL.
    """
    base = urlsplit(base_url)

    def forward(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        path = normpath(f"{base.path}/{call.path_suffix.decode('utf-8', 'replace')}").replace("//", "/")
        if paths and path not in paths:
            api.log.error(
                "path", "metrics proxy: path is not allowed: path={path} path_allowlist={paths}", path=path, paths=paths
            )
            return HTTPResponse(403, api.settings.common_head)
        if not f"{path}/".startswith(f"{base.path.rstrip('/')}/"):
            raise BadRequest("Invalid path.")
        parameters = request.target.partition(b"?")[2].decode("latin-1").split("&")
        query = "&".join(
            part for part in parameters if unquote(part.partition("=")[0]) != "token"
        )  # it is for the agent
        url = base._replace(path=quote(path), query=query).geturl()
        allowed = call_door(api.door, ui.may_read_metrics, DCSpecificRequest(), call.context)
        return render_result(api, allowed, call, lambda api, call, _: fetch(url).addCallback(render, api))  # type: ignore[arg-type, return-value]

    def render(response: tuple[int, str, bytes], api: API) -> HTTPResponse:
        status, kind, body = response
        head = b"X-Content-Type-Options: nosniff\r\nContent-Type: %b\r\n" % kind.encode("latin-1", "replace")
        return HTTPResponse(status, api.settings.common_head + head, body)

    return Route(_PATH, {"GET": Action(forward, tenancy=IGNORED)})
