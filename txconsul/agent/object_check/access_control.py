"""Builds the policies, auth methods and binding rules."""

from __future__ import annotations

from txconsul.acl.ignored_restrictions import ignored_restrictions
from txconsul.acl.rules import read_rules, read_stored
from txconsul.agent.object_check.kinds import CheckContext, ObjectKind, Problems, differs, fails
from txconsul.endpoints.acl.binding_rule_evaluation import validate_binding_rule
from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule, ACLPolicy

_CORRECT_RULES = "Correct its rules with 'acl policy update'."


async def _check_policy(context: CheckContext, policy: ACLPolicy) -> Problems:
    return await context.worker.run(_problems_of_rules, policy.rules, context.default_allow)


def _problems_of_rules(text: str, default_allow: bool) -> Problems:
    try:
        stored = read_stored(text)
    except InvalidRequest as error:
        return [fails(f"It cannot be read, so its tokens are denied everything: {error}", _CORRECT_RULES)]
    try:
        read_rules(text)
        mistake = next(ignored_restrictions(text, stored, default=default_allow), "")
    except InvalidRequest as error:
        mistake = str(error)
    return [differs(f"It applies, but these rules cannot be written again: {mistake}", _CORRECT_RULES)] * bool(mistake)


async def _check_method(context: CheckContext, method: ACLAuthMethod) -> Problems:
    try:
        await context.auth_methods.validate_type(method.type)
    except InvalidRequest:
        cause = f"No login works: txconsul lacks the type {method.type}, and no plugin for it is installed here."
        return [fails(cause, "Let its users log in by another method, or install a plugin at every server.")]
    await context.auth_methods.empty_identity(method)
    return []


async def _check_binding_rule(context: CheckContext, rule: ACLBindingRule) -> Problems:
    method = context.store.acl_logins.method(rule.auth_method)[1]
    if method is None:  # it was deleted meanwhile, with its rules
        return []
    try:
        identity = await context.auth_methods.empty_identity(method)
    except InvalidRequest:  # that is a problem of the method
        return []
    validate_binding_rule(rule, identity)
    return []


POLICIES = ObjectKind(
    "policy",
    lambda store: [(policy.name, policy) for policy in store.acl_policies.policies()[1]],
    _check_policy,
    _CORRECT_RULES,
)
AUTH_METHODS = ObjectKind(
    "auth method",
    lambda store: [(method.name, method) for method in store.acl_logins.methods()[1]],
    _check_method,
    "No login works. Correct its Config with 'acl auth-method update'.",
)
BINDING_RULES = ObjectKind(
    "binding rule",
    lambda store: [(rule.id, rule) for rule in store.acl_logins.rules("")[1]],
    _check_binding_rule,
    "It gives no permissions. Correct it with 'acl binding-rule update'.",
)
