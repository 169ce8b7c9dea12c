"""
C{/v1/acl/}: login, also with OIDC, and logout.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.api.http.acl.tokens import read_acl_body
from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.api.http.route_definition import (
    Route,
    call_door,
    datacenter,
    of_datacenter,
    reads,
    render_result,
    render_value,
)
from txconsul.api.methods.acl import login, oidc
from txconsul.errors import TxconsulError
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.acl.oidc import (
    ACLOIDCAuthURLParams,
    ACLOIDCAuthURLRequest,
    ACLOIDCCallbackParams,
    ACLOIDCCallbackRequest,
)
from txconsul.records.acl.requests import ACLLoginParams, ACLLoginRequest, ACLLogoutRequest


class NoToken(TxconsulError):
    """A logout without a token."""

    status = 401
    text = "Supplied token does not exist"


def _serve_login(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    auth = read_acl_body(ACLLoginParams, "Failed to decode request body", request.body)
    record = ACLLoginRequest(datacenter=datacenter(api, call.target), auth=auth)
    return render_result(api, call_door(api.door, login.login, record, call.without_token()), call, render_value)


def _serve_auth_url(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    auth = read_acl_body(ACLOIDCAuthURLParams, "Failed to decode request body", request.body)
    record = ACLOIDCAuthURLRequest(datacenter=datacenter(api, call.target), auth=auth)
    return render_result(api, call_door(api.door, oidc.auth_url, record, call.without_token()), call, _render_auth_url)


def _render_auth_url(api: API, call: RouteCall, url: str) -> HTTPResponse:
    return render_value(api, call, {"AuthURL": url})


def _serve_callback(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    auth = read_acl_body(ACLOIDCCallbackParams, "Failed to decode request body", request.body)
    source = request.client.rpartition(":")[0]
    record = ACLOIDCCallbackRequest(datacenter=datacenter(api, call.target), auth=auth, source=source)
    return render_result(api, call_door(api.door, oidc.callback, record, call.without_token()), call, render_value)


def _serve_logout(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    if not call.context.token:
        raise NoToken()
    record = ACLLogoutRequest(datacenter=datacenter(api, call.target), token=call.context.token)
    return render_result(api, call_door(api.door, login.logout, record, call.without_token()), call, render_value)


ROUTES = [
    Route(b"/v1/acl/login", {"POST": Action(_serve_login, is_for_login=True)}),
    Route(b"/v1/acl/logout", {"POST": Action(_serve_logout)}),
    Route(b"/v1/acl/oidc/auth-url", {"POST": Action(_serve_auth_url, is_for_login=True)}),
    Route(b"/v1/acl/oidc/callback", {"POST": Action(_serve_callback, is_for_login=True)}),
    Route(
        b"/v1/internal/ui/oidc-auth-methods",
        {"GET": reads(oidc.list_methods, of_datacenter)._replace(is_for_login=True)},
    ),
]
