"""ACL commands for tests: short forms, and random ones for the same objects."""

from typing import Any

from hypothesis import strategies as st

from tests.state.driving import Driven
from txconsul.language.go.time import pack_time
from txconsul.records.acl.builtin_policies import ANONYMOUS, MANAGEMENT
from txconsul.records.acl.objects import (
    ACLAuthMethod,
    ACLAuthMethodBatchDeleteRequest,
    ACLAuthMethodBatchSetRequest,
    ACLBindingRule,
    ACLBindingRuleBatchDeleteRequest,
    ACLBindingRuleBatchSetRequest,
    ACLLink,
    ACLNodeIdentity,
    ACLPolicy,
    ACLPolicyBatchDeleteRequest,
    ACLPolicyBatchSetRequest,
    ACLRole,
    ACLRoleBatchDeleteRequest,
    ACLRoleBatchSetRequest,
    ACLServiceIdentity,
    ACLTemplatedPolicy,
    ACLTemplatedPolicyVariables,
    ACLToken,
    ACLTokenBatchDeleteRequest,
    ACLTokenBatchSetRequest,
    ACLTokenBootstrapRequest,
)
from txconsul.records.base import Record
from txconsul.records.command import Command


def uuid(last: int) -> str:
    """Return a UUID for tests."""
    return f"aaaaaaaa-bbbb-cccc-dddd-{last:012}"


class AccessControlled(Driven):
    """A state with short forms for ACL commands."""

    def policy(self, number: int, name: str = "", **fields: Any) -> Any:
        """Write a policy."""
        policy = ACLPolicy(id=uuid(number), name=name or f"p{number}", **fields)
        return self.apply(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(policy,)))

    def role(self, number: int, name: str = "", *, allow_missing_links: bool = False, **fields: Any) -> Any:
        """Write a role."""
        role = ACLRole(id=uuid(number), name=name or f"r{number}", **fields)
        request = ACLRoleBatchSetRequest(roles=(role,), allow_missing_links=allow_missing_links)
        return self.apply(Command.ACL_ROLE_SET, request)

    def tokens(self, *tokens: ACLToken, **options: bool) -> Any:
        """Write tokens."""
        return self.apply(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=tokens, **options))

    def token(self, number: int, secret: str = "", *, options: dict[str, bool] | None = None, **fields: Any) -> Any:
        """Write a token."""
        token = ACLToken(accessor_id=uuid(number), secret_id=secret or f"s{number}", **fields)
        return self.tokens(token, **(options or {}))

    def method(self, name: str, **fields: Any) -> Any:
        """Write an auth method."""
        method = ACLAuthMethod(name=name, type="jwt", **fields)
        return self.apply(Command.ACL_AUTH_METHOD_SET, ACLAuthMethodBatchSetRequest(auth_methods=(method,)))

    def rule(self, number: int, method: str, **fields: Any) -> Any:
        """Write a binding rule."""
        rule = ACLBindingRule(id=uuid(number), auth_method=method, **fields)
        return self.apply(Command.ACL_BINDING_RULE_SET, ACLBindingRuleBatchSetRequest(binding_rules=(rule,)))


# ---- random commands ----

_IDS = st.sampled_from([uuid(1), uuid(2), uuid(3), uuid(3).upper(), MANAGEMENT, ANONYMOUS, "none", ""])
_NAMES = st.sampled_from(["a", "A", "b", "c", ""])
_LINKS = st.none() | st.lists(st.builds(ACLLink, id=_IDS, name=_NAMES), max_size=3).map(tuple)
_SERVICES = st.none() | st.lists(st.builds(ACLServiceIdentity, service_name=_NAMES), max_size=2).map(tuple)
_NODES = st.none() | st.tuples(st.builds(ACLNodeIdentity, node_name=_NAMES, datacenter=_NAMES))
_TEMPLATED = st.none() | st.tuples(
    st.builds(
        ACLTemplatedPolicy,
        template_name=st.sampled_from(["builtin/service", "builtin/node", "builtin/dns", "builtin/api-gateway", "?"]),
        template_variables=st.none() | st.builds(ACLTemplatedPolicyVariables, name=_NAMES),
    )
)
_INDEXES = st.integers(0, 12)
_GRANTS = {
    "policies": _LINKS,
    "service_identities": _SERVICES,
    "node_identities": _NODES,
    "templated_policies": _TEMPLATED,
}
_TOKENS = st.builds(
    ACLToken,
    accessor_id=_IDS,
    secret_id=_NAMES,
    auth_method=_NAMES,
    local=st.booleans(),
    modify_index=_INDEXES,
    expiration_time=st.none() | st.integers(-1, 5).map(lambda seconds: pack_time(seconds * 10**9)),
    roles=_LINKS,
    **_GRANTS,
)
_POLICIES = st.builds(ACLPolicy, id=_IDS, name=_NAMES, rules=_NAMES)
_ROLES = st.builds(ACLRole, id=_IDS, name=_NAMES, **_GRANTS)
_METHODS = st.builds(ACLAuthMethod, name=_NAMES, type=st.sampled_from(["jwt", ""]), token_locality=_NAMES)
_RULES = st.builds(ACLBindingRule, id=_IDS, auth_method=_NAMES)


def _many(values: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.none() | st.lists(values, min_size=1, max_size=3).map(tuple)


def _command(type_: int, record: type[Record], **fields: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.tuples(st.just(type_), st.builds(record, **fields))


#: Any ACL command, as C{(type, record)}. Most are refused in some states.
acl_commands: st.SearchStrategy[tuple[int, Record]] = st.one_of(
    _command(Command.ACL_BOOTSTRAP, ACLTokenBootstrapRequest, token=_TOKENS, reset_index=_INDEXES),
    _command(
        Command.ACL_TOKEN_SET,
        ACLTokenBatchSetRequest,
        tokens=_many(_TOKENS),
        cas=st.booleans(),
        allow_missing_links=st.booleans(),
        from_replication=st.booleans(),
        prohibit_unprivileged=st.booleans(),
    ),
    _command(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest, token_ids=_many(_IDS)),
    _command(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest, policies=_many(_POLICIES)),
    _command(Command.ACL_POLICY_DELETE, ACLPolicyBatchDeleteRequest, policy_ids=_many(_IDS)),
    _command(Command.ACL_ROLE_SET, ACLRoleBatchSetRequest, roles=_many(_ROLES), allow_missing_links=st.booleans()),
    _command(Command.ACL_ROLE_DELETE, ACLRoleBatchDeleteRequest, role_ids=_many(_IDS)),
    _command(Command.ACL_BINDING_RULE_SET, ACLBindingRuleBatchSetRequest, binding_rules=_many(_RULES)),
    _command(Command.ACL_BINDING_RULE_DELETE, ACLBindingRuleBatchDeleteRequest, binding_rule_ids=_many(_IDS)),
    _command(Command.ACL_AUTH_METHOD_SET, ACLAuthMethodBatchSetRequest, auth_methods=_many(_METHODS)),
    _command(Command.ACL_AUTH_METHOD_DELETE, ACLAuthMethodBatchDeleteRequest, auth_method_names=_many(_NAMES)),
)
