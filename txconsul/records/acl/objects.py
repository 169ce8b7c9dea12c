"""
The objects of the ACL system: tokens, policies, roles, binding rules and auth methods.

Source: Consul's documentation of the ACL HTTP API; Consul's types ACLToken, ACLPolicy, ACLRole, ACLBindingRule,
ACLAuthMethod and the batch requests in the Raft log.
"""

from __future__ import annotations

from typing import Annotated, Any

from txconsul.records.base import LOWER_JSON, OMIT_JSON, OMIT_WIRE, TIME, DurationText, Record, Time, Uint
from txconsul.records.raft.log import NO_TIME


class ACLPolicy(Record, frozen=True):
    """
    A set of ACL rules.

    @ivar datacenters: where it is valid; empty for all.
    @ivar hash: of the fields that a user can change. Secondary datacenters detect changes by it.
    @ivar rules: their text, in HCL or JSON.
    """

    create_index: Uint = 0
    datacenters: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    description: str = ""
    hash: bytes | None = None
    id: str = ""
    modify_index: Uint = 0
    name: str = ""
    rules: str = ""


class ACLLink(Record, frozen=True):
    """A linked policy or role. The id identifies it; the name may be outdated."""

    id: str = ""
    name: str = ""


class ACLServiceIdentity(Record, frozen=True):
    """The permissions that a service needs, in these datacenters or in all."""

    datacenters: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    service_name: str = ""


class ACLNodeIdentity(Record, frozen=True):
    """The permissions that a node needs."""

    datacenter: str = ""
    node_name: str = ""


class ACLTemplatedPolicyVariables(Record, frozen=True):
    """The variables of a template."""

    name: Annotated[str, OMIT_JSON, LOWER_JSON] = ""


class ACLTemplatedPolicy(Record, frozen=True):
    """One of the built-in templates (L{txconsul.records.acl.builtin_policies}) with its variables."""

    datacenters: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    template_id: Annotated[str, OMIT_JSON] = ""
    template_name: Annotated[str, OMIT_JSON] = ""
    template_variables: Annotated[ACLTemplatedPolicyVariables | None, OMIT_JSON] = None


class ACLToken(Record, frozen=True):
    """
    An ACL token.

    @ivar accessor_id: identifies the token without revealing its secret.
    @ivar secret_id: the secret that clients send.
    @ivar auth_method: the auth method that created it.
    @ivar expiration_time: when it expires, or zero.
    @ivar expiration_ttl: the same as a duration, for a new token; not stored.
    @ivar hash: as in L{ACLPolicy}.
    @ivar local: whether it is valid only in this datacenter.
    @ivar name: for people; it need not be unique.
    """

    accessor_id: str = ""
    auth_method: Annotated[str, OMIT_JSON] = ""
    create_index: Uint = 0
    create_time: Time = NO_TIME
    description: str = ""
    expiration_ttl: Annotated[DurationText, OMIT_JSON] = 0
    expiration_time: Annotated[bytes | None, TIME, OMIT_JSON] = None
    hash: bytes | None = None
    local: bool = False
    modify_index: Uint = 0
    name: Annotated[str, OMIT_JSON, OMIT_WIRE] = ""
    node_identities: Annotated[tuple[ACLNodeIdentity, ...] | None, OMIT_JSON] = None
    policies: Annotated[tuple[ACLLink, ...] | None, OMIT_JSON] = None
    roles: Annotated[tuple[ACLLink, ...] | None, OMIT_JSON] = None
    secret_id: str = ""
    service_identities: Annotated[tuple[ACLServiceIdentity, ...] | None, OMIT_JSON] = None
    templated_policies: Annotated[tuple[ACLTemplatedPolicy, ...] | None, OMIT_JSON] = None


class ACLRole(Record, frozen=True):
    """A group of policies and identities. C{hash} is as in L{ACLPolicy}."""

    create_index: Uint = 0
    description: str = ""
    hash: bytes | None = None
    id: str = ""
    modify_index: Uint = 0
    name: str = ""
    node_identities: Annotated[tuple[ACLNodeIdentity, ...] | None, OMIT_JSON] = None
    policies: Annotated[tuple[ACLLink, ...] | None, OMIT_JSON] = None
    service_identities: Annotated[tuple[ACLServiceIdentity, ...] | None, OMIT_JSON] = None
    templated_policies: Annotated[tuple[ACLTemplatedPolicy, ...] | None, OMIT_JSON] = None


class ACLBindingRule(Record, frozen=True):
    """
    What the tokens of an auth method get.

    @ivar auth_method: the auth method.
    @ivar bind_name: the name of the bound object, a template with the attributes of the login.
    @ivar bind_type: the type of the bound object: C{service}, C{node}, C{role}, C{policy} or C{templated-policy}.
    @ivar bind_vars: for a templated policy, its variables.
    @ivar selector: a filter for the logins to which the rule applies.
    """

    auth_method: str = ""
    bind_name: str = ""
    bind_type: str = ""
    bind_vars: Annotated[ACLTemplatedPolicyVariables | None, OMIT_JSON] = None
    create_index: Uint = 0
    description: str = ""
    id: str = ""
    modify_index: Uint = 0
    selector: str = ""


class ACLAuthMethod(Record, frozen=True):
    """
    A method for logging in.

    @ivar config: the configuration for its type.
    @ivar max_token_ttl: how long its tokens are valid; 0 for no limit.
    @ivar token_locality: C{local}, or C{global} for tokens that are valid in all datacenters; empty is local.
    @ivar token_name_format: the template for the names of its tokens; empty for no names.
    @ivar type: such as C{jwt}.
    """

    config: dict[str, Any] | None = None
    create_index: Uint = 0
    description: Annotated[str, OMIT_JSON] = ""
    display_name: Annotated[str, OMIT_JSON] = ""
    max_token_ttl: Annotated[DurationText, OMIT_JSON] = 0
    modify_index: Uint = 0
    name: str = ""
    token_locality: Annotated[str, OMIT_JSON] = ""
    token_name_format: Annotated[str, OMIT_JSON, OMIT_WIRE] = ""
    type: str = ""


# ---- commands of the log ----


class ACLTokenBootstrapRequest(Record, frozen=True):
    """
    Create the initial management token.

    @ivar reset_index: to repeat the bootstrap: the index of the last one.
    """

    reset_index: Uint = 0
    token: ACLToken = ACLToken()


class ACLTokenBatchSetRequest(Record, frozen=True):
    """
    Write tokens.

    @ivar allow_missing_links: accept links to policies and roles that do not exist (yet).
    @ivar cas: skip tokens that were changed since C{modify_index}.
    @ivar from_replication: whether they are copied from the primary datacenter.
    @ivar prohibit_unprivileged: refuse a token without any privileges.
    """

    allow_missing_links: bool = False
    cas: bool = False
    from_replication: bool = False
    prohibit_unprivileged: bool = False
    tokens: tuple[ACLToken, ...] | None = None


class ACLTokenBatchDeleteRequest(Record, frozen=True):
    """
    Delete tokens.

    @ivar token_ids: accessor ids.
    """

    token_ids: tuple[str, ...] | None = None


class ACLPolicyBatchSetRequest(Record, frozen=True):
    """Write policies."""

    policies: tuple[ACLPolicy, ...] | None = None


class ACLPolicyBatchDeleteRequest(Record, frozen=True):
    """Delete policies."""

    policy_ids: tuple[str, ...] | None = None


class ACLRoleBatchSetRequest(Record, frozen=True):
    """Write roles; C{allow_missing_links} is as in L{ACLTokenBatchSetRequest}."""

    allow_missing_links: bool = False
    roles: tuple[ACLRole, ...] | None = None


class ACLRoleBatchDeleteRequest(Record, frozen=True):
    """Delete roles."""

    role_ids: tuple[str, ...] | None = None


class ACLBindingRuleBatchSetRequest(Record, frozen=True):
    """Write binding rules."""

    binding_rules: tuple[ACLBindingRule, ...] | None = None


class ACLBindingRuleBatchDeleteRequest(Record, frozen=True):
    """Delete binding rules."""

    binding_rule_ids: tuple[str, ...] | None = None


class ACLAuthMethodBatchSetRequest(Record, frozen=True):
    """Write auth methods."""

    auth_methods: tuple[ACLAuthMethod, ...] | None = None


class ACLAuthMethodBatchDeleteRequest(Record, frozen=True):
    """Delete auth methods."""

    auth_method_names: tuple[str, ...] | None = None


def expires(token: ACLToken) -> bool:
    """Whether the token has an expiration time."""
    return token.expiration_time not in (None, NO_TIME)
