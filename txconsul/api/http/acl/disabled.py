"""
C{/v1/acl} while ACLs are disabled: its paths exist, and return the error that says so.

Source: Consul's documentation of its HTTP API.
"""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, Action, RouteCall
from txconsul.api.http.route_definition import Route
from txconsul.errors import ACLDisabled
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse


def _acl_disabled(api: API, call: RouteCall, request: Request) -> HTTPResponse:
    raise ACLDisabled()


_ACTION = Action(_acl_disabled, tenancy=IGNORED)
_ROWS = """
    PUT                /v1/acl/bootstrap
    POST               /v1/acl/login
    POST               /v1/acl/logout
    POST               /v1/acl/oidc/auth-url
    POST               /v1/acl/oidc/callback
    GET                /v1/acl/replication
    GET                /v1/acl/policies
    PUT                /v1/acl/policy
    GET,PUT,DELETE     /v1/acl/policy/
    GET                /v1/acl/policy/name/
    GET                /v1/acl/roles
    PUT                /v1/acl/role
    GET,PUT,DELETE     /v1/acl/role/
    GET                /v1/acl/role/name/
    GET                /v1/acl/binding-rules
    PUT                /v1/acl/binding-rule
    GET,PUT,DELETE     /v1/acl/binding-rule/
    GET                /v1/acl/auth-methods
    PUT                /v1/acl/auth-method
    GET,PUT,DELETE     /v1/acl/auth-method/
    GET                /v1/acl/tokens
    PUT                /v1/acl/token
    GET                /v1/acl/token/self
    GET,PUT,DELETE     /v1/acl/token/
    GET                /v1/acl/templated-policies
    GET                /v1/acl/templated-policy/name/
    POST               /v1/acl/templated-policy/preview/
    POST               /v1/internal/acl/authorize
    GET                /v1/internal/ui/oidc-auth-methods
    POST               /v1/txconsul/acl/authorize-any
    POST               /v1/txconsul/acl/explain
"""

ROUTES = [
    Route(path.encode(), dict.fromkeys(methods.split(","), _ACTION))
    for methods, path in (line.split() for line in _ROWS.strip().splitlines())
]
