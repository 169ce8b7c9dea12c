"""
C{/v1/connect/ca/} and C{/v1/agent/connect/ca/}: the mesh's certificates.

Source: Consul's documentation of its certificate authority's HTTP API.
"""

from __future__ import annotations

from typing import Annotated, Any, NoReturn

import msgspec
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.api.http.actions import API, BOTH, IGNORED, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import bytes_response, cache_head, gzip_meta_head, json_value
from txconsul.api.http.route_definition import (
    Route,
    call_door,
    calls,
    datacenter,
    decode_path,
    of_datacenter,
    options_of,
    read_body,
    reads,
    render_nothing,
    render_result,
    render_value,
)
from txconsul.api.methods.mesh import ca, ca_rotation
from txconsul.api.methods.mesh.ca import StateReadOnly
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest
from txconsul.language.go.strconv import parse_bool
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import OMIT_JSON, Record, Uint
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.records.mesh.ca_rotation import CARotationRequest, DistrustRequest
from txconsul.records.mesh.certificate_requests import IndexedCARoots, LeafRequest

#: RFC 8555, 9.1.
_PEM = b"Content-Type: application/pem-certificate-chain\r\n"


def _roots_request(api: API, target: RequestTarget, rest: bytes) -> DCSpecificRequest:
    request = of_datacenter(api, target, rest)
    _wants_pem(target)
    return request


def _wants_pem(target: RequestTarget) -> bool:
    """@raise BadRequest: C{?pem} is not a boolean."""
    pem = target.get("pem")
    try:
        return bool(pem) and parse_bool(pem)
    except ValueError:
        raise BadRequest("The 'pem' query parameter must be a boolean value") from None


def _render_roots(api: API, call: RouteCall, result: ReadResponse[IndexedCARoots]) -> HTTPResponse:
    if not _wants_pem(call.target):
        return render_value(api, call, result)
    roots = result.value
    chain = "".join("".join((root.root_cert, *(root.intermediate_certs or ()))) for root in roots.roots)
    return bytes_response(api.settings, chain.encode(), gzip_meta_head(call, result) + _PEM)


def _cached_roots_request(api: API, target: RequestTarget, rest: bytes) -> DCSpecificRequest:
    """The request for the CA roots in the agent's cache, which keeps them current."""
    request = of_datacenter(api, target, rest)
    return msgspec.structs.replace(request, options=msgspec.structs.replace(request.options, use_cache=True))


def _leaf_request(api: API, target: RequestTarget, rest: bytes) -> LeafRequest:
    """The request for a leaf certificate. It is always for the agent's own datacenter."""
    return LeafRequest(service=decode_path(rest), proxy_id=target.get("proxy-id"), options=options_of(api, target))


def _with_token(api: API, call: RouteCall, request: Request) -> LeafRequest:
    leaf_request: LeafRequest = call.prepared
    token = call.context.token
    return msgspec.structs.replace(leaf_request, token=token) if token else leaf_request


def _render_leaf(api: API, call: RouteCall, result: ReadResponse[object]) -> HTTPResponse:
    assert result.cached is not None
    head = b"X-Consul-Index: %d\r\n" % result.index
    return json_value(api.settings, result.value, call.pretty, head + cache_head(result.cached))


class _ConfigurationBody(Record, frozen=True):
    """
    A configuration as clients write it.

    @ivar forced: another name of C{force_without_cross_signing}.
    """

    provider: str = ""
    config: dict[str, Any] | None = None
    state: dict[str, str] | None = None
    force_without_cross_signing: bool = False
    forced: Annotated[bool, OMIT_JSON] = msgspec.field(name="force_without_cross_signing", default=False)
    create_index: int = 0
    modify_index: Uint = 0


def _set_configuration(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    body = read_body(_ConfigurationBody, request.body)
    config = CAConfiguration(
        provider=body.provider,
        config=body.config,
        state=body.state,
        modify_index=body.modify_index,
        force_without_cross_signing=body.force_without_cross_signing or body.forced,
    )
    ca_request = CARequest(datacenter=datacenter(api, call.target), config=config)
    result = call_door(api.door, ca.set_configuration, ca_request, call.context)
    if type(result) is Deferred:
        result.addErrback(_translate_state_error)
    return render_result(api, result, call, render_nothing)


def _translate_state_error(reason: Failure) -> NoReturn:
    """Replace the error about a changed provider state by the longer one of Consul's HTTP API."""
    if reason.check(StateReadOnly):
        raise BadRequest("Provider State is read-only. It must be omitted or identical to the current value")
    reason.raiseException()


def _rotation_request(api: API, call: RouteCall, request: Request) -> CARotationRequest:
    return CARotationRequest(datacenter=datacenter(api, call.target), token=call.context.token)


def _distrust_request(api: API, call: RouteCall, request: Request) -> DistrustRequest:
    body = read_body(DistrustRequest, request.body)
    return msgspec.structs.replace(body, datacenter=datacenter(api, call.target), token="")


ROUTES = [
    Route(
        b"/v1/connect/ca/roots", {"GET": reads(ca.roots, _roots_request, _render_roots, IGNORED, meta_on_error=True)}
    ),
    Route(
        b"/v1/connect/ca/configuration",
        {
            "GET": reads(ca.configuration, of_datacenter, tenancy=IGNORED),
            "PUT": Action(_set_configuration, None, IGNORED),
        },
    ),
    Route(
        b"/v1/connect/ca/rotation",
        {
            "GET": calls(ca_rotation.progress, _rotation_request, tenancy=IGNORED),
            "PUT": calls(ca_rotation.replace_key, _rotation_request, render_nothing, tenancy=IGNORED),
        },
    ),
    Route(
        b"/v1/connect/ca/distrust",
        {"PUT": calls(ca_rotation.distrust, _distrust_request, render_nothing, tenancy=IGNORED)},
    ),
    Route(b"/v1/agent/connect/ca/leaf/", {"GET": calls(ca.leaf, _with_token, _render_leaf, _leaf_request, BOTH)}),
    Route(b"/v1/agent/connect/ca/roots", {"GET": reads(ca.roots, _cached_roots_request, tenancy=IGNORED, cached=True)}),
]
