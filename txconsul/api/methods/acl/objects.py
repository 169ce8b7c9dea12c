"""
ACL: policies, roles, binding rules and auth methods as they are read, listed and deleted: a row for each kind.

Writing them differs: see L{txconsul.api.methods.acl.object_writes} and L{txconsul.api.methods.acl.login}. Tokens have
rules of their own, in L{txconsul.api.methods.acl.tokens}.

Source: Consul's documentation of the ACL HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import astuple, replace

from txconsul.api.methods.acl.check_and_set import FindObject, require_unchanged
from txconsul.api.methods.acl.redirects import require_acls, require_tokens
from txconsul.api.methods.acl.validation import failure_prefix
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Method, Redirect, RowReply, Rows, Rule, read, write
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import InvalidRequest
from txconsul.records.acl import objects as acl
from txconsul.records.acl import requests as acl_requests
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES
from txconsul.records.acl.oidc import hide_client_secrets
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.field_declarations import fields_of
from txconsul.records.query import ReadRequest
from txconsul.records.secure.cluster import DNS_POLICY_ID, REPLICATION_POLICY_ID
from txconsul.state.db.watches import LINKED_NAMES, Key, table

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store


class ACLObject(NamedTuple):
    """
    One kind of ACL object: policy, role, binding rule or auth method.

    @ivar name: in replies, as in C{Policy}.
    @ivar words: in errors.
    @ivar key: the field of requests that names an object: its id, or its name.
    @ivar keys_field: the field of requests and commands that names several objects.
    @ivar set_field: the field of a write's request that has the object.
    @ivar tables: those that responses depend on.
    @ivar requests: to read one, to list them, and to delete one.
    @ivar find: finds one by its key.
    @ivar rows: C{(store, request) -> (index, objects)}.
    @ivar command: the one that deletes, with its record.
    @ivar redirect: see L{txconsul.door.method_registry.Redirect}.
    @ivar by_name: the same as C{find} for requests by name, which have it in C{name_field}.
    @ivar stub: what lists show of an object, where that is not all.
    @ivar list_keys: the watch keys of a list, where they are narrower than those of the tables.
    @ivar is_global: the primary datacenter has them for all.
    @ivar check_delete: raises if one must not be deleted.
    @ivar without_secrets: what a token without C{acl:write} reads of one.
    """

    name: str
    words: str
    record: type[Record]
    key: str
    keys_field: str
    set_field: str
    tables: tuple[str, ...]
    requests: tuple[type[ReadRequest], type[ReadRequest], type[acl_requests.ACLWriteRequest]]
    find: FindObject
    rows: Callable[[Store, Any], tuple[int, Iterable[Record]]]
    command: tuple[Command, type[Record]]
    redirect: Redirect[Any] = require_tokens
    by_name: Callable[[Store, str], tuple[int, Record | None]] | None = None
    name_field: str = ""
    stub: type[Record] | None = None
    list_keys: tuple[Key, ...] = ()
    is_global: bool = False
    check_delete: Callable[[Any, LeaderContext], object] = lambda record, leader: None
    without_secrets: Callable[[Any], Record] | None = None

    @property
    def plural(self) -> str:
        """The plural of the kind's name, as in C{Policies}."""
        return f"{self.name[:-1]}ies" if self.name.endswith("y") else f"{self.name}s"


#: What a secured cluster needs its own policies for, by their IDs.
_PURPOSES = {
    DNS_POLICY_ID: "its agents find nodes and services for DNS with it",
    REPLICATION_POLICY_ID: "other datacenters copy tokens, policies and config entries with it",
}


def _refuse_builtin_policy(policy: acl.ACLPolicy, leader: LeaderContext) -> None:
    if policy.id in BUILTIN_POLICIES:
        name = BUILTIN_POLICIES[policy.id].name
        raise InvalidRequest(f"Delete operation not permitted on the builtin {name} policy")
    if leader.is_secured and policy.id in _PURPOSES:
        raise InvalidRequest(
            f"Delete operation not permitted on the secured cluster's own {policy.name} policy:"
            f" {_PURPOSES[policy.id]}. Its rules can be changed"
        )


POLICY = ACLObject(
    "Policy",
    "policy",
    acl.ACLPolicy,
    key="policy_id",
    keys_field="policy_ids",
    set_field="policy",
    tables=("acl-policies",),
    requests=(acl_requests.ACLPolicyGetRequest, acl_requests.ACLPolicyListRequest, acl_requests.ACLPolicyDeleteRequest),
    find=lambda store, id: store.acl_policies.policy(id),
    rows=lambda store, request: store.acl_policies.policies(),
    command=(Command.ACL_POLICY_DELETE, acl.ACLPolicyBatchDeleteRequest),
    redirect=require_acls,
    by_name=lambda store, name: store.acl_policies.policy_by_name(name),
    name_field="policy_name",
    stub=acl_requests.ACLPolicyListStub,
    is_global=True,
    check_delete=_refuse_builtin_policy,
)
ROLE = ACLObject(
    "Role",
    "role",
    acl.ACLRole,
    key="role_id",
    keys_field="role_ids",
    set_field="role",
    tables=("acl-roles", "acl-policies"),
    requests=(acl_requests.ACLRoleGetRequest, acl_requests.ACLRoleListRequest, acl_requests.ACLRoleDeleteRequest),
    find=lambda store, id: store.acl_policies.role(id),
    rows=lambda store, request: store.acl_policies.roles(request.policy),
    command=(Command.ACL_ROLE_DELETE, acl.ACLRoleBatchDeleteRequest),
    redirect=require_acls,
    by_name=lambda store, name: store.acl_policies.role_by_name(name),
    name_field="role_name",
    list_keys=(table("acl-roles"), LINKED_NAMES),
    is_global=True,
)
BINDING_RULE = ACLObject(
    "BindingRule",
    "binding rule",
    acl.ACLBindingRule,
    key="binding_rule_id",
    keys_field="binding_rule_ids",
    set_field="binding_rule",
    tables=("acl-binding-rules",),
    requests=(
        acl_requests.ACLBindingRuleGetRequest,
        acl_requests.ACLBindingRuleListRequest,
        acl_requests.ACLBindingRuleDeleteRequest,
    ),
    find=lambda store, id: store.acl_logins.rule(id),
    rows=lambda store, request: store.acl_logins.rules(request.auth_method),
    command=(Command.ACL_BINDING_RULE_DELETE, acl.ACLBindingRuleBatchDeleteRequest),
)
AUTH_METHOD = ACLObject(
    "AuthMethod",
    "auth method",
    acl.ACLAuthMethod,
    key="auth_method_name",
    keys_field="auth_method_names",
    set_field="auth_method",
    tables=("acl-auth-methods",),
    requests=(
        acl_requests.ACLAuthMethodGetRequest,
        acl_requests.ACLAuthMethodListRequest,
        acl_requests.ACLAuthMethodDeleteRequest,
    ),
    find=lambda store, name: store.acl_logins.method(name),
    rows=lambda store, request: store.acl_logins.methods(),
    command=(Command.ACL_AUTH_METHOD_DELETE, acl.ACLAuthMethodBatchDeleteRequest),
    stub=acl_requests.ACLAuthMethodListStub,
    without_secrets=hide_client_secrets,
)


def stubs_of[R: Record](stub: type[R], records: Iterable[Record]) -> Iterator[R]:
    """Convert ACL objects to the subclass that lists return. The fields that it hides are emptied."""
    emptied = _hidden_fields(stub)
    return (replace(stub(*astuple(record)), **emptied) for record in records)


@cache
def _hidden_fields(stub: type[Record]) -> dict[str, object]:
    return {field.attribute: field.default for field in fields_of(stub) if field.hide_json}


class ObjectMethods(NamedTuple):
    """The methods that read, list and delete the ACL objects of one kind."""

    read_one: Method[Any, ReadResponse[Any]]
    read_all: Method[Any, ReadResponse[Any]]
    delete: Method[Any, object]


def _declare(kind: ACLObject, read_name: str, list_name: str, delete_name: str) -> ObjectMethods:
    """Declare the methods of one kind of ACL object, with these names."""
    get_request, list_request, delete_request = kind.requests
    keys = _watch_keys(kind)

    @read(
        read_name,
        get_request,
        lambda request: keys,
        absent=lambda value: value is None,
        redirect=kind.redirect,
        reply=RowReply(kind.name, kind.record),
    )
    def read_one(store: Store, request: ReadRequest, authorizer: Authorizer) -> tuple[int, Record | None]:
        """Read one ACL object by its ID or name."""
        authorizer.require("read", "acl")
        key = getattr(request, kind.key)
        if kind.by_name is None or key:
            index, record = kind.find(store, key)
            if record is None or kind.without_secrets is None or authorizer.may("write", "acl"):
                return index, record
            return index, kind.without_secrets(record)
        return kind.by_name(store, getattr(request, kind.name_field))

    # Consul writes an empty list of binding rules as a list, and all others as nil.
    reply = Rows(kind.plural, kind.stub or kind.record, kind is not BINDING_RULE)

    @read(list_name, list_request, lambda request: kind.list_keys or keys, redirect=kind.redirect, reply=reply)
    def read_all(store: Store, request: ReadRequest, authorizer: Authorizer) -> long_reads.Rows[list[Record]]:
        """List the ACL objects of this kind that the request selects."""
        authorizer.require("read", "acl")
        index, records = kind.rows(store, request)
        rows = records if kind.stub is None else stubs_of(kind.stub, records)
        return index, (yield from long_reads.gather(rows))

    @write(
        delete_name,
        delete_request,
        kind.command[0],
        after=lambda request, result, leader: "" if kind.is_global else True,
        refusal=failure_prefix(f"{kind.words} delete"),
        rule=Rule.PRIMARY if kind.is_global else Rule.WRITE,
        redirect=kind.redirect,
        timer=f"acl.{kind.name.lower()}.delete",
        reply=str if kind.is_global else bool,
    )
    def delete(
        store: Store, request: acl_requests.ACLWriteRequest, authorizer: Authorizer, leader: LeaderContext
    ) -> Record:
        """Delete an ACL object. An auth method's binding rules and tokens are deleted with it."""
        authorizer.require("write", "acl")
        key = getattr(request, kind.key)
        require_unchanged(request.cas, kind.find, key, store, leader)
        record = kind.find(store, key)[1]
        if record is None:
            raise ACLNotFound(f"{kind.words} does not exist: ACL not found")
        kind.check_delete(record, leader)
        return kind.command[1](**{kind.keys_field: (record.id if kind.is_global else key,)})

    return ObjectMethods(read_one, read_all, delete)


def _declare_batch_read(kind: ACLObject, name: str, batch: type[ReadRequest]) -> Method[Any, ReadResponse[Any]]:
    """Declare the method that reads several ACL objects of one kind."""
    keys = _watch_keys(kind)

    @read(name, batch, lambda request: keys, redirect=kind.redirect, reply=Rows(kind.plural, kind.record, True))
    def read_several(store: Store, request: ReadRequest, authorizer: Authorizer) -> tuple[int, list[Record]]:
        """Read several ACL objects by their IDs; those that do not exist are left out."""
        records = [kind.find(store, id)[1] for id in getattr(request, kind.keys_field) or ()]
        readable = [record for record in records if record is not None and authorizer.may("read", "acl")]
        return store.tables.index(*kind.tables) or 1, readable

    return read_several


def _watch_keys(kind: ACLObject) -> tuple[Key, ...]:
    return tuple([table(name) for name in kind.tables])


POLICY_METHODS = _declare(POLICY, "ACL.PolicyRead", "ACL.PolicyList", "ACL.PolicyDelete")
ROLE_METHODS = _declare(ROLE, "ACL.RoleRead", "ACL.RoleList", "ACL.RoleDelete")
BINDING_RULE_METHODS = _declare(BINDING_RULE, "ACL.BindingRuleRead", "ACL.BindingRuleList", "ACL.BindingRuleDelete")
AUTH_METHOD_METHODS = _declare(AUTH_METHOD, "ACL.AuthMethodRead", "ACL.AuthMethodList", "ACL.AuthMethodDelete")
read_policies = _declare_batch_read(POLICY, "ACL.PolicyBatchRead", acl_requests.ACLPolicyBatchGetRequest)
read_roles = _declare_batch_read(ROLE, "ACL.RoleBatchRead", acl_requests.ACLRoleBatchGetRequest)
