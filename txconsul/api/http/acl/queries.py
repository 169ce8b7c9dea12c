"""
C{/v1/acl/} and C{/v1/internal/acl/}: authorization, templated policies, and the state of replication.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from functools import partial

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.api.http.responses import json_value
from txconsul.api.http.route_definition import (
    Route,
    call_door,
    calls,
    datacenter,
    of_datacenter,
    options_of,
    read_body,
    render_result,
    render_value,
    required_name,
    respond,
)
from txconsul.api.methods.acl import explanation, queries, token_use
from txconsul.door.method_registry import Method
from txconsul.errors import BadRequest
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.acl.builtin_policies import Template, schema
from txconsul.records.acl.explanation import ExplainRequest
from txconsul.records.acl.objects import ACLTemplatedPolicyVariables
from txconsul.records.acl.requests import (
    ACLAuthorizationRequest,
    ACLAuthorizationResponse,
    ACLTemplatedPolicyRequest,
    RemoteACLAuthorizationRequest,
)
from txconsul.records.acl.token_use import TokenUseRequest
from txconsul.records.codec import json
from txconsul.records.query import QueryOptions

#: The most authorizations in one request.
AUTHORIZATIONS_MAX = 64


def _serve_authorize(
    method: Method[RemoteACLAuthorizationRequest, list[ACLAuthorizationResponse]],
    api: API,
    call: RouteCall,
    request: Request,
) -> HTTPResponse | Deferred[HTTPResponse]:
    try:
        items = json.parse(request.body)
        if items is not None and not isinstance(items, list):
            raise json.BadJSON("json: cannot unmarshal a value that is no array")
        requests = tuple([json.from_json(ACLAuthorizationRequest, item) for item in items or ()])
    except json.BadJSON as error:
        raise BadRequest(f"Failed to decode request body: {error}") from None
    if len(requests) > AUTHORIZATIONS_MAX:
        raise BadRequest(f"Refusing to process more than {AUTHORIZATIONS_MAX} authorizations at once")
    if not requests:
        return json_value(api.settings, [], call.pretty)
    dc = datacenter(api, call.target)
    record = RemoteACLAuthorizationRequest(datacenter=dc, requests=requests, options=QueryOptions(allow_stale=True))
    if method is queries.authorize and dc in ("", api.settings.datacenter):  # as in Consul, no server is asked
        method = queries.authorize_here
    return respond(api, call, method, record, render_value)


def _serve_replication_status(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    return render_result(
        api, call_door(api.door, queries.replication_status, call.prepared, call.without_token()), call, render_value
    )


# ---- templates ----


def _template_json(name: str, template: Template) -> dict[str, object]:
    return {
        "TemplateName": name,
        "Schema": schema(template),
        "Template": template.rules,
        "Description": template.description,
    }


def _render_templates(api: API, call: RouteCall, templates: dict[str, Template]) -> HTTPResponse:
    return json_value(
        api.settings, {name: _template_json(name, template) for name, template in templates.items()}, call.pretty
    )


def _template_request(api: API, call: RouteCall, request: Request) -> ACLTemplatedPolicyRequest:
    return ACLTemplatedPolicyRequest(name=required_name(call.path_suffix, "templated policy Name"))


def _render_template(api: API, call: RouteCall, templates: dict[str, Template]) -> HTTPResponse:
    ((name, template),) = templates.items()
    return json_value(api.settings, _template_json(name, template), call.pretty)


def _preview_request(api: API, call: RouteCall, request: Request) -> ACLTemplatedPolicyRequest:
    name = required_name(call.path_suffix, "templated policy Name")
    try:
        variables = json.decode(ACLTemplatedPolicyVariables, request.body)
    except json.BadJSON as error:
        raise BadRequest(f"Failed to decode request body: {error}") from None
    return ACLTemplatedPolicyRequest(name=name, variables=variables)


def _explain_request(api: API, call: RouteCall, request: Request) -> ExplainRequest:
    body = read_body(ExplainRequest, request.body, "Failed to decode request body")
    asked = options_of(api, call.target)
    options = QueryOptions(allow_stale=asked.allow_stale, max_stale_duration=asked.max_stale_duration)
    return ExplainRequest(datacenter=datacenter(api, call.target), options=options, rules=body.rules, token=body.token)


def _token_use_request(api: API, call: RouteCall, request: Request) -> TokenUseRequest:
    body = read_body(TokenUseRequest, request.body, "Failed to decode request body")
    body.validate()
    return TokenUseRequest(datacenter=datacenter(api, call.target), accessor_ids=body.accessor_ids)


ROUTES = [
    Route(b"/v1/txconsul/acl/token-use", {"POST": calls(token_use.token_use, _token_use_request)}),
    Route(b"/v1/acl/replication", {"GET": Action(_serve_replication_status, of_datacenter)}),
    Route(
        b"/v1/acl/templated-policies",
        {"GET": calls(queries.templates, lambda *_: ACLTemplatedPolicyRequest(), _render_templates)},
    ),
    Route(b"/v1/acl/templated-policy/name/", {"GET": calls(queries.templates, _template_request, _render_template)}),
    Route(b"/v1/acl/templated-policy/preview/", {"POST": calls(queries.preview, _preview_request)}),
    Route(b"/v1/internal/acl/authorize", {"POST": Action(partial(_serve_authorize, queries.authorize))}),
    Route(b"/v1/txconsul/acl/authorize-any", {"POST": Action(partial(_serve_authorize, queries.authorize_any))}),
    Route(b"/v1/txconsul/acl/explain", {"POST": calls(explanation.explain_permissions, _explain_request)}),
]
