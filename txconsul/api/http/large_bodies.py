"""
Limits the work for a request's body before its permissions are checked.

Permissions depend on the names in a body, so it is decoded first. That takes microseconds for each value. A large body
is therefore decoded only for a token that may write at least one resource of the route's type.

C{_RULES} has the resources of each route. The limits of small bodies grow with C{limits.txn_max_ops}, so that a token
that only reads can use that setting. The token for a snapshot is checked after its first MiB. In JSON of more than 1
MiB, invalid Unicode is an error.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, RouteCall
from txconsul.api.methods.acl.large_requests import authorize_large
from txconsul.errors import TooLarge
from txconsul.net.http_server.request import Request
from txconsul.records.acl.requests import LargeRequest
from txconsul.records.codec import json
from txconsul.records.query import Context
from txconsul.records.txn import TXN_OPS

#: A body is large above one of these. A transaction with as many reads as the agent allows is not.
SMALL_BYTES_MAX = 128 << 10
SMALL = json.Size(values=6000, objects=640)
#: The limits of large bodies. Only administrators may send more, up to the limits of all bodies and of L{json.parse}.
LARGE_BYTES_MAX = 2 << 20
LARGE = json.Size(values=50_000, objects=5000)
#: A body of up to this size cannot be large.
UNCHECKED_BYTES_MAX = 2 * SMALL.objects


class _Rule(NamedTuple):
    """
    @ivar resources: a large body needs the permission to write one of these. Without any, it is refused.
    @ivar unlimited: the same for a body above the limits of large ones.
    """

    resources: tuple[str, ...] = ()
    unlimited: tuple[str, ...] = ()
    small_bytes_max: int = SMALL_BYTES_MAX
    large_bytes_max: int = LARGE_BYTES_MAX
    small: json.Size = SMALL


_CONFIG_ENTRY = _Rule(("service", "intention", "mesh", "operator"), ("intention", "mesh", "operator"))
#: Its bytes have a setting.
_TXN = _Rule(("key", "node", "service"), small_bytes_max=256 << 10, large_bytes_max=sys.maxsize)
#: What the read of a key adds to a transaction, as Consul's Go client sends it.
_READ_BYTES, _READ = 256, json.Size(values=16, objects=2)
#: By the start of the path. The first match counts. None stands for bodies that are not decoded.
_RULES: dict[bytes, _Rule | None] = {
    b"/v1/kv/": None,
    b"/v1/txconsul/kv/": None,
    b"/v1/snapshot": None,
    b"/v1/txn": _TXN,
    b"/v1/config": _CONFIG_ENTRY,
    b"/v1/txconsul/config/": _CONFIG_ENTRY._replace(small_bytes_max=4 << 10),  # it may be HCL
    b"/v1/catalog/": _Rule(("service", "node")),
    b"/v1/agent/service/": _Rule(("service",)),
    b"/v1/agent/check/": _Rule(("service", "node")),
    b"/v1/connect/intentions": _Rule(("intention",)),
    b"/v1/connect/ca/": _Rule(("operator",)),
    b"/v1/acl/login": _Rule(),
    b"/v1/acl/oidc/": _Rule(small_bytes_max=32 << 10),
    b"/v1/acl/": _Rule(("acl",), ("acl",)),
    b"/v1/txconsul/acl/explain": _Rule(("acl",)),
    b"": _Rule(),
}


def serve_with_limits(api: API, call: RouteCall, request: Request) -> object:
    """
    Serve a request whose body may be large; see L{txconsul.api.http.actions.Serve}.

    @raise TooLarge: the route accepts no body of this size.
    @raise PermissionDenied: the token may not send one.
    """
    body, path = request.body, call.target.path
    rule = next(rule for prefix, rule in _RULES.items() if path.startswith(prefix))
    if rule is _TXN and (extra_ops := api.settings.txn_max_ops - TXN_OPS) > 0:
        small = json.Size(SMALL.values + extra_ops * _READ.values, SMALL.objects + extra_ops * _READ.objects)
        rule = _TXN._replace(small=small, small_bytes_max=_TXN.small_bytes_max + extra_ops * _READ_BYTES)
    if rule is None or (len(body) <= rule.small_bytes_max and json.fits(body, rule.small)):
        return call.action.serve(api, call, request)
    if not rule.resources:
        raise _too_large(body, rule.small_bytes_max, SMALL)
    return _if_permitted(api, call, rule.resources, partial(_serve_large, api, call, request, rule))


def authorize_archive(api: API, token: str) -> object:
    """Check the token of a request that restores a snapshot, while that is still arriving."""
    return api.door.call(authorize_large.name, LargeRequest(resources=("acl",)), Context(token=token))


def _serve_large(api: API, call: RouteCall, request: Request, rule: _Rule) -> object:
    if len(request.body) <= rule.large_bytes_max and json.fits(request.body, LARGE):
        return call.action.serve(api, call, request)
    if not rule.unlimited:
        raise _too_large(request.body, rule.large_bytes_max, LARGE)
    return _if_permitted(api, call, rule.unlimited, partial(call.action.serve, api, call, request))


def _if_permitted(api: API, call: RouteCall, resources: tuple[str, ...], serve: Callable[[], object]) -> object:
    permitted = api.door.call(authorize_large.name, LargeRequest(resources=resources), call.context)
    return permitted.addCallback(lambda _: serve()) if isinstance(permitted, Deferred) else serve()


def _too_large(body: bytes, bytes_max: int, size_max: json.Size) -> TooLarge:
    limit = f"{bytes_max} bytes" if len(body) > bytes_max else size_max
    return TooLarge(f"Request body({len(body)} bytes) too large, max size: {limit}")
