"""C{/v1/txconsul/}: diagnosis. Consul has no such paths."""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.route_definition import Route, calls, datacenter, reads, render_value
from txconsul.api.methods.operator import cluster
from txconsul.api.methods.operator.datacenter_links import list_datacenters
from txconsul.errors import BadRequest
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.operator.doctor import COUNTED_SECONDS_MAX, Diagnosis, DiagnosisRequest, RequestCountsRequest
from txconsul.records.operator.promotion import PromotionCheckRequest
from txconsul.records.operator.state_comparison import CompareStatesRequest


def _diagnosis_request(api: API, call: RouteCall, request: Request) -> DiagnosisRequest:
    return DiagnosisRequest(datacenter=datacenter(api, call.target), token=call.context.token)


def _render_datacenters(api: API, call: RouteCall, diagnosis: Diagnosis) -> HTTPResponse:
    return render_value(api, call, list_datacenters(diagnosis))


def _promotion_request(api: API, call: RouteCall, request: Request) -> PromotionCheckRequest:
    return PromotionCheckRequest(datacenter=datacenter(api, call.target), token=call.context.token)


def _comparison_request(api: API, call: RouteCall, request: Request) -> CompareStatesRequest:
    return CompareStatesRequest(datacenter=datacenter(api, call.target))


def _counts_request(api: API, target: RequestTarget, rest: bytes) -> RequestCountsRequest:
    seconds = target.get("seconds") or "1"
    if not (seconds.isascii() and seconds.isdigit() and len(seconds) < 4 and 1 <= int(seconds) <= COUNTED_SECONDS_MAX):
        raise BadRequest(f"seconds: expected a whole number from 1 to {COUNTED_SECONDS_MAX}, got {seconds[:20]!r}")
    return RequestCountsRequest(seconds=int(seconds))


ROUTES = [
    Route(
        b"/v1/txconsul/diagnosis",
        {"GET": calls(cluster.diagnose_datacenter, _diagnosis_request, tenancy=IGNORED)},
    ),
    Route(
        b"/v1/txconsul/datacenters",
        {"GET": calls(cluster.diagnose_datacenter, _diagnosis_request, _render_datacenters, tenancy=IGNORED)},
    ),
    Route(b"/v1/txconsul/promotion", {"GET": calls(cluster.check_promotion, _promotion_request, tenancy=IGNORED)}),
    Route(b"/v1/txconsul/verify-state", {"PUT": calls(cluster.compare_states, _comparison_request, tenancy=IGNORED)}),
    Route(
        b"/v1/txconsul/requests",
        {"GET": reads(cluster.request_counts, _counts_request, tenancy=IGNORED, uses_cache_control=False)},
    ),
]
