"""
Find parts of a policy that have no effect: misspelled rules and fields, and rules without a name.

Servers accept unknown rules, since other versions may support them, unless they restrict something: see
L{txconsul.acl.ignored_restrictions}. The command line and the UI warn about all of them.

Source: Consul's documentation of ACL rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from txconsul.acl.resource_types import CLUSTER_WIDE, KINDS
from txconsul.basics.spelling import did_you_mean, nearest
from txconsul.language.go.quote import quote
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.tree import Body, Elements, Item, read

#: Rules and fields of Consul Enterprise, and rules of former versions.
_ELSEWHERE = frozenset({"namespace", "namespace_prefix", "partition", "partition_prefix", "sentinel", "sameness"})
_FORMER = frozenset({"identity", "identity_prefix"})


class IneffectivePart(NamedTuple):
    """A part of a policy without effect. @ivar is_mistake: it resembles a known rule, which was probably meant."""

    message: str
    is_mistake: bool = False


def warnings_for_rules(text: str) -> list[str]:
    """
    Return one line for each part of the rules that has no effect. For rules that cannot be parsed, return none: the
    server reports the error.

    >>> warnings_for_rules('key_prefx "secret/" { policy = "deny" }')
    ['line 1: unknown rule "key_prefx" has no effect; did you mean "key_prefix"?']
    """
    return [part.message for part in ineffective_parts(text)]


def ineffective_parts(text: str) -> list[IneffectivePart]:
    """Return the parts that L{warnings_for_rules} describes."""
    try:
        items = read(text)
    except HCLError:
        return []
    return [
        part._replace(message=f"line {item.line}: {part.message}") if item.line else part
        for item, part in _warnings(items)
    ]


def _warnings(items: Iterable[Item]) -> Iterator[tuple[Item, IneffectivePart]]:
    for item in items:
        kind = item.keys[0].lower()
        if kind in CLUSTER_WIDE:
            continue
        if kind not in KINDS:
            yield item, _unknown_name("rule", item.keys[0], (*KINDS, *CLUSTER_WIDE))
        elif len(item.keys) > 1:
            yield from _field_warnings(kind, item.keys[1], _nested_items(item))
        else:
            for field in _nested_items(item):
                if isinstance(field.value, Body | Elements):
                    yield from _field_warnings(kind, field.keys[0], _nested_items(field))
                else:
                    warning = f"rule {kind} has no name, and is taken for one of {quote(field.keys[0])}"
                    yield item, IneffectivePart(f'{warning}; write {kind} "NAME" {{ ... }}', is_mistake=True)
                    break


def _field_warnings(kind: str, name: str, fields: Iterable[Item]) -> Iterator[tuple[Item, IneffectivePart]]:
    known = ("policy", "intentions") if kind.startswith("service") else ("policy",)
    for field in fields:
        if field.keys[0].lower() not in known:
            yield field, _unknown_name(f"field of {kind} {quote(name)}:", field.keys[0], known)


def _nested_items(item: Item) -> list[Item]:
    value = item.value
    if isinstance(value, Elements):
        return [field for body in value.elements if isinstance(body, Body) for field in body.items]
    return value.items if isinstance(value, Body) else []


def _unknown_name(what: str, name: str, known: Sequence[str]) -> IneffectivePart:
    lower = name.lower()
    if lower in _ELSEWHERE:
        return IneffectivePart(f"{what} {quote(name)} has no effect: it is Consul Enterprise's")
    if lower in _FORMER:
        return IneffectivePart(f"{what} {quote(name)} has no effect any more")
    # Without the common ending, which would make any two names alike.
    stem = lower.removesuffix("_prefix")
    near = nearest("key" if stem == "kv" else stem, known, similarity_min=0.6)
    near = f"{near}_prefix" if stem != lower and f"{near}_prefix" in known else near
    return IneffectivePart(f"unknown {what} {quote(name)} has no effect{did_you_mean(near)}", is_mistake=bool(near))
