"""
Requests and responses of the ACL methods.

Source: docs/internals/wire/rpc.md, section 6.
"""

from __future__ import annotations

from typing import Annotated, Any

from txconsul.records.acl.objects import (
    ACLAuthMethod,
    ACLBindingRule,
    ACLPolicy,
    ACLRole,
    ACLTemplatedPolicyVariables,
    ACLToken,
)
from txconsul.records.base import HIDE_JSON, HIDE_WIRE, NEWER, OMIT_JSON, OMIT_WIRE, UINT, Record, Time, Uint
from txconsul.records.query import QueryMeta, ReadRequest, WriteRequest
from txconsul.records.raft.log import NO_TIME

#: Replaces a secret in responses to users who may not read it.
HIDDEN = "<hidden>"
#: The two types of ids in L{ACLTokenGetRequest}.
BY_ACCESSOR, BY_SECRET = "accessor", "secret"


class ACLWriteRequest(WriteRequest, frozen=True):
    """
    The base of requests that write or delete an ACL object.

    @ivar cas: the C{ModifyIndex} that the object must have, or 0 if it must not exist; None for no condition. Servers
        of Consul and of 0.17.0 ignore it.
    """

    cas: Annotated[int | None, NEWER, UINT] = None


# ---- tokens ----


class ACLInitialTokenBootstrapRequest(ReadRequest, frozen=True):
    """
    Create the initial management token.

    @ivar bootstrap_secret: its secret; empty for a random one.
    """

    bootstrap_secret: str = ""


class ACLTokenGetRequest(ReadRequest, frozen=True):
    """
    Read a token.

    @ivar expanded: whether to include all linked objects.
    @ivar token_id_type: the type of C{token_id}: L{BY_ACCESSOR} or L{BY_SECRET}.
    """

    expanded: bool = False
    token_id: str = ""
    token_id_type: str = ""


class ACLCachedTokenRequest(ReadRequest, frozen=True):
    """
    Read the request's own token from a server's cache.

    @ivar refresh: the server requests it from the primary datacenter first.
    """

    refresh: bool = False
    token: str = ""


class ACLTokenResponse(QueryMeta, frozen=True):
    """
    A token, and if requested, all linked objects.

    @ivar redacted: whether its secret is hidden.
    """

    agent_acl_default_policy: str = ""
    agent_acl_down_policy: str = ""
    expanded_policies: tuple[ACLPolicy, ...] | None = None
    expanded_roles: tuple[ACLRole, ...] | None = None
    namespace_default_policy_ids: tuple[str, ...] | None = None
    namespace_default_role_ids: tuple[str, ...] | None = None
    redacted: bool = False
    resolved_by_agent: str = ""
    source_datacenter: str = ""
    token: ACLToken | None = None


class ACLTokenBatchGetRequest(ReadRequest, frozen=True):
    """Read several tokens."""

    accessor_ids: tuple[str, ...] | None = None


class ACLTokenBatchResponse(QueryMeta, frozen=True):
    """
    Several tokens.

    @ivar removed: whether some were left out, because the user may not read them.
    """

    redacted: bool = False
    removed: bool = False
    tokens: tuple[ACLToken, ...] | None = None


class ACLTokenListRequest(ReadRequest, frozen=True):
    """
    List the tokens with this policy, role, auth method or service; policies and roles by id. Empty fields match all.
    """

    auth_method: str = ""
    include_global: bool = False
    include_local: bool = False
    policy: str = ""
    role: str = ""
    service_name: str = ""

    def lists_global_tokens(self) -> bool:
        """Whether it asks for all global tokens and no others, as a secondary datacenter does."""
        has_filter = self.policy or self.role or self.auth_method or self.service_name
        return self.include_global and not self.include_local and not has_filter


class ACLTokenListStub(ACLToken, frozen=True):
    """A token in a list. As in all stubs, the fields that JSON hides are empty."""

    expiration_ttl: Annotated[int, HIDE_JSON, OMIT_WIRE] = 0


class ACLTokenSetRequest(ACLWriteRequest, frozen=True):
    """
    Write or clone a token.

    @ivar create: whether it is a new one, even if its accessor id is given.
    @ivar undelete: it may have links to deleted policies and roles, which count again if those return.
    """

    acl_token: ACLToken = ACLToken()
    create: bool = False
    undelete: Annotated[bool, OMIT_WIRE] = False


class ACLTokenDeleteRequest(ACLWriteRequest, frozen=True):
    """
    Delete a token.

    @ivar token_id: the accessor id.
    """

    token_id: str = ""


# ---- policies and roles ----


class ACLPolicyGetRequest(ReadRequest, frozen=True):
    """Read a policy by its id, or by its name if the id is empty."""

    policy_id: str = ""
    policy_name: str = ""


class ACLPolicyBatchGetRequest(ReadRequest, frozen=True):
    """
    Read several policies.

    @ivar token: the secret of the requesting user.
    """

    policy_ids: tuple[str, ...] | None = None
    token: str = ""


class ACLPolicyListRequest(ReadRequest, frozen=True):
    """List the policies."""


class ACLPolicyListStub(ACLPolicy, frozen=True):
    """A policy in a list, without its rules."""

    datacenters: tuple[str, ...] | None = None
    rules: Annotated[str, HIDE_JSON, OMIT_WIRE] = ""


class ACLPolicySetRequest(ACLWriteRequest, frozen=True):
    """Write a policy. @ivar undelete: create it with its former ID, so that the links to it count again."""

    policy: ACLPolicy = ACLPolicy()
    undelete: Annotated[bool, OMIT_WIRE] = False


class ACLPolicyDeleteRequest(ACLWriteRequest, frozen=True):
    """Delete a policy."""

    policy_id: str = ""


class ACLRoleGetRequest(ReadRequest, frozen=True):
    """Read a role by its id, or by its name if the id is empty."""

    role_id: str = ""
    role_name: str = ""


class ACLRoleBatchGetRequest(ReadRequest, frozen=True):
    """
    Read several roles.

    @ivar token: the secret of the requesting user.
    """

    role_ids: tuple[str, ...] | None = None
    token: str = ""


class ACLRoleListRequest(ReadRequest, frozen=True):
    """List the roles; if C{policy} is given (an id), only those that link to it."""

    policy: str = ""


class ACLRoleSetRequest(ACLWriteRequest, frozen=True):
    """Write a role. @ivar undelete: as in both L{ACLPolicySetRequest} and L{ACLTokenSetRequest}."""

    role: ACLRole = ACLRole()
    undelete: Annotated[bool, OMIT_WIRE] = False


class ACLRoleDeleteRequest(ACLWriteRequest, frozen=True):
    """Delete a role."""

    role_id: str = ""


# ---- login ----


class ACLBindingRuleGetRequest(ReadRequest, frozen=True):
    """Read a binding rule."""

    binding_rule_id: str = ""


class ACLBindingRuleListRequest(ReadRequest, frozen=True):
    """List the binding rules of one auth method, or all."""

    auth_method: str = ""


class ACLBindingRuleSetRequest(ACLWriteRequest, frozen=True):
    """Write a binding rule. @ivar undelete: create it with its former ID."""

    binding_rule: ACLBindingRule = ACLBindingRule()
    undelete: Annotated[bool, OMIT_WIRE] = False


class ACLBindingRuleDeleteRequest(ACLWriteRequest, frozen=True):
    """Delete a binding rule."""

    binding_rule_id: str = ""


class ACLAuthMethodGetRequest(ReadRequest, frozen=True):
    """Read an auth method."""

    auth_method_name: str = ""


class ACLAuthMethodListRequest(ReadRequest, frozen=True):
    """List the auth methods."""


class ACLAuthMethodListStub(ACLAuthMethod, frozen=True):
    """An auth method in a list, without its configuration."""

    config: Annotated[dict[str, Any] | None, HIDE_JSON, HIDE_WIRE] = None


class ACLAuthMethodSetRequest(ACLWriteRequest, frozen=True):
    """Write an auth method."""

    auth_method: ACLAuthMethod = ACLAuthMethod()


class ACLAuthMethodDeleteRequest(ACLWriteRequest, frozen=True):
    """Delete an auth method."""

    auth_method_name: str = ""


class ACLLoginParams(Record, frozen=True):
    """
    The credentials for a login.

    @ivar bearer_token: the credential for the auth method.
    @ivar meta: metadata for the description of the new token.
    """

    auth_method: str = ""
    bearer_token: str = ""
    meta: Annotated[dict[str, str] | None, OMIT_JSON] = None


class ACLLoginRequest(WriteRequest, frozen=True):
    """Log in."""

    auth: ACLLoginParams | None = None


class ACLLogoutRequest(WriteRequest, frozen=True):
    """
    Log out: delete a token that was created by a login.

    @ivar token: its secret.
    """


# ---- authorization and replication ----


class ACLAuthorizationRequest(Record, frozen=True):
    """
    Check whether an action is allowed.

    @ivar access: the action; C{segment}: the name of the resource.
    """

    access: str = ""
    resource: str = ""
    segment: Annotated[str, OMIT_JSON] = ""


class ACLAuthorizationResponse(Record, frozen=True):
    """The request, and whether the action is allowed."""

    access: str = ""
    allow: bool = False
    resource: str = ""
    segment: Annotated[str, OMIT_JSON] = ""


class RemoteACLAuthorizationRequest(ReadRequest, frozen=True):
    """Check whether several actions are allowed."""

    requests: tuple[ACLAuthorizationRequest, ...] | None = None


class ACLTemplatedPolicyRequest(Record, frozen=True):
    """Request a template from an agent, or the policy for these variables."""

    datacenter: str = ""
    name: str = ""
    variables: ACLTemplatedPolicyVariables | None = None


class ACLReplicationStatus(Record, frozen=True):
    """
    The status of ACL replication in a secondary datacenter.

    @ivar paused: the primary is another cluster than before. Consul has no such field.
    @ivar replicated_index: the replicated index of policies.
    @ivar replication_type: C{policies}, or C{tokens} if tokens are replicated too.
    """

    enabled: bool = False
    last_error: Time = NO_TIME
    last_error_message: str = ""
    last_success: Time = NO_TIME
    paused: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False
    replicated_index: Uint = 0
    replicated_role_index: Uint = 0
    replicated_token_index: Uint = 0
    replication_type: str = ""
    running: bool = False
    source_datacenter: str = ""


class LargeRequest(Record, frozen=True):
    """@ivar resources: the types of resources that a large request may change; empty if that is not known."""

    datacenter: str = ""
    resources: tuple[str, ...] = ()


class ChangePosition(Record, frozen=True):
    """A position in one server's history of changes; see L{txconsul.state.db.recent_changes}."""

    count: Uint = 0
    history: str = ""


class ACLChangesRequest(ReadRequest, frozen=True):
    """
    List what has changed after a position.

    @ivar ids: these are listed even if they have not changed.
    @ivar kind: C{policies}, C{roles} or C{tokens}.
    """

    after: ChangePosition | None = None
    ids: tuple[str, ...] = ()
    kind: str = ""


class ACLChanges(QueryMeta, frozen=True):
    """
    The objects of one kind with certain IDs. An ID without an object was deleted.

    @ivar is_complete: these are all that have changed. Otherwise the caller needs the whole list.
    @ivar position: for the next request.
    """

    ids: tuple[str, ...] = ()
    is_complete: bool = False
    policies: tuple[ACLPolicy, ...] = ()
    position: ChangePosition | None = None
    roles: tuple[ACLRole, ...] = ()
    tokens: tuple[ACLToken, ...] = ()
