"""
C{/v1/acl/}: bootstrap and tokens, and what all ACL routes share.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.api.http.acl import token_datacenters
from txconsul.api.http.actions import API, Action, Render, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import gzip_meta_head, json_value, meta_head, text_response
from txconsul.api.http.route_definition import (
    Route,
    call_door,
    calls,
    datacenter,
    decode_path,
    options_of,
    read_body,
    reads,
    render_result,
    render_true,
    render_value,
    required_name,
    respond,
)
from txconsul.api.http.write_warnings import render_with_warnings
from txconsul.api.methods.acl import tokens
from txconsul.api.methods.acl.tokens import BOOTSTRAP_REFUSED
from txconsul.door.method_registry import Method, call_method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, NotFound, PermissionDenied, TxconsulError, is_acl_not_found
from txconsul.language.go.strconv import parse_decimal_uint
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.acl import requests as acl_requests
from txconsul.records.acl.objects import ACLToken
from txconsul.records.base import Record
from txconsul.records.codec import json

_CLONE = "/clone"


# ---- what all have in common ----


def read_acl_body[R: Record](record: type[R], what: str, body: bytes, ignored: tuple[str, ...] = ()) -> R:
    """
    Decode the body of an ACL request to a record.

    @param what: the start of errors.
    @param ignored: names of fields, in lower case, that are ignored.
    @raise BadRequest: the body is not valid.
    """

    def without_ignored(fields: object) -> object:
        if not isinstance(fields, dict):
            return fields
        return {name: value for name, value in fields.items() if name.lower() not in ignored}

    return read_body(record, body, what, without_ignored, explains_namespaces=True)


def cas_of(target: RequestTarget) -> int | None:
    """Return the index of C{?cas}; None without that parameter. @raise BadRequest: it is empty or no index."""
    try:
        return parse_decimal_uint(target.get("cas")) if target.has("cas") else None
    except ValueError as error:
        raise BadRequest(f"Invalid cas index: {error}") from None


def _not_found_response(api: API, call: RouteCall, result: ReadResponse, description: str) -> HTTPResponse:
    message = f"Requested {description} does not exist: ACL not found"
    return text_response(api.settings, 404, message, gzip_meta_head(call, result))


def render_or_404(description: str) -> Render[ReadResponse[object]]:
    """
    Return a function that renders an ACL object as JSON, or status 404 if it does not exist.

    @param description: names the object in that error.
    """

    def render(api: API, call: RouteCall, result: ReadResponse[object]) -> HTTPResponse:
        if result.value is None:
            return _not_found_response(api, call, result, description)
        return render_value(api, call, result)

    return render


def _translate_missing(what: str, reason: Failure) -> Failure:
    if is_acl_not_found(reason.value):
        raise NotFound(f"Cannot find {what} to delete")
    return reason


def delete_action[R: Record](method: Method[R, object], what: str, build: Callable[[API, RouteCall], R]) -> Action:
    """
    The action that deletes an ACL object, with status 404 if it does not exist.

    @param what: names the object in that error.
    """
    translate_error = partial(_translate_missing, what)

    def serve(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        try:
            result = call_door(api.door, method, build(api, call), call.context)
        except TxconsulError:
            translate_error(Failure()).raiseException()
        if type(result) is Deferred:
            result.addErrback(translate_error)
        return render_result(api, result, call, render_true)

    return Action(serve)


# ---- the first token ----


def _serve_bootstrap(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    secret = ""
    if request.body:
        secret = read_acl_body(_BootstrapBody, "Request decoding failed", request.body).bootstrap_secret
    record = acl_requests.ACLInitialTokenBootstrapRequest(datacenter=api.settings.datacenter, bootstrap_secret=secret)

    def translate_error(reason: Failure) -> Failure:
        if BOOTSTRAP_REFUSED in str(reason.value):
            raise PermissionDenied(f"Permission denied: {reason.value}")
        return reason

    result = call_method(api.door.call, tokens.bootstrap, record, call.without_token())
    return render_result(api, result.addErrback(translate_error), call, _render_bootstrap)


class _BootstrapBody(Record, frozen=True):
    bootstrap_secret: str = ""


def _render_bootstrap(api: API, call: RouteCall, token: ACLToken) -> HTTPResponse:
    return json_value(api.settings, {"ID": token.secret_id, **json.to_json(ACLToken)(token)}, call.pretty)


# ---- tokens ----


def _token_request(api: API, target: RequestTarget, rest: bytes) -> acl_requests.ACLTokenGetRequest:
    return acl_requests.ACLTokenGetRequest(
        datacenter=datacenter(api, target),
        token_id=required_name(rest, "token AccessorID"),
        token_id_type=acl_requests.BY_ACCESSOR,
        expanded=target.has("expanded"),
        options=options_of(api, target),
    )


def _render_token(api: API, call: RouteCall, result: ReadResponse[acl_requests.ACLTokenResponse]) -> HTTPResponse:
    token_response = result.value
    if token_response.token is None:
        return _not_found_response(api, call, result, "token")
    body: object = token_response.token
    if getattr(call.prepared, "expanded", False):
        body = json.to_fields(ACLToken)(token_response.token) | {
            "ExpandedPolicies": token_response.expanded_policies,
            "ExpandedRoles": token_response.expanded_roles,
            "NamespaceDefaultPolicyIDs": token_response.namespace_default_policy_ids,
            "NamespaceDefaultRoleIDs": token_response.namespace_default_role_ids,
            "AgentACLDefaultPolicy": token_response.agent_acl_default_policy,
            "AgentACLDownPolicy": token_response.agent_acl_down_policy,
            "ResolvedByAgent": token_response.resolved_by_agent,
        }
    return json_value(api.settings, body, call.pretty, meta_head(result))


def _read_self(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    """Serve C{/v1/acl/token/self}: read the token that the request is sent with."""
    target = call.target
    record = acl_requests.ACLTokenGetRequest(
        datacenter=datacenter(api, target),
        token_id=call.context.token,
        token_id_type=acl_requests.BY_SECRET,
        options=options_of(api, target),
    )
    return render_result(api, call_door(api.door, tokens.token, record, call.without_token()), call, _render_token)


def _list_request(api: API, target: RequestTarget, rest: bytes) -> acl_requests.ACLTokenListRequest:
    return acl_requests.ACLTokenListRequest(
        datacenter=datacenter(api, target),
        include_global=True,
        include_local=True,
        policy=target.get("policy"),
        role=target.get("role"),
        auth_method=target.get("authmethod"),
        service_name=target.get("servicename"),
        options=options_of(api, target),
    )


#: Fields of a body that are ignored: the server calculates them.
IGNORED_HASH = ("hash",)


def _decode_token(request: Request) -> ACLToken:
    return read_acl_body(ACLToken, "Token decoding failed", request.body, IGNORED_HASH)


def _set_request(api: API, call: RouteCall, token: ACLToken, *, create: bool) -> acl_requests.ACLTokenSetRequest:
    """Return the request that writes a token. Only a local token needs the datacenter that C{?dc} names."""
    dc = datacenter(api, call.target) if token.local else api.settings.datacenter
    return acl_requests.ACLTokenSetRequest(
        datacenter=dc, acl_token=token, create=create, cas=cas_of(call.target), token=call.context.token
    )


def _create_token(api: API, call: RouteCall, request: Request) -> acl_requests.ACLTokenSetRequest:
    return _set_request(api, call, _decode_token(request), create=True)


def _set_token(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    accessor, token = decode_path(call.path_suffix), _decode_token(request)
    if accessor.endswith(_CLONE):
        token = replace(token, accessor_id=accessor.removesuffix(_CLONE))
        clone = token_datacenters.clone(api, call, token, cas_of(call.target))
        return render_result(api, Deferred.fromCoroutine(clone), call, render_value)
    if token.accessor_id not in ("", accessor):
        raise BadRequest("Token Accessor ID in URL and payload do not match")
    record = _set_request(api, call, replace(token, accessor_id=accessor), create=False)
    record = replace(record, undelete=call.target.get("undelete") == "true")
    return respond(api, call, tokens.set_token, record, render_value)


def _delete_token(api: API, call: RouteCall, request: Request) -> Deferred[HTTPResponse]:
    accessor = required_name(call.path_suffix, "token AccessorID")
    deletion = token_datacenters.delete(api, call, accessor, cas_of(call.target))
    return Deferred.fromCoroutine(deletion).addCallbacks(
        partial(_render_deletion, api, call), partial(_translate_missing, "token")
    )


def _render_deletion(api: API, call: RouteCall, warning: str) -> HTTPResponse:
    return render_with_warnings(api, call, True, [warning])


ROUTES = [
    Route(b"/v1/acl/bootstrap", {"PUT": Action(_serve_bootstrap)}),
    Route(b"/v1/acl/tokens", {"GET": reads(tokens.list_tokens, _list_request, meta_on_error=True)}),
    Route(b"/v1/acl/token", {"PUT": calls(tokens.set_token, _create_token)}),
    Route(b"/v1/acl/token/self", {"GET": Action(_read_self, meta_on_error=True)}),
    Route(
        b"/v1/acl/token/",
        {
            "GET": reads(tokens.token, _token_request, _render_token, meta_on_error=True),
            "PUT": Action(_set_token),
            "DELETE": Action(_delete_token),
        },
    ),
]
