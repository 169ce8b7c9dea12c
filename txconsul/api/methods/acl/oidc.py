"""
ACL: the two requests of a login with OIDC. They need no token, and different leaders may serve them.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import asdict
from twisted.internet.task import deferLater

from txconsul.api.methods.acl.login import find_method, require_settled_promotion, store_token, token_for
from txconsul.api.methods.acl.oidc_metadata import key_of, mark_as_used, refuse_if_used
from txconsul.api.methods.acl.redirects import require_acls, require_tokens
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, Rule, read, server
from txconsul.errors import ACLWriteDuringRestore, PermissionDenied
from txconsul.records.acl.oidc import OIDC, ACLOIDCAuthURLRequest, ACLOIDCCallbackRequest, ACLOIDCToken, OIDCMethodStub
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.state.db.watches import table

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: How often a login whose code is spent looks whether a restore has ended.
_RESTORE_PAUSE_SECONDS = 0.2


@read(
    "ACL.OIDCMethodList",
    DCSpecificRequest,
    lambda request: (table("acl-auth-methods"),),
    redirect=require_acls,
    checks_token=False,
    reply=Rows("AuthMethods", OIDCMethodStub),
)
def list_methods(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> tuple[int, list[OIDCMethodStub]]:
    """List the auth methods that a login page offers."""
    index, methods = store.acl_logins.methods()
    return index, [
        OIDCMethodStub(display_name=method.display_name, name=method.name, token_locality=method.token_locality)
        for method in methods
        if method.type == OIDC
    ]


@server("ACL.OIDCAuthURL", ACLOIDCAuthURLRequest, Rule.READ, redirect=require_tokens, checks_token=False, reply=str)
async def auth_url(server: ServerContext, request: ACLOIDCAuthURLRequest, authorizer: Authorizer) -> str:
    """Begin a login, and return the provider's URL for it."""
    method = find_method(server, request.auth.auth_method)
    flow = await server.acl.methods.browser_login(method)
    return await flow.auth_url(await key_of(server, method), server.leader.new_id(), request.auth)


@server(
    "ACL.OIDCCallback",
    ACLOIDCCallbackRequest,
    Rule.WRITE,
    redirect=require_tokens,
    checks_token=False,
    timer="acl.oidc.callback",
    reply=ACLOIDCToken,
)
async def callback(server: ServerContext, request: ACLOIDCCallbackRequest, authorizer: Authorizer) -> ACLOIDCToken:
    """Create a token for the user that the provider identifies. A login that is refused writes nothing."""
    term = server.present_term()
    term.hold_for_restore()
    method = find_method(server, request.auth.auth_method)
    require_settled_promotion(server, method)
    flow, key = await server.acl.methods.browser_login(method), await key_of(server, method)
    login = flow.read_state(key, request.auth)
    refuse_if_used(server, login)
    identity, logout_url = await flow.redeem(key, login, request.auth.code, request.source)
    make_token = partial(token_for, server, method, identity, "token created via OIDC login", login.meta)
    token = await make_token()
    await mark_as_used(server, login)
    while True:  # the code is spent, so the door must not begin this login anew after a restore
        try:
            term.hold_for_restore()
            return ACLOIDCToken(**asdict(await store_token(server, token)), idp_logout_url=logout_url)
        except ACLWriteDuringRestore:
            await deferLater(server.clock, _RESTORE_PAUSE_SECONDS)
        term = server.present_term()
        if find_method(server, method.name) != method:
            raise PermissionDenied("Permission denied: a restore has changed the auth method. Log in again")
        token = await make_token()
