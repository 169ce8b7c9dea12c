"""Builds the policies, tokens, auth methods and binding rules."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, partial

from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.ignored_restrictions import ignored_restrictions
from txconsul.acl.rules import read_rules, read_stored
from txconsul.acl.token_policies import policies_of
from txconsul.api.methods.acl.binding_rule_evaluation import validate_binding_rule
from txconsul.configuration.definitions.sidecar import SUFFIX
from txconsul.errors import InvalidRequest
from txconsul.features.doctor.object_check.kinds import CheckContext, ObjectKind, Problems, differs, fails
from txconsul.leader.repairs import tokens_with_lost_rules
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule, ACLPolicy
from txconsul.records.weak_decode import plain_name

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
    return [
        differs(f"It applies as in Consul, but a new policy with this mistake is refused: {mistake}", _CORRECT_RULES)
    ] * bool(mistake)


def _tokens(context: CheckContext) -> Iterator[tuple[str, Callable[[], list[str]]] | None]:
    """Yield each token by its accessor ID, with a function that returns the sidecars that it may not remove."""
    acl, sidecars = context.store.acl_policies, dict[str, str]()
    for service in [*context.store.tables.services.rows.values()]:
        if service.kind == "connect-proxy" and service.id == service.proxy.destination_service_id + SUFFIX:
            sidecars[service.proxy.destination_service_name] = service.service
        yield None
    denied_sidecars = cache(partial(_denied_sidecars, sidecars, context.default_allow))
    for token in [*context.store.tables.acl.tokens.rows.values()] if sidecars else ():
        if token.policies or token.roles:  # a service identity has the sidecar too
            policies = policies_of(token, lambda id: acl.role(id)[1], lambda id: acl.policy(id)[1], context.datacenter)
            yield token.accessor_id, partial(denied_sidecars, *[policy.rules for policy in policies])
        else:
            yield None


def _denied_sidecars(sidecars: Mapping[str, str], default_allow: bool, *rules: str) -> list[str]:
    """Return the sidecars that the rules may not write, although they name and may write the sidecars' services."""
    try:
        policies = [*map(read_stored, rules)]
    except InvalidRequest:  # that is a problem of the policy
        return []
    may = PolicyAuthorizer(policies, default=default_allow).may
    named = {rule.name for policy in policies for rule in policy.rules.get("service", ()) if rule.name in sidecars}
    return sorted(
        sidecars[name]
        for name in named
        if may("write", "service", name) and not may("write", "service", sidecars[name])
    )


async def _check_token(context: CheckContext, denied_sidecars: Callable[[], list[str]]) -> Problems:
    cause = "It cannot deregister its service at an agent, since that also removes the sidecar {}."
    action = "If it has to, let it write that service too."
    return [differs(cause.format(name), action) for name in await context.worker.run(denied_sidecars)]


def _legacy_tokens(context: CheckContext) -> Iterator[tuple[str, None] | None]:
    for token in (yield from tokens_with_lost_rules(context.store)):
        yield token.accessor_id, None


async def _report_legacy_token(context: CheckContext, _: None) -> Problems:
    cause = "Its rules are from the ACL system before 1.4, and have no effect. Only the default policy applies to it."
    return [fails(cause, "Give it a policy with these rules.")]


def _methods(context: CheckContext) -> Iterable[tuple[str, ACLAuthMethod | None]]:
    """Return the auth methods, with None for those that only their binding rules name."""
    logins = context.store.acl_logins
    named = {rule.auth_method.lower(): None for rule in logins.rules()[1]}
    return sorted({**named, **{method.name.lower(): method for method in logins.methods()[1]}}.items())


async def _check_method(context: CheckContext, method: ACLAuthMethod | None) -> Problems:
    if method is None:
        cause = "Only its binding rules are there. Snapshots of Consul 1.7 have only one auth method."
        return [fails(cause, "Save it with 'acl auth-method read', and create it again after the restore.")]
    try:
        await context.auth_methods.validate_type(method.type)
    except InvalidRequest:
        cause = f"No login works: txconsul lacks the type {method.type}, and no plugin for it is installed here."
        return [fails(cause, "Let its users log in by another method, or install a plugin at every server.")]
    await context.auth_methods.empty_identity(method)
    settings = {plain_name(name) for name, value in (method.config or {}).items() if value}
    if method.type == "jwt" and {"jwksurl", "jwtsupportedalgs"} <= settings:
        cause = "JWTSupportedAlgs also applies to the keys of JWKSURL. Consul ignores it there."
        return [differs(cause, "Make sure that it has the algorithm of your tokens.")]
    return []


async def _check_binding_rule(context: CheckContext, rule: ACLBindingRule) -> Problems:
    method = context.store.acl_logins.method(rule.auth_method)[1]
    if method is None:  # that is a problem of the method
        return []
    try:
        identity = await context.auth_methods.empty_identity(method)
    except InvalidRequest:  # this is a problem of the method too
        return []
    validate_binding_rule(rule, identity)
    return []


POLICIES = ObjectKind(
    "policy",
    lambda context: [(policy.name, policy) for policy in context.store.acl_policies.policies()[1]],
    _check_policy,
    _CORRECT_RULES,
)
TOKENS = ObjectKind("token", _tokens, _check_token, "")
LEGACY_TOKENS = ObjectKind("legacy token", _legacy_tokens, _report_legacy_token, "")
AUTH_METHODS = ObjectKind(
    "auth method",
    _methods,
    _check_method,
    "No login works. Correct its Config with 'acl auth-method update'.",
)
BINDING_RULES = ObjectKind(
    "binding rule",
    lambda context: [(rule.id, rule) for rule in context.store.acl_logins.rules("")[1]],
    _check_binding_rule,
    "It gives no permissions. Correct it with 'acl binding-rule update'.",
)
