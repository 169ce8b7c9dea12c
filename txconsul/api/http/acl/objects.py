"""
C{/v1/acl/}: policies, roles, binding rules and auth methods, by one implementation.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any
from urllib.parse import unquote_plus

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.http.acl.tokens import IGNORED_HASH, cas_of, delete_action, read_acl_body, render_or_404
from txconsul.api.http.actions import API, Action, Build, Prepare, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.route_definition import Route, calls, datacenter, decode_path, options_of, reads, required_name
from txconsul.api.http.write_warnings import render_with_warnings
from txconsul.api.methods.acl import login, object_writes
from txconsul.api.methods.acl.auth_method_validation import check_leeways
from txconsul.api.methods.acl.objects import (
    AUTH_METHOD,
    AUTH_METHOD_METHODS,
    BINDING_RULE,
    BINDING_RULE_METHODS,
    POLICY,
    POLICY_METHODS,
    ROLE,
    ROLE_METHODS,
    ACLObject,
    ObjectMethods,
)
from txconsul.door.method_registry import METHODS, Method, call_method
from txconsul.errors import BadRequest, TxconsulError
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.acl.claim_warnings import binding_rule_warnings, claims_of
from txconsul.records.acl.requests import ACLAuthMethodGetRequest
from txconsul.records.base import Record


def _write_datacenter(kind: ACLObject, api: API, target: RequestTarget) -> str:
    """The datacenter of a write. Global objects are written in the primary one, whatever the request names."""
    return api.settings.datacenter if kind.is_global else datacenter(api, target)


def _set_request_builder(kind: ACLObject, request_type: type[Record], creates: bool) -> Build[Record]:
    """
    Return the function that makes the request to create or update an ACL object of one kind.

    @param creates: the path has no ID.
    """
    attribute = "id" if kind.key.endswith("_id") else "name"
    what = f"{kind.name} {'ID' if attribute == 'id' else 'Name'}"

    def build(api: API, call: RouteCall, request: Request) -> Record:
        record: Any = read_acl_body(
            kind.record, f"{kind.name} decoding failed", request.body, IGNORED_HASH if kind.is_global else ()
        )
        from_body, from_path = getattr(record, attribute), decode_path(call.path_suffix)
        if from_body not in ("", from_path) and (from_path or attribute == "id"):
            if creates and kind is POLICY:
                raise BadRequest("Cannot specify the ID when creating a new policy")
            raise BadRequest(f"{what} in URL and payload do not match")
        if kind is AUTH_METHOD:
            check_leeways(record)
        record = replace(record, **{attribute: from_path or from_body})
        fields = {kind.set_field: record, "cas": cas_of(call.target)}
        if kind is not AUTH_METHOD:
            fields["undelete"] = call.target.get("undelete") == "true"
        return request_type(datacenter=_write_datacenter(kind, api, call.target), **fields)

    return build


async def _write_binding_rule(api: API, call: RouteCall, request: Any) -> HTTPResponse:
    """Write a binding rule, and respond with its warnings. They need its auth method; a failed read gives none."""
    rule = await call_method(api.door.call, login.set_rule, request, call.context)
    read = ACLAuthMethodGetRequest(datacenter=request.datacenter, auth_method_name=rule.auth_method)
    method = None
    if claims_of(rule):
        with suppress(TxconsulError):
            method = (await call_method(api.door.call, AUTH_METHOD_METHODS.read_one, read, call.context)).value
    return render_with_warnings(api, call, rule, [] if method is None else binding_rule_warnings(rule, method))


def _set_action(kind: ACLObject, write: Method[Any, object], *, creates: bool) -> Action:
    """Return the action that creates or updates an ACL object of one kind."""
    build = _set_request_builder(kind, METHODS[write.name].request, creates)
    if kind is not BINDING_RULE:
        return calls(write, build)

    def serve(api: API, call: RouteCall, request: Request) -> Deferred[HTTPResponse]:
        return Deferred.fromCoroutine(_write_binding_rule(api, call, build(api, call, request)))

    return Action(serve)


def _routes(
    kind: ACLObject, path: bytes, plural: bytes, methods: ObjectMethods, write: Method[Any, object], **filters: str
) -> list[Route]:
    """
    The routes of one kind of ACL object, such as policies.

    @param write: the method that writes an object.
    @param filters: the query parameters that select objects of a list, by the fields of its request.
    """
    get_request, list_request, delete_request = kind.requests
    render = render_or_404(kind.words)
    missing = f"{kind.words} {'ID' if kind.key.endswith('_id') else 'name'}"

    def get_by_key(api: API, target: RequestTarget, rest: bytes) -> Record:
        key, options = required_name(rest, missing), options_of(api, target)
        return get_request(datacenter=datacenter(api, target), options=options, **{kind.key: key})

    def get_by_name(api: API, target: RequestTarget, rest: bytes) -> Record:
        name, options = required_name(rest, f"{kind.words} Name"), options_of(api, target)
        if kind is POLICY:  # Consul decodes these names twice
            name = unquote_plus(name)
        return get_request(datacenter=datacenter(api, target), options=options, **{kind.name_field: name})

    def list_all(api: API, target: RequestTarget, rest: bytes) -> Record:
        selected = {field: target.get(parameter) for field, parameter in filters.items()}
        return list_request(datacenter=datacenter(api, target), options=options_of(api, target), **selected)

    def delete(api: API, call: RouteCall) -> Record:
        fields: dict[str, Any] = {kind.key: required_name(call.path_suffix, missing), "cas": cas_of(call.target)}
        return delete_request(datacenter=_write_datacenter(kind, api, call.target), **fields)

    def get_action(prepare: Prepare[Record]) -> dict[str, Action]:
        return {"GET": reads(methods.read_one, prepare, render, meta_on_error=True)}

    routes = [
        Route(plural, {"GET": reads(methods.read_all, list_all, meta_on_error=True)}),
        Route(path, {"PUT": _set_action(kind, write, creates=True)}),
        Route(
            path + b"/",
            {
                **get_action(get_by_key),
                "PUT": _set_action(kind, write, creates=False),
                "DELETE": delete_action(methods.delete, kind.words, delete),
            },
        ),
    ]
    if kind.by_name is not None:
        routes.append(Route(path + b"/name/", get_action(get_by_name)))
    return routes


ROUTES = [
    *_routes(POLICY, b"/v1/acl/policy", b"/v1/acl/policies", POLICY_METHODS, object_writes.set_policy),
    *_routes(ROLE, b"/v1/acl/role", b"/v1/acl/roles", ROLE_METHODS, object_writes.set_role, policy="policy"),
    *_routes(
        BINDING_RULE,
        b"/v1/acl/binding-rule",
        b"/v1/acl/binding-rules",
        BINDING_RULE_METHODS,
        login.set_rule,
        auth_method="authmethod",
    ),
    *_routes(AUTH_METHOD, b"/v1/acl/auth-method", b"/v1/acl/auth-methods", AUTH_METHOD_METHODS, login.set_method),
]
