"""
C{/v1/agent/}: the agent itself.

Source: Consul's documentation of the agent HTTP API.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, IGNORED, PARTITION, Action, Prepare, RouteCall, Tenancy
from txconsul.api.http.agent import prometheus
from txconsul.api.http.request_dispatch import own_token
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import JSON, UI_DISABLED
from txconsul.api.http.route_definition import Route, of_nothing, reads, render_value, respond
from txconsul.api.methods.agent import control
from txconsul.api.methods.agent.permitted_stream import PermittedStream
from txconsul.door.method_registry import Method
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.metrics.metrics import Exposed
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest, MembersRequest, MonitorRequest, ProfileRequest
from txconsul.records.query import QueryOptions

#: The segment that stands for all of them.
_ALL_SEGMENTS = "_all"


def _members_request(api: API, target: RequestTarget, rest: bytes) -> MembersRequest:
    wan = target.get("wan") != ""
    if target.get("segment") not in ("", _ALL_SEGMENTS):
        if wan:
            raise BadRequest("Cannot provide a segment with wan=true")
        PARTITION.check_query(target)
        raise InvalidRequest("Network segments are not supported in this version of Consul")
    return MembersRequest(wan=wan, options=QueryOptions(filter=target.get("filter")))


def _monitor_request(api: API, target: RequestTarget, rest: bytes) -> MonitorRequest:
    return MonitorRequest(level=target.get("loglevel") or "INFO", json=target.has("logjson"))


def _streams[R: Record](method: Method[R, PermittedStream], prepare: Prepare[R]) -> dict[str, Action]:
    """Return the actions of a route whose response goes on. Like Consul's, it has no content type."""

    def serve(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        token, feed = own_token(request), api.stream_tokens

        def render(api: API, call: RouteCall, stream: PermittedStream) -> HTTPResponse:
            if feed is not None:
                stream.token = lambda: token or feed.default
            return HTTPResponse(200, api.settings.common_head, stream)

        return respond(api, call, method, call.prepared, render)

    return {"GET": Action(serve, prepare, IGNORED)}


def _gets[R: Record](method: Method[R, object], prepare: Prepare[R], tenancy: Tenancy = IGNORED) -> dict[str, Action]:
    return {"GET": reads(method, prepare, tenancy=tenancy, uses_cache_control=False)}


def _serve_metrics(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    if prometheus.is_requested(call.target.get("format"), (request.header(b"accept") or b"").decode("latin-1")):
        return respond(api, call, control.exposed_metrics, DCSpecificRequest(), _render_prometheus)
    return respond(api, call, control.metrics, DCSpecificRequest(), render_value)


def _render_prometheus(api: API, call: RouteCall, exposed: list[Exposed]) -> HTTPResponse:
    if not api.settings.prometheus:  # Consul says so in a header alone
        why = b"X-Consul-Reason: Prometheus is not enabled since its retention time is not positive\r\n"
        return HTTPResponse(200, api.settings.common_head + why + JSON, b"")
    return HTTPResponse(200, api.settings.common_head + prometheus.CONTENT_TYPE, prometheus.render(exposed))


def _serve_root(api: API, call: RouteCall, request: Request) -> HTTPResponse:
    """Serve C{/} while the web UI is disabled."""
    return HTTPResponse(200, api.settings.index_head + b"Content-Type: text/plain; charset=utf-8\r\n", UI_DISABLED)


def _profile_request(api: API, target: RequestTarget, rest: bytes) -> ProfileRequest:
    seconds = target.get("seconds")
    if seconds and not (seconds.isascii() and seconds.isdigit()):
        raise BadRequest(f"seconds: not a number: {seconds}")
    name = rest.decode("utf-8", "replace")
    return ProfileRequest(name=name, seconds=int(seconds or 0), as_text=target.get("debug") not in ("", "0"))


def _render_profile(api: API, call: RouteCall, profile: bytes) -> HTTPResponse:
    profile_request = call.prepared
    is_text = profile_request.as_text or profile_request.name in ("", "cmdline", "symbol")
    content_type = b"text/plain; charset=utf-8" if is_text else b"application/octet-stream"
    head = b"Content-Type: %b\r\nX-Content-Type-Options: nosniff\r\n" % content_type
    if not is_text:
        head += b'Content-Disposition: attachment; filename="%b"\r\n' % profile_request.name.encode()
    return HTTPResponse(200, api.settings.common_head + head, profile)


_PROFILES = reads(control.profile, _profile_request, _render_profile, IGNORED, uses_cache_control=False)


ROUTES = [
    Route(b"/", {"*": Action(_serve_root, tenancy=IGNORED)}),
    Route(b"/debug/pprof/", {"*": _PROFILES}),
    Route(b"/v1/agent/members", _gets(control.members, _members_request, PARTITION)),
    Route(b"/v1/agent/self", _gets(control.self_, of_nothing)),
    Route(b"/v1/agent/version", _gets(control.version, of_nothing)),
    Route(b"/v1/agent/host", _gets(control.host, of_nothing)),
    Route(b"/v1/agent/monitor", _streams(control.monitor, _monitor_request)),
    Route(b"/v1/agent/metrics/stream", _streams(control.metrics_stream, of_nothing)),
    Route(b"/v1/agent/metrics", {"GET": Action(_serve_metrics, tenancy=IGNORED)}),
]
