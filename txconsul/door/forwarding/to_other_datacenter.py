"""
Prepares a request that is forwarded to another datacenter, which would refuse a local token.

L{txconsul.door.forwarding.to_server} sends it, and L{txconsul.rpc.router} selects the server that gets it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import AnyMethod, as_server
from txconsul.door.retries import is_read
from txconsul.errors import PermissionDenied
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.acl.objects import ACLToken
from txconsul.records.base import Record
from txconsul.records.query import Context, not_relayed

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: Gets the primary datacenter's reply, the request and its token, and returns the response.
AfterPrimary = Callable[[Any, Any, str], object]


def for_other_datacenter(
    agent: DoorContext, method: AnyMethod, request: Any, context: Context
) -> tuple[Any, Context, AfterPrimary | None]:
    """Return the request and the context to send, and what this server does with the reply, if anything."""
    server = as_server(agent)
    if server is None:
        return request, context, None
    after = server.after_primary.get(method.name) if request.datacenter == server.primary else None
    token = server.store.tables.acl.tokens.rows.get(context.token)
    if token is not None and token.local:
        context = not_relayed(context, _substitute(server, method, request, token))
        if getattr(request, "token", ""):
            request = replace(request, token="")
    elif after is not None:  # it needs the decoded reply
        context = not_relayed(context, context.token)
    return request, context, after


def _substitute(server: ServerContext, method: AnyMethod, request: Record, token: ACLToken) -> str:
    """
    Return the secret to send for a local token: the anonymous one, or a global one for a secured agent's DNS token.
    ACL methods could show that one, and get none.
    """
    if method.name.startswith("ACL."):
        return ""
    substitute = "" if server.secure is None else server.secure.global_token_for(token)
    return substitute or (ANONYMOUS_SECRET if is_read(method, request) else "")


def name_local_token(error: BaseException, datacenter: str) -> BaseException:
    """
    Add the cause to the refusal of a request that went without its local token. Consul's text stays first.

    @param datacenter: the one in which the token is valid.
    """
    if PermissionDenied.text not in str(error):
        return error
    cause = f"The request's token is local to {datacenter}; other datacenters need a global token."
    return PermissionDenied(f"{str(error).removesuffix('.')}. {cause}")
