"""
ACL: tokens. Global ones belong to the primary datacenter, local ones to the datacenter that created them.

A token that has expired is listed until the leader deletes it, which is at once.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.acl.token_policies import synthetic_policy, templated_policies
from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.api.methods.acl.check_and_set import require_unchanged
from txconsul.api.methods.acl.deletion_notes import propose_note
from txconsul.api.methods.acl.objects import stubs_of
from txconsul.api.methods.acl.redirects import is_for_here, redirect_resolution, redirect_to_tokens, require_acls
from txconsul.api.methods.acl.token_preparation import fresh_token_id, has_expired, prepare_create, prepare_update
from txconsul.api.methods.acl.validation import failure_prefix, first_of
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Method, Rows, Rule, call_method, read, server, write
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound, may_have_leaked, require_initial_objects
from txconsul.errors import ACLDisabled, InvalidRequest, RequestRefused, TxconsulError
from txconsul.language.go.time import pack_time
from txconsul.language.uuids import UUID_TEXT
from txconsul.records.acl.builtin_policies import ANONYMOUS, MANAGEMENT
from txconsul.records.acl.objects import (
    ACLLink,
    ACLPolicy,
    ACLRole,
    ACLToken,
    ACLTokenBatchDeleteRequest,
    ACLTokenBatchSetRequest,
    ACLTokenBootstrapRequest,
)
from txconsul.records.acl.requests import (
    BY_ACCESSOR,
    HIDDEN,
    ACLInitialTokenBootstrapRequest,
    ACLTokenBatchGetRequest,
    ACLTokenBatchResponse,
    ACLTokenDeleteRequest,
    ACLTokenGetRequest,
    ACLTokenListRequest,
    ACLTokenListStub,
    ACLTokenResponse,
    ACLTokenSetRequest,
)
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.integer_ranges import check_integers_and_times
from txconsul.records.query import Context, WriteRequest
from txconsul.records.secrets import same_secret
from txconsul.remedies.membership import removal_command
from txconsul.state.acl.hashes import policy_hash, token_hash
from txconsul.state.db.uuid_keys import digits
from txconsul.state.db.watches import GLOBAL_TOKENS, LINKED_NAMES, Key, acl_token_key, table
from txconsul.state.history.authors import LEADER, NOBODY, ChangeAuthor
from txconsul.state.secure import secure_state

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store


_TOKENS = (table("acl-tokens"), table("acl-policies"), table("acl-roles"))
_ANONYMOUS_WRITER = (
    "the anonymous token has acl:write, which it may not have after replace-secrets, so take that away: ACL not found"
)
#: The start of the error for a second bootstrap.
BOOTSTRAP_REFUSED = "ACL bootstrap no longer allowed"
#: The description of the token that the leader creates from C{acl.tokens.initial_management}.
INITIAL_DESCRIPTION = "Initial Management Token"
#: Ends the reply to the deletion of that token. Agents of Consul ignore the reply.
MAY_RETURN = " initial_management"


async def propose(
    server: ServerContext, command: Command, request: Record, action: str, author: ChangeAuthor = LEADER
) -> Any:
    """
    Commit an ACL command through Raft.

    @param action: names it in an error.
    @return: its result.
    @raise InvalidRequest: the state refused it, or a server that runs Consul could not decode it.
    """
    check_integers_and_times(request)
    try:
        return await server.propose(command, request, author)
    except RequestRefused as error:
        raise InvalidRequest(f"{failure_prefix(action)}: {error}") from None


# ---- bootstrap ----


@server(
    "ACL.BootstrapTokens",
    ACLInitialTokenBootstrapRequest,
    Rule.WRITE,
    redirect=require_acls,
    checks_token=False,
    timer="acl.token.bootstrap",
    reply=ACLToken,
)
def bootstrap(
    server: ServerContext, request: ACLInitialTokenBootstrapRequest, authorizer: Authorizer
) -> Deferred[ACLToken]:
    """Create the first management token: once, and again if an operator allows it after it was lost."""
    if server.primary:
        # The beginning and the status are Consul's.
        raise TxconsulError(f"{ACLDisabled.text}: bootstrap ACLs in the primary datacenter, {server.primary}")
    if server.changes_role():
        raise InvalidRequest(f"{BOOTSTRAP_REFUSED}: this datacenter was a secondary one")
    if server.secure is not None and not server.store.acl_tokens.bootstrap_index:
        raise InvalidRequest(f"{BOOTSTRAP_REFUSED}: the first server writes the token to management.token")
    server.present_term().hold_for_restore()  # before the file for a reset is used up
    require_initial_objects(server.store)  # outside of the coroutine, so that the door holds the request
    return Deferred.fromCoroutine(_bootstrap(server, request))


async def _bootstrap(server: ServerContext, request: ACLInitialTokenBootstrapRequest) -> ACLToken:
    acl, secret = server.acl, request.bootstrap_secret
    last, reset_index = server.store.acl_tokens.bootstrap_index, 0
    if last:
        reset_index = await acl.reset_index()
        if not reset_index:
            raise InvalidRequest(f"{BOOTSTRAP_REFUSED} (reset index: {last})")
        if reset_index != last:
            raise InvalidRequest(f"Invalid bootstrap reset index (specified {reset_index}, reset index: {last})")
    await acl.forget_reset()
    store = server.store
    if secret:
        if not UUID_TEXT.fullmatch(secret):
            raise InvalidRequest("uuid string is wrong length" if len(secret) != 36 else "uuid is improperly formatted")
        if store.acl_tokens.with_secret(secret)[1] is not None or store.acl_tokens.of(secret)[1] is not None:
            raise InvalidRequest("Provided token cannot be used because a token with that secret already exists.")
    token = ACLToken(
        accessor_id=fresh_token_id(store, server.leader),
        secret_id=secret or fresh_token_id(store, server.leader),
        description="Bootstrap Token (Global Management)",
        policies=(ACLLink(id=MANAGEMENT),),
        create_time=pack_time(server.leader.wall()),
    )
    command = ACLTokenBootstrapRequest(token=replace(token, hash=token_hash(token)), reset_index=reset_index)
    written: ACLToken = await server.propose(Command.ACL_BOOTSTRAP, command, NOBODY)
    return written


# ---- reading ----


def _redact_secret(token: ACLToken, authorizer: Authorizer) -> ACLToken:
    """The token, without its secret for those who may not write tokens."""
    return token if authorizer.may("write", "acl") else replace(token, secret_id=HIDDEN)


def _find_token(store: Store, request: ACLTokenGetRequest) -> ACLToken | None:
    find = store.acl_tokens.of if request.token_id_type == BY_ACCESSOR else store.acl_tokens.with_secret
    return find(request.token_id)[1]


def _token_keys(store: Store, request: ACLTokenGetRequest) -> tuple[Key, ...]:
    """Return the watch keys for a token that was just read. Changes of other tokens do not touch them."""
    stored = _find_token(store, request)
    assert stored is not None
    links = (table("acl-policies"), table("acl-roles")) if request.expanded else (LINKED_NAMES,)
    return acl_token_key(stored.accessor_id), *links


@server(
    "ACL.TokenRead",
    ACLTokenGetRequest,
    Rule.READ,
    redirect=redirect_resolution,
    reply=ACLTokenResponse,
    reads_state=True,
    waits_for=_token_keys,
)
def token(server: ServerContext, request: ACLTokenGetRequest, authorizer: Authorizer) -> ReadResponse[ACLTokenResponse]:
    """Return a token by its accessor ID, which needs C{acl:read}, or by its secret, which needs no permission."""
    if request.token_id_type == BY_ACCESSOR:
        authorizer.require("read", "acl")
    index, stored = server.store.acl_tokens.index, _find_token(server.store, request)
    if stored is None:
        raise ACLNotFound("token does not exist: ACL not found")
    if has_expired(stored, server.leader):
        raise ACLNotFound("token has expired: ACL not found")
    if stored.accessor_id == ANONYMOUS and request.token_id_type != BY_ACCESSOR:
        _check_anonymous(server, stored)
    visible = _redact_secret(stored, authorizer) if request.token_id_type == BY_ACCESSOR else stored
    response = ACLTokenResponse(
        token=visible,
        redacted=visible.secret_id == HIDDEN,
        source_datacenter=request.datacenter or server.status.datacenter,
    )
    return server.read_response(index, _expand(server, stored, response) if request.expanded else response)


def _check_anonymous(server: ServerContext, anonymous: ACLToken) -> None:
    """Refuse the anonymous token if servers give it no rights. A client agent would otherwise use its policies."""
    if may_have_leaked(server.store, anonymous):
        acl = server.store.tables.acl
        if ACLWriters(acl.roles.rows, acl.policies.rows).writes_in(server.status.datacenter, anonymous):
            raise ACLNotFound(_ANONYMOUS_WRITER)


def _expand(server: ServerContext, token: ACLToken, response: ACLTokenResponse) -> ACLTokenResponse:
    """Return the response with the token's roles and policies added, including rendered templated policies."""
    acl = server.store.acl_policies
    roles = [role for role in [acl.role(link.id)[1] for link in token.roles or ()] if role is not None]
    holders: list[ACLToken | ACLRole] = [token, *roles]
    ids = dict.fromkeys([link.id for holder in holders for link in holder.policies or ()])
    linked_policies: list[ACLPolicy | None] = [acl.policy(id)[1] for id in ids]
    rendered = {
        policy.id: policy for policy in map(synthetic_policy, templated_policies(holders)) if policy is not None
    }
    linked_policies += [replace(policy, hash=policy_hash(policy)) for policy in rendered.values()]
    return replace(
        response,
        agent_acl_default_policy=server.acl.default_policy,
        agent_acl_down_policy=server.acl.down_policy,
        expanded_policies=tuple([policy for policy in linked_policies if policy is not None]) or None,
        expanded_roles=tuple(roles) or None,
        resolved_by_agent=server.own_name,
    )


@read(
    "ACL.TokenBatchRead",
    ACLTokenBatchGetRequest,
    lambda request: _TOKENS,
    redirect=redirect_to_tokens,
    reply=ACLTokenBatchResponse,
)
def tokens(store: Store, request: ACLTokenBatchGetRequest, authorizer: Authorizer) -> tuple[int, ACLTokenBatchResponse]:
    """Return tokens by their accessor IDs, including expired tokens, for replication to secondary datacenters."""
    stored = [store.acl_tokens.of(accessor)[1] for accessor in request.accessor_ids or ()]
    existing = [token for token in stored if token is not None]
    visible = [_redact_secret(token, authorizer) for token in existing] if authorizer.may("read", "acl") else []
    response = ACLTokenBatchResponse(
        tokens=tuple(visible),
        removed=len(visible) < len(existing),
        redacted=any(token.secret_id == HIDDEN for token in visible),
    )
    return store.acl_tokens.index, response


def _redirect_list(request: ACLTokenListRequest, server: ServerContext) -> ACLTokenListRequest:
    """In a datacenter without tokens, redirect a listing to the primary datacenter's global tokens."""
    redirected = redirect_to_tokens(request, server)
    return redirected if redirected is request else replace(redirected, include_local=False, include_global=True)


def token_list_keys(request: ACLTokenListRequest) -> tuple[Key, ...]:
    """The watch keys of a list of tokens."""
    return GLOBAL_TOKENS if request.lists_global_tokens() else table("acl-tokens"), LINKED_NAMES


@read(
    "ACL.TokenList",
    ACLTokenListRequest,
    token_list_keys,
    redirect=_redirect_list,
    reply=Rows("Tokens", ACLTokenListStub, True),
)
def list_tokens(
    store: Store, request: ACLTokenListRequest, authorizer: Authorizer
) -> long_reads.Rows[list[ACLTokenListStub]]:
    """All tokens, or those that the request selects, sorted by accessor ID."""
    authorizer.require("read", "acl")
    index, stored = store.acl_tokens.list(request)
    visible = stored if authorizer.may("write", "acl") else (replace(token, secret_id=HIDDEN) for token in stored)
    stubs = yield from long_reads.gather(stubs_of(ACLTokenListStub, visible))
    return index, (yield from long_reads.sort_rows(stubs, lambda stub: digits(stub.accessor_id)))


# ---- writing ----


def _by_accessor(store: Store, accessor: str) -> tuple[int, ACLToken | None]:
    return store.acl_tokens.of(accessor)


def _redirect_token_write(request: ACLTokenSetRequest, server: ServerContext) -> ACLTokenSetRequest:
    """Address the write of a global token to the primary datacenter; refuse a local one if those are disabled."""
    require_acls(request, server)
    if request.acl_token.local:
        if not server.acl.has_tokens and is_for_here(request, server):
            raise InvalidRequest("Local tokens are disabled")
        return request
    server.check_shared_write()
    return request if request.datacenter == server.primary else replace(request, datacenter=server.primary)


@write(
    "ACL.TokenSet",
    ACLTokenSetRequest,
    Command.ACL_TOKEN_SET,
    after=first_of(ACLToken),
    refusal=failure_prefix("token write"),
    redirect=_redirect_token_write,
    timer="acl.token.upsert",
    reply=ACLToken,
)
def set_token(
    store: Store, request: ACLTokenSetRequest, authorizer: Authorizer, leader: LeaderContext
) -> ACLTokenBatchSetRequest:
    """Create a token, or change one."""
    authorizer.require("write", "acl")
    require_unchanged(request.cas, _by_accessor, request.acl_token.accessor_id, store, leader)
    if request.create or not request.acl_token.accessor_id:
        return prepare_create(request.acl_token, store, leader)
    return prepare_update(request.acl_token, store, leader, keeps_deleted_links=request.undelete)


@server(
    "ACL.TokenClone",
    ACLTokenSetRequest,
    Rule.WRITE,
    redirect=redirect_to_tokens,
    timer="acl.token.clone",
    reply=ACLToken,
)
async def clone_token(server: ServerContext, request: ACLTokenSetRequest, authorizer: Authorizer) -> ACLToken:
    """Create a copy of the token whose accessor ID C{request.acl_token} has. C{cas} is for the original."""
    authorizer.require("write", "acl")
    original = server.store.acl_tokens.of(request.acl_token.accessor_id)[1]
    if original is None or not original.local:
        server.check_shared_write()
    if server.primary and (original is None or not original.local):  # a new global token may not be replicated yet
        return await call_in_primary(server, clone_token, request)
    require_unchanged(request.cas, _by_accessor, request.acl_token.accessor_id, server.store, server.leader)
    if original is None:
        raise ACLNotFound("token does not exist: ACL not found")
    if has_expired(original, server.leader):
        raise ACLNotFound("token is expired: ACL not found")
    if original.auth_method:
        raise InvalidRequest("Cannot clone a token created from an auth method")
    description = request.acl_token.description or original.description
    name = request.acl_token.name or original.name
    copy = replace(original, accessor_id="", secret_id="", description=description, name=name)
    command = prepare_create(copy, server.store, server.leader, original=original)
    written: ACLToken = (await propose(server, Command.ACL_TOKEN_SET, command, "token write", authorizer.author))[0]
    return written


def call_in_primary[W: WriteRequest, Result](
    server: ServerContext, method: Method[W, Result], request: W
) -> Deferred[Result]:
    """Call a method in the primary datacenter, with the request's token."""
    forwarded = replace(request, datacenter=server.primary)
    return call_method(server.ask, method, forwarded, Context(token=request.token))


@server(
    "ACL.TokenDelete",
    ACLTokenDeleteRequest,
    Rule.WRITE,
    redirect=redirect_to_tokens,
    timer="acl.token.delete",
    reply=str,
)
async def delete_token(server: ServerContext, request: ACLTokenDeleteRequest, authorizer: Authorizer) -> str:
    """Delete a token; the reply is its accessor ID, followed by L{MAY_RETURN} if a leader may create it again."""
    authorizer.require("write", "acl")
    accessor = request.token_id
    if not UUID_TEXT.fullmatch(accessor):
        raise InvalidRequest("Token ID is missing or an invalid UUID")
    if accessor == ANONYMOUS:
        raise InvalidRequest("Delete operation not permitted on the anonymous token")
    stored = server.store.acl_tokens.of(accessor)[1]
    if stored is not None and same_secret(stored.secret_id, request.token):
        raise InvalidRequest("Deletion of the request's authorization token is not permitted")
    if stored is None or not stored.local:
        server.check_shared_write()
    if server.primary and (stored is None or not stored.local):
        return await call_in_primary(server, delete_token, request)
    require_unchanged(request.cas, _by_accessor, accessor, server.store, server.leader)
    if stored is None:
        raise ACLNotFound("token does not exist: ACL not found")
    if server.secure is not None:
        _refuse_token_of_agent(server.store, stored)
    await propose_deletion(server, stored, authorizer.author)
    return accessor + MAY_RETURN if _may_return(server, stored) else accessor


async def propose_deletion(server: ServerContext, token: ACLToken, author: ChangeAuthor = LEADER) -> None:
    """Delete a token through Raft. A secured cluster notes that, so that no restore gives the token C{acl:write}."""
    if server.secure is not None:
        propose_note(server, token)
    command = ACLTokenBatchDeleteRequest(token_ids=(token.accessor_id,))
    await propose(server, Command.ACL_TOKEN_DELETE, command, "token delete", author)


def _refuse_token_of_agent(store: Store, token: ACLToken) -> None:
    """
    Refuse to delete the token of an agent.

    @raise InvalidRequest: it is the own token of a secured agent, which cannot get another one.
    """
    for agent in secure_state(store).agents.values():
        if agent.token_accessor == token.accessor_id:
            raise InvalidRequest(
                f"Delete operation not permitted on the own token of the agent {agent.name}: it writes its node with"
                " it. To shut that agent out and delete its tokens, run:"
                f" {removal_command(agent.name, is_secured=True)}"
            )


def _may_return(server: ServerContext, token: ACLToken) -> bool:
    """
    Return whether a server may have the token's secret in C{acl.tokens.initial_management}. The settings of other
    servers are not known here, so the token's description is used for them.
    """
    if server.primary or server.secure is not None:  # a secured cluster refuses that setting
        return False
    if server.acl.initial_token and same_secret(token.secret_id, server.acl.initial_token):
        return True
    return token.description == INITIAL_DESCRIPTION and len(server.consensus.configuration.servers) > 1
