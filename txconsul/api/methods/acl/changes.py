"""ACL: the policies, roles or global tokens that have changed, for secondary datacenters. Consul lacks this method."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import TimeoutError

from txconsul.api.methods.acl.objects import POLICY, ROLE
from txconsul.api.methods.acl.redirects import require_acls
from txconsul.door.authorizer import Authorizer
from txconsul.door.blocking_query import wait_seconds
from txconsul.door.method_registry import Rule, server
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import ACLToken
from txconsul.records.acl.requests import HIDDEN, ACLChanges, ACLChangesRequest
from txconsul.state.db.recent_changes import CHANGES_MAX
from txconsul.state.db.uuid_keys import digits
from txconsul.state.db.watches import GLOBAL_TOKENS, LINKED_NAMES, Key, table

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store


class _Kind(NamedTuple):
    """@ivar tables: the highest of their indexes is that of the whole list."""

    tables: tuple[str, ...]
    watch_key: Key
    find: Callable[[Store, str], tuple[int, Any]]


def _global_token(store: Store, accessor: str) -> tuple[int, ACLToken | None]:
    index, token = store.acl_tokens.of(accessor)
    return index, None if token is None or token.local else token


_KINDS = {
    "policies": _Kind(POLICY.tables, table("acl-policies"), POLICY.find),
    "roles": _Kind(ROLE.tables, table("acl-roles"), ROLE.find),
    "tokens": _Kind(("acl-tokens", *ROLE.tables), GLOBAL_TOKENS, _global_token),
}


@server("ACL.ListChanges", ACLChangesRequest, Rule.READ, redirect=require_acls, reply=ACLChanges)
async def list_changes(
    server: ServerContext, request: ACLChangesRequest, authorizer: Authorizer
) -> ReadResponse[ACLChanges]:
    """List the objects that have changed after a position. A blocking query waits for the next change."""
    authorizer.require("read", "acl")
    store, options, kind = server.store, request.options, _KINDS.get(request.kind)
    if kind is None or len(request.ids) > CHANGES_MAX:
        raise InvalidRequest(f"expected policies, roles or tokens, with at most {CHANGES_MAX} IDs")
    changed = store.tables.acl.changes[request.kind].since(request.after)
    if changed == [] and options.min_query_index and not server.closing:
        seconds = wait_seconds(options.max_query_time, server.default_query_time, server.max_query_time, server.rng)
        with suppress(TimeoutError):
            await server.next_change([kind.watch_key, LINKED_NAMES]).addTimeout(seconds, server.clock)
        authorizer = server.renewed(authorizer)
        authorizer.require("read", "acl")
        changed = store.tables.acl.changes[request.kind].since(request.after)  # a restore replaces the tables
    response = ACLChanges(position=store.tables.acl.changes[request.kind].position(server.leader.new_id))
    if changed is not None:
        ids = tuple({digits(id): id for id in (*changed, *request.ids)}.values())
        existing = filter(None, [kind.find(store, id)[1] for id in ids])
        listed = {request.kind: _as_listed(request.kind, existing, authorizer)}
        response = replace(response, is_complete=True, ids=ids, **listed)
    return server.read_response(store.tables.index(*kind.tables), response)


def _as_listed(kind: str, objects: Iterable[Any], authorizer: Authorizer) -> tuple[object, ...]:
    """Leave out what the whole list does not have either."""
    if kind == "policies":
        return tuple([replace(policy, rules="") for policy in objects])
    if kind == "tokens" and not authorizer.may("write", "acl"):
        return tuple([replace(token, secret_id=HIDDEN) for token in objects])
    return tuple(objects)
