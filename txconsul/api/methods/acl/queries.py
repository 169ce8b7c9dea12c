"""
ACL: what a token permits and why; templated policies; the state of replication.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.acl.token_policies import policies_of, synthetic_policy
from txconsul.api.methods.acl.redirects import redirect_resolution, require_acls
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rows, Rule, server
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound, primary_tokens_in_use
from txconsul.errors import BadRequest, PermissionDenied
from txconsul.language.go.quote import quote
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET, TEMPLATES, Template
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLTemplatedPolicy, ACLToken
from txconsul.records.acl.requests import (
    ACLAuthorizationResponse,
    ACLCachedTokenRequest,
    ACLPolicyBatchGetRequest,
    ACLReplicationStatus,
    ACLRoleBatchGetRequest,
    ACLTemplatedPolicyRequest,
    ACLTokenResponse,
    RemoteACLAuthorizationRequest,
)
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.state.acl.hashes import policy_hash
from txconsul.state.acl.links import variable_problem
from txconsul.state.db.uuid_keys import digits

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store


def _request_token(store: Store, secret: str) -> ACLToken:
    """The token of the request, or the anonymous one."""
    token = store.acl_tokens.with_secret(secret or ANONYMOUS_SECRET)[1]
    if token is None:
        raise ACLNotFound()
    return token


@server(
    "ACL.PolicyResolve",
    ACLPolicyBatchGetRequest,
    Rule.READ,
    redirect=redirect_resolution,
    reply=Rows("Policies", ACLPolicy, True),
    reads_state=True,
)
def resolve_policies(
    server: ServerContext, request: ACLPolicyBatchGetRequest, authorizer: Authorizer
) -> ReadResponse[list[ACLPolicy]]:
    """
    Return the requested policies of the caller's token, so that another agent can check requests. That agent omits
    policies of other datacenters, since it may be in another datacenter than this server.
    """
    acl = server.store.tables.acl
    token = _request_token(server.store, request.token)
    policies: dict[str, ACLPolicy | None] = {digits(link.id): None for link in token.policies or ()}
    effective = policies_of(
        token, lambda id: acl.roles.rows.get(digits(id)), lambda id: acl.policies.rows.get(digits(id)), datacenter=""
    )
    policies |= {digits(policy.id): policy for policy in effective}
    return server.read_response(1, _select_by_id(policies, tuple(map(digits, request.policy_ids or ()))))


@server(
    "ACL.RoleResolve",
    ACLRoleBatchGetRequest,
    Rule.READ,
    redirect=redirect_resolution,
    reply=Rows("Roles", ACLRole, True),
    reads_state=True,
)
def resolve_roles(
    server: ServerContext, request: ACLRoleBatchGetRequest, authorizer: Authorizer
) -> ReadResponse[list[ACLRole]]:
    """The requested roles of the caller's token, so that another agent can check requests itself."""
    roles = _request_token(server.store, request.token).roles or ()
    roles_by_id = {link.id: server.store.acl_policies.role(link.id)[1] for link in roles}
    return server.read_response(1, _select_by_id(roles_by_id, request.role_ids))


@server("ACL.CachedToken", ACLCachedTokenRequest, Rule.SERVER, checks_token=False, reply=ACLTokenResponse)
async def cached_token(
    server: ServerContext, request: ACLCachedTokenRequest, authorizer: Authorizer
) -> ReadResponse[ACLTokenResponse]:
    """
    Return the caller's token with its roles and policies, as this server has cached it from the primary datacenter. The
    copy's age is in C{last_contact}. Consul has no such method.
    """
    cache = primary_tokens_in_use(server)
    if cache is not None and request.refresh:
        await cache.refresh(request.token)
    found = None if cache is None or request.refresh else cache.cached(request.token)
    response, age = found or (ACLTokenResponse(), 0.0)
    return ReadResponse(1, response, age, server.status.leader_known)


def _select_by_id[R: ACLPolicy | ACLRole](by_id: dict[str, R | None], ids: tuple[str, ...] | None) -> list[R]:
    """@raise PermissionDenied: the token does not have one of them."""
    if any(id not in by_id for id in ids or ()):
        raise PermissionDenied()
    return [policy for policy in [by_id[id] for id in ids or ()] if policy is not None]


@server("ACL.Authorize", RemoteACLAuthorizationRequest, Rule.READ, redirect=require_acls, reads_state=True)
def authorize(
    server: ServerContext, request: RemoteACLAuthorizationRequest, authorizer: Authorizer
) -> list[ACLAuthorizationResponse]:
    """For each permission in the request, whether the caller's token has it."""
    return _decisions(request, authorizer.may)


@server("ACL.AuthorizeHere", RemoteACLAuthorizationRequest, Rule.AGENT, redirect=require_acls)
def authorize_here(
    server: DoorContext, request: RemoteACLAuthorizationRequest, authorizer: Authorizer
) -> list[ACLAuthorizationResponse]:
    """Like L{authorize}, with the token as this agent has resolved it."""
    return _decisions(request, authorizer.may)


@server("ACL.AuthorizeAny", RemoteACLAuthorizationRequest, Rule.READ, redirect=require_acls, reads_state=True)
def authorize_any(
    server: ServerContext, request: RemoteACLAuthorizationRequest, authorizer: Authorizer
) -> list[ACLAuthorizationResponse]:
    """Like L{authorize}, for at least one name that starts with each segment. Consul has no such method."""
    return _decisions(request, authorizer.may if authorizer.decision is None else authorizer.decision.may_any_name)


def _decisions(
    request: RemoteACLAuthorizationRequest, may: Callable[[str, str, str], bool]
) -> list[ACLAuthorizationResponse]:
    return [
        ACLAuthorizationResponse(
            access=item.access,
            allow=may(item.access, item.resource, item.segment),
            resource=item.resource,
            segment=item.segment,
        )
        for item in request.requests or ()
    ]


@server(
    "ACL.ReplicationStatus",
    DCSpecificRequest,
    Rule.WRITE,
    checks_token=False,
    changes=False,
    reply=ACLReplicationStatus,
)
def replication_status(
    server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer
) -> ACLReplicationStatus:
    """The status of ACL replication from the primary datacenter. It needs no permission."""
    return server.acl.replication()


# ---- templates ----


@server("ACL.TemplatedPolicies", ACLTemplatedPolicyRequest, Rule.AGENT, redirect=require_acls)
def templates(server: DoorContext, request: ACLTemplatedPolicyRequest, authorizer: Authorizer) -> dict[str, Template]:
    """All templated policies, or the one with a name."""
    authorizer.require("read", "acl")
    if not request.name:
        return TEMPLATES
    if request.name not in TEMPLATES:
        raise BadRequest(f"Invalid templated policy Name: {request.name}")
    return {request.name: TEMPLATES[request.name]}


@server("ACL.TemplatedPolicyPreview", ACLTemplatedPolicyRequest, Rule.AGENT, redirect=require_acls)
def preview(server: DoorContext, request: ACLTemplatedPolicyRequest, authorizer: Authorizer) -> ACLPolicy:
    """Render a templated policy with its variables as an ordinary policy."""
    authorizer.require("read", "acl")
    template = TEMPLATES.get(request.name)
    if template is None:
        raise BadRequest(f"templated policy {quote(request.name)} does not exist")
    templated = ACLTemplatedPolicy(
        template_id=template.id, template_name=request.name, template_variables=request.variables
    )
    problem = variable_problem(templated)
    policy = synthetic_policy(templated)
    if problem or policy is None:
        raise BadRequest(f"validation error for templated policy: {quote(request.name)}: {problem}")
    return replace(policy, hash=policy_hash(policy))
