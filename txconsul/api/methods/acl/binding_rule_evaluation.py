"""
Binding rules: which permissions a login gives.

Source: Consul's documentation of binding rules; errors as clients of its HTTP API know them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from txconsul.acl.name_validation import is_identity, is_policy, is_role
from txconsul.basics.steps import Steps
from txconsul.door.acl_context import LoginIdentity
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.language.go.quote import quote
from txconsul.records.acl.builtin_policies import TEMPLATES
from txconsul.records.acl.objects import (
    ACLBindingRule,
    ACLLink,
    ACLNodeIdentity,
    ACLServiceIdentity,
    ACLTemplatedPolicy,
    ACLTemplatedPolicyVariables,
    ACLToken,
)
from txconsul.records.filter import FilterCache, filter_for
from txconsul.state.acl.links import variable_problem

if TYPE_CHECKING:
    from txconsul.state.store import Store

SERVICE, NODE, ROLE, POLICY, TEMPLATED_POLICY = "service", "node", "role", "policy", "templated-policy"
#: Checks the name that a rule binds, by its type.
_VALID: Mapping[str, Callable[[str], bool]] = {
    SERVICE: is_identity,
    NODE: is_identity,
    ROLE: is_role,
    POLICY: is_policy,
}
#: So many selectors compile in a few milliseconds.
RULES_PER_STEP = 32


def validate_binding_rule(rule: ACLBindingRule, empty: LoginIdentity) -> None:
    """
    Validate the selector, type and name of a new binding rule.

    @param empty: an identity with empty fields, which shows what the rule can refer to.
    @raise InvalidRequest: the rule could never match, or binds something invalid.
    """
    if rule.selector:
        try:
            filter_for(rule.selector, type(empty.fields))
        except TxconsulError as error:
            raise InvalidRequest(f"invalid Binding Rule: Selector is invalid: {error}") from None
    for value, name in ((rule.bind_type, "BindType"), (rule.bind_name, "BindName")):
        if not value:
            raise InvalidRequest(f"Invalid Binding Rule: no {name} is set")
    if rule.bind_type != TEMPLATED_POLICY and rule.bind_vars is not None:
        raise InvalidRequest("invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.")
    prefix = "Invalid Binding Rule: invalid BindName or BindVars"
    fake_variables = dict.fromkeys(empty.variables, "fake")
    try:
        if rule.bind_type == TEMPLATED_POLICY:
            _templated_policy(rule, fake_variables)
        elif rule.bind_type in _VALID:
            _bind_name(rule, fake_variables, _VALID[rule.bind_type])
        else:
            raise InvalidRequest(f"{prefix}: invalid Binding Rule: unknown BindType {quote(rule.bind_type)}")
    except _InvalidBinding as error:
        raise InvalidRequest(f"{prefix}: failed to validate bindType {quote(rule.bind_type)}: {error}") from None


class _InvalidBinding(InvalidRequest):
    """A rule binds something that is not valid."""


def _interpolate(template: str, variables: Mapping[str, str]) -> str:
    if "${" not in template:
        return template
    from txconsul.language.query_template import interpolate  # loaded by servers at their start

    return interpolate(template, {name: value.lower() for name, value in variables.items()})


def _bind_name(rule: ACLBindingRule, variables: Mapping[str, str], is_valid: Callable[[str], bool]) -> str:
    try:
        name = _interpolate(rule.bind_name, variables)
    except InvalidRequest as error:
        raise _InvalidBinding(f"error interpreting template: {error}") from None
    if not is_valid(name):
        raise _InvalidBinding(f"invalid bind name: {quote(name)}")
    return name


def _templated_policy(rule: ACLBindingRule, variables: Mapping[str, str]) -> ACLTemplatedPolicy:
    template = TEMPLATES.get(rule.bind_name)
    if template is None:
        raise _InvalidBinding(
            f"Bind name for templated-policy bind type does not match existing template name: {rule.bind_name}"
        )
    bind_variables = None
    if rule.bind_vars is not None:
        try:
            bind_variables = ACLTemplatedPolicyVariables(name=_interpolate(rule.bind_vars.name, variables))
        except InvalidRequest as error:
            raise _InvalidBinding(f"failed to interpret templated policy variables: {error}") from None
    policy = ACLTemplatedPolicy(
        template_id=template.id, template_name=rule.bind_name, template_variables=bind_variables
    )
    problem = variable_problem(policy)
    if problem:
        raise _InvalidBinding(f"templated policy failed validation: {problem}")
    name = bind_variables.name if bind_variables and template.named else ""
    if '"' in name or "\\" in name:  # the name is put into the rules as it is, so a claim could add rules
        raise _InvalidBinding(f"templated policy failed validation: {quote(name)} has a quote or backslash")
    return policy


def _selector_matches(rule: ACLBindingRule, identity: LoginIdentity, selectors: FilterCache) -> bool:
    """Whether a rule's selector matches. One that refers to an unknown field does not."""
    if not rule.selector:
        return True
    try:
        return bool(filter_for(rule.selector, type(identity.fields), selectors).select([identity.fields]))
    except TxconsulError:
        return False


def apply_binding_rules(
    store: Store, method: str, identity: LoginIdentity, datacenter: str, selectors: FilterCache
) -> Steps[ACLToken | str]:
    """
    Return a token with everything that the matching binding rules give.

    @param method: the auth method of the login.
    @param selectors: the cache of the compiled ones.
    @return: the reason, for the log, if the rules give nothing.
    @raise InvalidRequest: a rule binds something that is not valid.
    """
    templated, nodes, services = [], [], []
    links: dict[str, list[ACLLink]] = {ROLE: [], POLICY: []}
    acl, rules, missing = store.acl_policies, store.acl_logins.rules(method)[1], []
    for number, rule in enumerate(rules):
        if number and number % RULES_PER_STEP == 0:
            yield
        if not _selector_matches(rule, identity, selectors):
            continue
        kind = rule.bind_type
        if kind == TEMPLATED_POLICY:
            templated.append(_templated_policy(rule, identity.variables))
        elif kind == NODE:
            nodes.append(
                ACLNodeIdentity(node_name=_bind_name(rule, identity.variables, is_identity), datacenter=datacenter)
            )
        elif kind == SERVICE:
            services.append(ACLServiceIdentity(service_name=_bind_name(rule, identity.variables, is_identity)))
        else:
            find = acl.role_by_name if kind == ROLE else acl.policy_by_name
            is_valid = _VALID[kind] if "/" in rule.bind_name else is_role  # a claim cannot add a slash
            record = find(name := _bind_name(rule, identity.variables, is_valid))[1]
            if record is not None:
                links[kind].append(ACLLink(id=record.id))
            else:
                missing.append(f"binding rule {rule.id} names the {kind} {name}, which does not exist")
    if not any((templated, nodes, services, *links.values())):
        if missing or not rules:
            return missing[0] if missing else "the method has no binding rules"
        return f"the Selector of none of its {len(rules)} binding rules matches the claims"
    return ACLToken(
        service_identities=tuple(services) or None,
        node_identities=tuple(nodes) or None,
        roles=tuple(links[ROLE]) or None,
        policies=tuple(links[POLICY]) or None,
        templated_policies=tuple(templated) or None,
    )
