"""When tokens were last used. Each server keeps that in memory. Consul has no such methods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.api.methods.acl.redirects import redirect_to_tokens
from txconsul.door.agent_context import require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import server
from txconsul.door.token_resolver import primary_tokens_in_use
from txconsul.errors import ACLDisabled
from txconsul.records.acl.token_use import ServerTokenUse, TokenUseRequest, TokenUseResponse

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("ACL.TokenUse", TokenUseRequest, redirect=redirect_to_tokens, reply=TokenUseResponse)
async def token_use(server: ServerContext, request: TokenUseRequest, authorizer: Authorizer) -> TokenUseResponse:
    """The last use of some tokens, from the servers of all datacenters."""
    authorizer.require("read", "acl")
    request.validate()
    return await require_part(server.acl.usage, ACLDisabled.text).collect(request.accessor_ids or (), authorizer.secret)


@server("ACL.ServerTokenUse", TokenUseRequest, reply=ServerTokenUse)
def server_token_use(server: ServerContext, request: TokenUseRequest, authorizer: Authorizer) -> ServerTokenUse:
    """What this server has seen of some tokens."""
    authorizer.require("read", "acl")
    request.validate()
    return require_part(server.acl.usage, ACLDisabled.text).seen_here(request.accessor_ids or ())


@server("Operator.ReportTokenUse", TokenUseRequest, reply=bool)
def report_token_use(server: ServerContext, request: TokenUseRequest, authorizer: Authorizer) -> bool:
    """Take the uses of cached tokens at a client agent. A false report can only make a token look used."""
    authorizer.require("write", "node", request.node)
    request.validate()
    if (uses := server.token_uses) is not None:
        has_all = primary_tokens_in_use(server) is None
        for accessor in request.accessor_ids or ():
            if not has_all or server.store.acl_tokens.of(accessor)[1] is not None:
                uses.add(accessor, server.clock.seconds())
    return True
