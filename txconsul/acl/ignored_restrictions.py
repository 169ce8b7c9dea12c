"""
Find restrictions in the text of a policy that the parser drops. With one, a token may do more than the text says.

Examples are rules in the C{namespace} and C{partition} blocks of Consul Enterprise, misspelled rules, and values that a
later one replaces. Every value in the text is compared with the parsed policy, so this needs no list of such cases.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.resource_types import CLUSTER_WIDE, DENY, KINDS, LIST, READ, WRITE, Policy
from txconsul.acl.rule_parser import parse_simple_rules
from txconsul.acl.rules import stored_items
from txconsul.language.go.quote import quote
from txconsul.language.hcl.loose_json import read_loose_json
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.tree import Body, Elements, Item, Node, text_of

_ENTERPRISE_BLOCKS = ("namespace", "namespace_prefix", "partition", "partition_prefix")
#: The permissions that each of these does not include.
_NOT_INCLUDED = {READ: (LIST, WRITE), LIST: (WRITE,)}
#: Appended to a prefix, this gives a name without a rule of its own.
_ANY_ENDING = "\0"


class _Value(NamedTuple):
    """A value in the text. @ivar keys: those of all blocks around it, and its own. @ivar line: 0 in JSON."""

    keys: tuple[str, ...]
    text: str
    line: int


def ignored_restrictions(text: str, policy: Policy, *, default: bool) -> Iterator[str]:
    """
    Describe each dropped value that denies something, or that allows less than the rest of the policy does.

    @param policy: the result of parsing the text.
    @param default: whether a request is allowed if no rule applies.
    """
    if text.lstrip()[:1] == "{" and DENY in _after_json(text).lower():
        yield "the text after the first JSON object has no effect"
    if parse_simple_rules(text) is not None:
        return
    used: set[tuple[str, ...]] = {*policy.cluster.items()}
    for kind, rules in policy.rules.items():
        used.update((kind, rule.name, "policy", rule.policy) for rule in rules)
        used.update((kind, rule.name, "intentions", rule.intentions) for rule in rules)
    authorizer = PolicyAuthorizer([policy], default=default)
    for value in _values(stored_items(text), ()):
        first, *others = value.keys
        is_used = (first.lower(), *others[:1], *map(str.lower, others[1:]), value.text) in used
        # When rules are merged, permissions with capitals lose against all others.
        if not (is_used and value.text.islower()) and _restricts(value, authorizer):
            where = f"line {value.line}: " if value.line else ""
            yield f"{where}{' '.join(map(quote, value.keys)):.200} = {quote(value.text):.40}: {_reason(value, is_used)}"


def _after_json(text: str) -> str:
    stripped = text.lstrip()
    try:
        return stripped[json.JSONDecoder(parse_int=str).raw_decode(stripped)[1] :]
    except json.JSONDecodeError, RecursionError:  # only a stored policy has such faults
        return read_loose_json(stripped)[1]


def _values(items: Iterable[Item], keys: tuple[str, ...]) -> Iterator[_Value]:
    for item in items:
        yield from _values_in(item.value, (*keys, *item.keys), item.line)


def _values_in(node: Node, keys: tuple[str, ...], line: int) -> Iterator[_Value]:
    if isinstance(node, Body):
        yield from _values(node.items, keys)
    elif isinstance(node, Elements):
        for element in node.elements:
            yield from _values_in(element, keys, line)
    else:
        try:
            yield _Value(keys, text_of(node) or "", line)
        except HCLError:  # a string with an invalid escape is no permission
            return


def _restricts(value: _Value, authorizer: PolicyAuthorizer) -> bool:
    """Return whether a value in a policy's text would take a permission away if it had an effect."""
    keys, permission = value.keys, value.text.strip().lower()
    if permission == DENY or _is_sentinel(value):
        return True
    if permission not in _NOT_INCLUDED:
        return False
    field = _closest(keys[-1], (*CLUSTER_WIDE, "policy", "intentions"))
    if field in CLUSTER_WIDE:
        return authorizer.may(WRITE, field)
    if len(keys) > 1 and keys[-2].lower() in KINDS and (len(keys) == 2 or keys[-3].lower() not in KINDS):
        kind, name = keys[-2].lower(), ""  # a rule without a name
    elif len(keys) > 2 and keys[-3].lower() not in _ENTERPRISE_BLOCKS:
        kind, name = _closest(keys[-3], KINDS), keys[-2]
    else:
        return False
    if not kind:
        return False
    resource = "intention" if field == "intentions" else kind.removesuffix("_prefix")
    name += _ANY_ENDING if kind.endswith("_prefix") else ""
    verbs = [verb for verb in _NOT_INCLUDED[permission] if verb != LIST or resource == "key"]
    return any(authorizer.may(verb, resource, name) for verb in verbs)


def _is_sentinel(value: _Value) -> bool:
    return [key.lower() for key in value.keys[-2:]] == ["sentinel", "code"]


def _closest(word: str, known: tuple[str, ...]) -> str:
    """The known word that a key probably means; empty for none."""
    if word.lower() in known:
        return word.lower()
    from difflib import get_close_matches  # idle agents do not load it

    return next(iter(get_close_matches(word.lower()[:40], known, 1)), "")


def _reason(value: _Value, is_used: bool) -> str:
    if is_used:
        return "write the permission in lower case"
    if value.keys[0].lower() in _ENTERPRISE_BLOCKS:
        return "only Consul Enterprise has namespaces and partitions; move the rule out of the block"
    if _is_sentinel(value):
        return "only Consul Enterprise has Sentinel"
    return "this is misspelled, in the wrong place, or replaced by a later value"
