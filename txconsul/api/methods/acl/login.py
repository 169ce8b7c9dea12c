"""
ACL: how auth methods and binding rules are written; login and logout.

Auth methods and binding rules belong to the datacenter that the request names, which must have tokens.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.api.methods.acl.auth_method_validation import (
    INVALID,
    check_method_name,
    check_token_name_format,
    check_token_settings,
    format_token_name,
)
from txconsul.api.methods.acl.check_and_set import require_unchanged, wait_and_require_unchanged
from txconsul.api.methods.acl.objects import AUTH_METHOD, BINDING_RULE
from txconsul.api.methods.acl.oidc_metadata import ensure_key
from txconsul.api.methods.acl.redirects import redirect_to_tokens, require_tokens
from txconsul.api.methods.acl.token_preparation import fresh_token_id, prepare_create
from txconsul.api.methods.acl.tokens import call_in_primary, propose, propose_deletion
from txconsul.api.methods.unapplied_writes import is_being_deleted
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import InvalidRequest, NotYetUpgraded, PermissionDenied, ProviderFailed, TxconsulError, invalid_as
from txconsul.language.go.quote import quote
from txconsul.language.uuids import UUID_TEXT
from txconsul.metrics.entrances import cause_of
from txconsul.records.acl.objects import (
    ACLAuthMethod,
    ACLAuthMethodBatchSetRequest,
    ACLBindingRule,
    ACLBindingRuleBatchSetRequest,
    ACLToken,
)
from txconsul.records.acl.oidc import OIDC
from txconsul.records.acl.requests import (
    ACLAuthMethodSetRequest,
    ACLBindingRuleSetRequest,
    ACLLoginRequest,
    ACLLogoutRequest,
)
from txconsul.records.command import Command
from txconsul.records.operator.entrances import FAULT, LOGINS
from txconsul.state.replacement import precedes_replacement

if TYPE_CHECKING:
    from txconsul.door.acl_context import LoginIdentity
    from txconsul.door.server_context import ServerContext

# ---- binding rules ----


@server(
    "ACL.BindingRuleSet",
    ACLBindingRuleSetRequest,
    Rule.WRITE,
    redirect=require_tokens,
    timer="acl.bindingrule.upsert",
    reply=ACLBindingRule,
)
async def set_rule(server: ServerContext, request: ACLBindingRuleSetRequest, authorizer: Authorizer) -> ACLBindingRule:
    """Write a binding rule: a new one, if it has no id."""
    from txconsul.api.methods.acl.binding_rule_evaluation import (
        validate_binding_rule,  # loaded by servers at their start
    )

    authorizer.require("write", "acl")
    rule, logins, term = request.binding_rule, server.store.acl_logins, server.present_term()
    require_unchanged(request.cas, BINDING_RULE.find, rule.id, server.store, server.leader)
    if not rule.id:
        rule = replace(rule, id=server.leader.fresh_id(lambda id: logins.rule(id)[1] is not None))
    else:
        if not UUID_TEXT.fullmatch(rule.id):
            raise InvalidRequest("Binding Rule ID invalid UUID")
        existing = logins.rule(rule.id)[1] or (rule if request.undelete else None)
        if existing is None:
            raise InvalidRequest(f"cannot find binding rule {rule.id}")
        if rule.auth_method not in ("", existing.auth_method):
            raise InvalidRequest("the AuthMethod field of an Binding Rule is immutable")
        rule = replace(rule, auth_method=existing.auth_method)
    if not rule.auth_method:
        raise InvalidRequest("Invalid Binding Rule: no AuthMethod is set")
    method = logins.method(rule.auth_method)[1]
    if method is None:
        raise InvalidRequest(f"cannot find auth method with name {quote(rule.auth_method)}")
    validate_binding_rule(rule, await server.acl.methods.empty_identity(method))
    await wait_and_require_unchanged(request.cas, BINDING_RULE.find, rule.id, server)
    term.hold_for_restore()
    is_gone = server.store.acl_logins.rule(rule.id)[1] is None or is_being_deleted(server.leader, rule.id)
    if request.binding_rule.id and is_gone and not request.undelete:
        raise InvalidRequest(f"cannot find binding rule {rule.id}")
    command = ACLBindingRuleBatchSetRequest(binding_rules=(rule,))
    action = "binding rule upsert"
    written: ACLBindingRule = (await propose(server, Command.ACL_BINDING_RULE_SET, command, action, authorizer.author))[
        0
    ]
    return written


# ---- auth methods ----


@server(
    "ACL.AuthMethodSet",
    ACLAuthMethodSetRequest,
    Rule.WRITE,
    redirect=require_tokens,
    timer="acl.authmethod.upsert",
    reply=ACLAuthMethod,
)
async def set_method(server: ServerContext, request: ACLAuthMethodSetRequest, authorizer: Authorizer) -> ACLAuthMethod:
    """Write an auth method. Its provider may contact the identity provider first."""
    authorizer.require("write", "acl")
    method, term = request.auth_method, server.present_term()
    term.hold_for_restore()
    check_method_name(method.name)
    require_unchanged(request.cas, AUTH_METHOD.find, method.name, server.store, server.leader)
    existing = server.store.acl_logins.method(method.name)[1]
    if existing is not None:
        if method.type not in ("", existing.type):
            raise InvalidRequest("the Type field of an Auth Method is immutable")
        method = replace(method, type=existing.type)
    auth_methods = server.acl.methods
    with invalid_as(INVALID):
        await auth_methods.validate_type(method.type)
    check_token_settings(method, is_secondary=bool(server.primary))
    if method.type == OIDC:
        _require_oidc_servers(server)
    with invalid_as(INVALID):
        await auth_methods.check(method)
    if method.token_name_format:
        server.leader.require_extensions("TokenNameFormat")
        check_token_name_format(method, (await auth_methods.empty_identity(method)).variables)
    if method.type == OIDC:
        await ensure_key(server)
    await wait_and_require_unchanged(request.cas, AUTH_METHOD.find, method.name, server)
    term.hold_for_restore()
    command = ACLAuthMethodBatchSetRequest(auth_methods=(method,))
    action = "auth method upsert"
    written: ACLAuthMethod = (await propose(server, Command.ACL_AUTH_METHOD_SET, command, action, authorizer.author))[0]
    return written


def _require_oidc_servers(server: ServerContext) -> None:
    """Other datacenters do not count: auth methods are not replicated."""
    if others := server.leader.older_servers_here():
        raise NotYetUpgraded(
            "An auth method of the type oidc can be written when all servers of this datacenter support it. "
            f"These run Consul: {', '.join(others)}"
        )


# ---- logging in and out ----


@server(
    "ACL.Login",
    ACLLoginRequest,
    Rule.WRITE,
    redirect=require_tokens,
    checks_token=False,
    timer="acl.login",
    reply=ACLToken,
)
async def login(server: ServerContext, request: ACLLoginRequest, authorizer: Authorizer) -> ACLToken:
    """Create a token for a user or workload that an auth method identifies."""
    auth = request.auth
    if auth is None:
        raise InvalidRequest("Invalid Login request: Missing auth parameters")
    if request.token:
        raise InvalidRequest("do not provide a token when logging in")
    term = server.present_term()
    term.hold_for_restore()
    method = find_method(server, auth.auth_method)
    require_settled_promotion(server, method)
    identifying = server.acl.methods.identify(method, auth.bearer_token)
    identity = await server.metrics.entrances[LOGINS].track(identifying, _cause_of_login)
    token = await token_for(server, method, identity, "token created via login", auth.meta)
    term.hold_for_restore()
    return await store_token(server, token)


def _cause_of_login(error: TxconsulError) -> str:
    """Return why a login has failed; nothing for wrong credentials."""
    return FAULT if isinstance(error, ProviderFailed) else cause_of(error)


def find_method(server: ServerContext, name: str) -> ACLAuthMethod:
    """The auth method of a login. @raise ACLNotFound: there is none with this name."""
    method = server.store.acl_logins.method(name)[1]
    if method is None:
        raise ACLNotFound(f"ACL not found: auth method {quote(name)} not found")
    return method


def require_settled_promotion(server: ServerContext, method: ACLAuthMethod) -> None:
    """
    Let the door hold a login for a global token during a promotion. It can only do so before the login's first wait.

    @raise NotYetWritten: the promotion is not stored yet.
    """
    if method.token_locality == "global":
        with suppress(InvalidRequest):  # only a caller with valid credentials learns about the servers, in token_for
            server.check_shared_write()


async def token_for(
    server: ServerContext,
    method: ACLAuthMethod,
    identity: LoginIdentity,
    description: str,
    meta: Mapping[str, str] | None,
) -> ACLToken:
    """
    Build the token that the binding rules give to an identity, without storing it.

    @raise PermissionDenied: no rule gives it anything, or the method may not give it C{acl:write}.
    """
    from txconsul.api.methods.acl.binding_rule_evaluation import apply_binding_rules  # loaded by servers at their start

    steps = apply_binding_rules(server.store, method.name, identity, server.status.datacenter, server.selectors)
    result = server.slices.result(steps)
    token = await result if isinstance(result, Deferred) else result
    if find_method(server, method.name).create_index != method.create_index:  # the rules are another method's now
        raise ACLNotFound(f"ACL not found: auth method {quote(method.name)} not found")
    if isinstance(token, str):
        server.log.warn(
            ("login", method.name), "A login is refused: method={method}: {why}", method=method.name, why=token
        )
        raise PermissionDenied()
    _refuse_writer_of_older_method(server, method, token)
    if meta:
        description += f": {msgspec.json.encode(dict(sorted(meta.items()))).decode()}"
    if method.token_locality == "global":
        if server.primary:  # this was the primary datacenter; replication would delete the token
            raise InvalidRequest("TokenLocality 'global' can only be used in the primary datacenter")
        server.check_shared_write()
    if method.token_name_format:  # as in Consul, a random number tells the tokens of one user apart
        number = int(fresh_token_id(server.store, server.leader).replace("-", "")[:16], 16)
        token = replace(token, name=f"{format_token_name(method, identity.variables)}-{number}")
    return replace(
        token,
        description=description,
        local=method.token_locality != "global",
        auth_method=method.name,
        expiration_ttl=method.max_token_ttl,
    )


def _refuse_writer_of_older_method(server: ServerContext, method: ACLAuthMethod, token: ACLToken) -> None:
    """
    Refuse a token with C{acl:write} if its method was last written before a replacement of the cluster's secrets. A
    leaked token may have added a key to that method.
    """
    acl = server.store.tables.acl
    is_older = precedes_replacement(server.store, method.modify_index)
    if is_older and token in ACLWriters(acl.roles.rows, acl.policies.rows):
        raise PermissionDenied(
            f"Permission denied: the auth method {quote(method.name)} is older than the last replace-secrets, and gives"
            " no acl:write until an operator has checked it and written it again"
        )


async def store_token(server: ServerContext, token: ACLToken) -> ACLToken:
    """Store the token of a login, and return it with its secret."""
    command = prepare_create(token, server.store, server.leader, from_login=True)
    try:
        written: tuple[ACLToken, ...] = await propose(server, Command.ACL_TOKEN_SET, command, "token write")
    except InvalidRequest as error:
        if "Token has no privileges" in str(error):  # its policies were deleted at this moment
            raise PermissionDenied() from None
        raise
    return written[0]


@server("ACL.Logout", ACLLogoutRequest, Rule.WRITE, redirect=redirect_to_tokens, timer="acl.logout", reply=bool)
async def logout(server: ServerContext, request: ACLLogoutRequest, authorizer: Authorizer) -> bool:
    """Delete a token that was created by a login. The token itself is enough for that."""
    if not request.token:
        raise ACLNotFound("no valid token ID provided: ACL not found")
    token = server.store.acl_tokens.with_secret(request.token)[1]
    if token is None:
        raise ACLNotFound()
    if not token.auth_method:
        raise PermissionDenied("Permission denied: token wasn't created via login")
    if not token.local:
        server.check_shared_write()
    if server.primary and not token.local:
        return bool(await call_in_primary(server, logout, request))
    await propose_deletion(server, token)
    return True
