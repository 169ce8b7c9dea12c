"""
ACL: how policies and roles are written. They belong to the primary datacenter, from which the others copy them.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.acl.name_validation import check_policy_name, is_role
from txconsul.acl.resource_types import Policy
from txconsul.acl.rules import read_rules
from txconsul.api.methods.acl.check_and_set import require_unchanged
from txconsul.api.methods.acl.objects import POLICY, ROLE
from txconsul.api.methods.acl.redirects import require_acls
from txconsul.api.methods.acl.validation import Find, failure_prefix, first_of, normalize_role, resolve_links
from txconsul.api.methods.unapplied_writes import is_being_deleted
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, write
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.language.uuids import UUID_TEXT
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES
from txconsul.records.acl.objects import ACLPolicy, ACLPolicyBatchSetRequest, ACLRole, ACLRoleBatchSetRequest
from txconsul.records.acl.requests import ACLPolicySetRequest, ACLRoleSetRequest
from txconsul.records.command import Command
from txconsul.records.secure.cluster import DNS_POLICY_ID, DNS_POLICY_NAME
from txconsul.state.acl.hashes import policy_hash, role_hash

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store


def _find_existing[R: (ACLPolicy, ACLRole)](
    kind: str,
    requested: R,
    find: Callable[[str], tuple[int, R | None]],
    find_named: Find,
    leader: LeaderContext,
    undelete: bool,
) -> R | None:
    """
    Return the stored policy or role that a request changes; None if the request creates a new one.

    @param undelete: whether a new one may have an ID.
    @raise InvalidRequest: it does not exist, or another one has this name.
    """
    if requested.id and not UUID_TEXT.fullmatch(requested.id):
        raise InvalidRequest(f"{kind} ID invalid UUID")
    existing = find(requested.id)[1] if requested.id else None
    if requested.id and ((existing is None and not undelete) or is_being_deleted(leader, requested.id)):
        raise InvalidRequest(f"cannot find {kind.lower()} {requested.id}")
    if (existing is None or existing.name != requested.name) and find_named(requested.name)[1] is not None:
        raise InvalidRequest(f"Invalid {kind}: A {kind} with Name {quote(requested.name)} already exists")
    return existing


def _refuse_ignored_restrictions(rules: str, parsed: Policy, default: bool) -> None:
    """@raise InvalidRequest: the policy would allow more than its text says."""
    from txconsul.acl.ignored_restrictions import ignored_restrictions  # loaded by servers at their start

    restriction = next(ignored_restrictions(rules, parsed, default=default), None)
    if restriction is not None:
        raise InvalidRequest(f"Invalid Policy: a restriction would be ignored: {restriction}")


@write(
    "ACL.PolicySet",
    ACLPolicySetRequest,
    Command.ACL_POLICY_SET,
    after=first_of(ACLPolicy),
    refusal=failure_prefix("policy upsert"),
    rule=Rule.PRIMARY,
    redirect=require_acls,
    timer="acl.policy.upsert",
    reply=ACLPolicy,
)
def set_policy(
    store: Store, request: ACLPolicySetRequest, authorizer: Authorizer, leader: LeaderContext
) -> ACLPolicyBatchSetRequest:
    """Write a policy: a new one, if it has no id."""
    authorizer.require("write", "acl")
    policy = request.policy
    require_unchanged(request.cas, POLICY.find, policy.id, store, leader)
    if not policy.name:
        raise InvalidRequest("Invalid Policy: no Name is set")
    check_policy_name(policy.name)
    acl = store.acl_policies
    existing = _find_existing("Policy", policy, acl.policy, acl.policy_by_name, leader, request.undelete)
    builtin = BUILTIN_POLICIES.get(policy.id)
    if builtin is not None and existing is not None:
        suffix = f"the builtin {builtin.name} policy is not permitted"
        if policy.datacenters is not None:
            raise InvalidRequest(f"Changing the Datacenters of {suffix}")
        if policy.rules != existing.rules:
            raise InvalidRequest(f"Changing the Rules for {suffix}")
    if existing is None or policy.rules != existing.rules:
        _refuse_ignored_restrictions(policy.rules, read_rules(policy.rules), authorizer.default)
    policy = replace(policy, id=existing.id if existing else policy.id or _new_policy_id(policy.name, store, leader))
    return ACLPolicyBatchSetRequest(policies=(replace(policy, hash=policy_hash(policy)),))


def _new_policy_id(name: str, store: Store, leader: LeaderContext) -> str:
    """Return a random ID, unless this replaces a secured cluster's lost policy for DNS, which its tokens still link."""
    find = store.acl_policies.policy
    if leader.is_secured and name.lower() == DNS_POLICY_NAME and find(DNS_POLICY_ID)[1] is None:
        return DNS_POLICY_ID
    return leader.fresh_id(lambda id: find(id)[1] is not None)


@write(
    "ACL.RoleSet",
    ACLRoleSetRequest,
    Command.ACL_ROLE_SET,
    after=first_of(ACLRole),
    refusal=failure_prefix("role upsert"),
    rule=Rule.PRIMARY,
    redirect=require_acls,
    timer="acl.role.upsert",
    reply=ACLRole,
)
def set_role(
    store: Store, request: ACLRoleSetRequest, authorizer: Authorizer, leader: LeaderContext
) -> ACLRoleBatchSetRequest:
    """Write a role: a new one, if it has no id."""
    authorizer.require("write", "acl")
    role = request.role
    require_unchanged(request.cas, ROLE.find, role.id, store, leader)
    if not role.name:
        raise InvalidRequest("Invalid Role: no Name is set")
    if not is_role(role.name):
        raise InvalidRequest("Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed")
    acl = store.acl_policies
    existing = _find_existing("Role", role, acl.role, acl.role_by_name, leader, request.undelete)
    policies = resolve_links(role.policies, "policy", store.acl_policies.policy_by_name)
    role = normalize_role(replace(role, policies=policies))
    id = existing.id if existing else role.id or leader.fresh_id(lambda id: acl.role(id)[1] is not None)
    role = replace(role, id=id)
    return ACLRoleBatchSetRequest(roles=(replace(role, hash=role_hash(role)),), allow_missing_links=request.undelete)
