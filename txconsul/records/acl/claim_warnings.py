"""
Finds claims that a selector names, but that no mapping provides.

Such a claim is missing in every login, so a condition that excludes by it, such as C{"guests" not in list.grups},
excludes no login. The response to a write, the doctor and the agent's start all use these functions.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from txconsul.errors import InvalidRequest
from txconsul.language.bexpr_grammar import Match, Not, Operator, parse
from txconsul.language.go.quote import quote
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule
from txconsul.records.base import Record
from txconsul.records.filter import TEXT_MAX
from txconsul.records.weak_decode import read_config

#: The types of auth methods whose fields come from mappings. Other types refuse a selector with an unknown field.
_MAPPING_TYPES = ("jwt", "oidc")
#: A claim in C{BindName} or C{BindVars}.
_VARIABLE = re.compile(r"\$\{\s*value\.([\w.-]+)\s*\}")
#: A word that replaces the variables of an assertion, such as C{${node}}, so that it can be parsed.
_PLACEHOLDER = "TXCONSUL_VARIABLE"
#: The most claims that a warning names, and the most characters of each.
_CLAIMS_MAX, _NAME_CHARACTERS_MAX = 5, 128


class _Mappings(Record, frozen=True):
    claim_mappings: dict[str, str] = {}
    list_claim_mappings: dict[str, str] = {}


def claims_of(rule: ACLBindingRule) -> list[tuple[str, str]]:
    """Return the field and the key of each claim that a rule names, such as C{("list", "groups")}."""
    templates = f"{rule.bind_name} {rule.bind_vars.name if rule.bind_vars else ''}"
    return [*_claims_in(rule.selector), *[("value", name) for name in _VARIABLE.findall(templates)]]


def binding_rule_warnings(rule: ACLBindingRule, method: ACLAuthMethod) -> list[str]:
    """Return a warning if a rule names claims that its auth method does not map."""
    if method.type not in _MAPPING_TYPES:
        return []
    mappings = read_config(_Mappings, method.config).settings
    if not (claims := _unmapped(claims_of(rule), mappings.claim_mappings, mappings.list_claim_mappings)):
        return []
    return [
        f"The auth method {quote(method.name)} maps no claim to {claims}, so every login lacks it."
        " Correct the rule, or add the claim to the method's ClaimMappings (value) or ListClaimMappings (list)."
    ]


def claim_assertion_warnings(
    assertions: Iterable[str], single: Mapping[str, str], lists: Mapping[str, str]
) -> Iterator[str]:
    """
    Yield a warning for each of the C{claim_assertions} of C{auto_config} that names claims without a mapping.

    @param single, lists: C{claim_mappings} and C{list_claim_mappings}.
    """
    for at, assertion in enumerate(assertions):
        used_claims = _claims_in(re.sub(r"\$\{[^{}]*\}", _PLACEHOLDER, assertion))
        if claims := _unmapped([claim for claim in used_claims if _PLACEHOLDER not in claim[1]], single, lists):
            yield (
                f"auto_config.authorization.static.claim_assertions[{at}]: no claim is mapped to {claims}, so every JWT"
                " lacks it. Correct the assertion, or add the claim to claim_mappings (value) or list_claim_mappings"
                " (list)"
            )


def _unmapped(claims: Iterable[tuple[str, str]], single: Mapping[str, str], lists: Mapping[str, str]) -> str:
    """Return the names of the claims without a mapping, for a sentence; an empty text if all have one."""
    mapped: dict[str, Collection[str]] = {"value": {*single.values()}, "list": {*lists.values()}}
    missing = [(field, name) for field, name in dict.fromkeys(claims) if field in mapped and name not in mapped[field]]
    return " or ".join([quote(f"{field}.{name[:_NAME_CHARACTERS_MAX]}") for field, name in missing[:_CLAIMS_MAX]])


def _claims_in(selector: str) -> Iterator[tuple[str, str]]:
    """Yield the field and the key of each match in a selector. An invalid selector has none: it matches no login."""
    try:
        expressions = [parse(selector)] if 0 < len(selector) <= TEXT_MAX else []
    except InvalidRequest:
        return
    while expressions:
        expression = expressions.pop()
        if not isinstance(expression, Match):
            expressions += [expression.part] if isinstance(expression, Not) else reversed(expression.parts)
        elif len(expression.selector) > 1:
            yield expression.selector[0], expression.selector[1]
        elif expression.operator in (Operator.IN, Operator.NOT_IN):  # such as "email" in value
            yield expression.selector[0], expression.value or ""
