"""Finds the registered services that a token could not register anew, because of a rule in another letter case."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache, partial

from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_stored
from txconsul.acl.token_policies import policies_of
from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps
from txconsul.errors import InvalidRequest
from txconsul.features.doctor.object_check.kinds import CheckContext, ObjectKind, Problems, differs
from txconsul.language.go.quote import quote

#: Returns the refused services, each with the rule that refuses it.
type _Refusals = Callable[[], list[tuple[str, str]]]


def _service_names(context: CheckContext) -> Steps[set[str]]:
    """Return the names of the datacenter's services, and of its proxies' destinations."""
    names = set()
    for services in in_steps([*context.store.tables.services.rows.values()]):
        names |= {name for one in services for name in (one.service, one.proxy.destination_service_name) if name}
        yield
    return names


def _tokens(context: CheckContext) -> Iterator[tuple[str, _Refusals] | None]:
    acl, names = context.store.acl_policies, (yield from _service_names(context))
    refusals = cache(partial(_refusals, names, context.default_allow))
    for token in [*context.store.tables.acl.tokens.rows.values()]:
        policies = policies_of(token, lambda id: acl.role(id)[1], lambda id: acl.policy(id)[1], context.datacenter)
        yield token.accessor_id, partial(refusals, *[policy.rules for policy in policies])


def _policies(context: CheckContext) -> Iterator[tuple[str, _Refusals] | None]:
    """Yield the policies of a datacenter that does not replicate tokens. Another policy may grant any service."""
    if not context.uses_acls:
        names = yield from _service_names(context)
        for policy in context.store.acl_policies.policies()[1]:
            yield policy.name, partial(_refusals, names, True, policy.rules)


def _refusals(names: set[str], default_allow: bool, *rules: str) -> list[tuple[str, str]]:
    try:
        policies = [*map(read_stored, rules)]
    except InvalidRequest:  # that is a problem of the policy
        return []
    if not default_allow and not any(policy.rules.get("service_prefix") for policy in policies):
        return []  # each grant is for the very spelling
    decision = PolicyAuthorizer(policies, default=default_allow)
    writable = [name for name in names if decision.may("write", "service", name)]
    return sorted((name, rule) for name in writable if (rule := decision.rule_in_other_case("service", name)))


async def _report(context: CheckContext, refusals: _Refusals) -> Problems:
    return [
        differs(
            f"It cannot register the service {quote(name)} anew: its rule {rule} applies in any letter case.",
            f'If it has to, add the rule service {quote(name)} {{ policy = "write" }}.',
        )
        for name, rule in await context.worker.run(refusals)
    ]


TOKEN_SPELLINGS = ObjectKind("token", _tokens, _report, "")
POLICY_SPELLINGS = ObjectKind("policy", _policies, _report, "")
