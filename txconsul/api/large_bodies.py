"""
Limits the work for a request's body before its permissions are checked.

Permissions depend on the names in a body, so it is decoded first. That takes microseconds for each value. A large body
is therefore decoded only for a token that may write at least one resource of the route's type.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from twisted.internet.defer import Deferred

from txconsul.api.route_definition import Call
from txconsul.codec import json
from txconsul.endpoints.acl.large_requests import authorize_large
from txconsul.errors import BadRequest, TooLarge
from txconsul.http.request import Request
from txconsul.records.acl.requests import LargeRequest

if TYPE_CHECKING:
    from txconsul.api.request_dispatch import API

#: A body is large above one of these. A transaction with 128 reads is not.
SMALL_BYTES_MAX = 128 << 10
SMALL = json.Size(values=6000, objects=640)
#: The limits of large bodies. Config entries are decoded in steps, and have the higher limit of L{json.parse}.
LARGE = json.Size(values=50_000, objects=5000)
#: A body of up to this size cannot be large.
UNCHECKED_BYTES_MAX = 2 * SMALL.objects


class _Rule(NamedTuple):
    """
    @ivar resources: a large body needs the permission to write one of these. Without any, it is refused.
    @ivar size_max: None if the route has a limit of its own.
    """

    resources: tuple[str, ...] = ()
    small_bytes_max: int = SMALL_BYTES_MAX
    size_max: json.Size | None = LARGE


_CONFIG_ENTRY = _Rule(("service", "intention", "mesh", "operator"), size_max=None)
#: By the start of the path. The first match counts. None stands for bodies that are not decoded.
_RULES: dict[bytes, _Rule | None] = {
    b"/v1/kv/": None,
    b"/v1/txconsul/kv/": None,
    b"/v1/snapshot": None,
    b"/v1/txn": _Rule(("key", "node", "service"), small_bytes_max=512 << 10),
    b"/v1/config": _CONFIG_ENTRY,
    b"/v1/txconsul/config/": _CONFIG_ENTRY._replace(small_bytes_max=4 << 10),  # it may be HCL
    b"/v1/catalog/": _Rule(("service", "node")),
    b"/v1/agent/service/": _Rule(("service",)),
    b"/v1/agent/check/": _Rule(("service", "node")),
    b"/v1/session/": _Rule(("session",)),
    b"/v1/query": _Rule(("query",)),
    b"/v1/connect/intentions": _Rule(("intention",)),
    b"/v1/connect/ca/": _Rule(("operator",)),
    b"/v1/acl/login": _Rule(),
    b"/v1/acl/": _Rule(("acl",)),
    b"/v1/txconsul/acl/explain": _Rule(("acl",)),
    b"": _Rule(),
}


def serve_with_limits(api: API, call: Call, request: Request) -> object:
    """
    Serve a request whose body may be large; see L{txconsul.api.route_definition.Serve}.

    @raise TooLarge: the route accepts no large body.
    @raise PermissionDenied: the token may not send one.
    @raise BadRequest: it has too many values.
    """
    body, path = request.body, call.target.path
    rule = next(rule for start, rule in _RULES.items() if path.startswith(start))
    if rule is None or (len(body) <= rule.small_bytes_max and json.fits(body, SMALL)):
        return call.action.serve(api, call, request)
    if not rule.resources:
        raise TooLarge(f"Request body({len(body)} bytes) too large, max size: {rule.small_bytes_max} bytes, {SMALL}")
    size_max = rule.size_max

    def serve(_: object) -> object:
        if size_max is not None and not json.fits(body, size_max):
            raise BadRequest(f"Request body too large, max size: {size_max}")
        return call.action.serve(api, call, request)

    allowed = api.door.call(authorize_large.name, LargeRequest(resources=rule.resources), call.context)
    return allowed.addCallback(serve) if isinstance(allowed, Deferred) else serve(allowed)
