"""
Parse the rules of a policy, in HCL or JSON.

A rule is for one name, C{service "web"}, for a prefix, C{service_prefix "w"}, or for the whole cluster, C{operator}.
Unknown rules are ignored: other versions may support them.

Source: Consul's documentation of ACL rules, with the error messages of its HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from txconsul.acl.resource_types import CLUSTER_WIDE, DENY, KINDS, LIST, NAMED, READ, WRITE, ACLRule, Policy
from txconsul.acl.rule_parser import parse_simple_rules
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.language.hcl.loose_json import read_loose_json
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.tree import TEXT_CHARACTERS_MAX, Body, Elements, Item, error_at, read, text_of

#: Rules of a former version. They must be well formed, but have no effect.
_GONE = ("identity", "identity_prefix")
_WITH_INTENTIONS = ("service", "service_prefix", *_GONE)


#: Items by their first key, in lower case.
_ItemsByKey = dict[str, list[Item]]


def read_stored(text: str) -> Policy:
    """Parse a stored policy. Unlike a new one, it may set an argument twice, or be faulty JSON that Consul accepts."""
    return read_rules(text, is_new=False)


def stored_items(text: str) -> list[Item]:
    """Parse a stored policy to its tree. @raise HCLError: it is malformed."""
    try:
        return read(text, len(text))
    except HCLError:
        if text.lstrip()[:1] != "{":
            raise
        return read_loose_json(text)[0]


def read_rules(text: str, *, is_new: bool = True) -> Policy:
    """
    Parse the rules of a policy.

    @param is_new: False for L{read_stored}.
    @raise InvalidRequest: the text is malformed, or has an invalid permission.
    """
    plain = parse_simple_rules(text) if len(text) <= TEXT_CHARACTERS_MAX or not is_new else None
    return _parse_policy(text, is_new) if plain is None else plain


def _parse_policy(text: str, is_new: bool) -> Policy:
    try:
        items = _group_by_key(read(text, once=True) if is_new else stored_items(text))
        cluster = {"acl": _string_argument(items, "acl", "root")}
        rules = {kind: _rules_of_type(items, kind) for kind in KINDS}
        cluster |= {about: _string_argument(items, about, "root") for about in CLUSTER_WIDE[1:]}
        for kind in _GONE:
            _rules_of_type(items, kind)
    except HCLError as error:
        raise InvalidRequest(f"Failed to parse ACL rules: {error}") from None
    _check_cluster_wide(cluster, CLUSTER_WIDE[:1])
    for kind, rules_of_kind in rules.items():
        _check_named(kind, rules_of_kind)
    _check_cluster_wide(cluster, CLUSTER_WIDE[1:])
    cluster_wide = {resource: verb for resource, verb in cluster.items() if verb}
    return Policy(cluster_wide, {kind: of_kind for kind, of_kind in rules.items() if of_kind})


# ---- from the tree ----


def _without_key(item: Item) -> Item:
    return Item(item.keys[1:], item.value, item.places[1:])


def _group_by_key(items: Iterable[Item]) -> _ItemsByKey:
    """Group items by their first key, ignoring case, and remove that key."""
    by_key: _ItemsByKey = {}
    for item in items:
        by_key.setdefault(item.keys[0].lower(), []).append(_without_key(item))
    return by_key


def _items_with_key(by_key: _ItemsByKey, name: str) -> tuple[list[Item], list[Item]]:
    """Return the HCL items that start with a key: those with further keys, and those without."""
    matching = by_key.get(name.lower(), ())
    return [item for item in matching if item.keys], [item for item in matching if not item.keys]


def _string_argument(by_key: _ItemsByKey, name: str, where: str) -> str:
    """Return the string value of the HCL argument C{name}. If it is set several times, the last value counts."""
    labelled, unlabelled = _items_with_key(by_key, name)
    result = ""
    end = f"{where}.{name}: unknown type for string"
    if labelled:
        raise _error_at(labelled[0], f"{end} *ast.ObjectList")
    for item in unlabelled:
        if isinstance(item.value, Body):
            raise _error_at(_first_item(item.value), f"{end} *ast.ObjectList")
        if isinstance(item.value, Elements):
            raise _error_at(item.value, f"{end} *ast.ListType")
        text = text_of(item.value)
        if text is None:
            raise _error_at(item.value, f"{end} *ast.LiteralType")
        result = text
    return result


def _rules_of_type(by_key: _ItemsByKey, kind: str) -> tuple[ACLRule, ...]:
    """Return the rules of one kind. Each is written as a block with a label, or inside a shared block or object."""
    labelled, unlabelled = _items_with_key(by_key, kind)
    where = f"root.{kind}"
    rules = [*_labelled_rules(labelled, kind, where)]
    for item in unlabelled:
        if isinstance(item.value, Body):
            rules += _labelled_rules(item.value.items, kind, where)
        elif isinstance(item.value, Elements):
            for element in item.value.elements:
                if isinstance(element, Body):
                    label = NAMED[kind.removesuffix("_prefix")].label if kind not in _GONE else "Name"
                    raise _error_at(_first_item(element), f"{where}[0]: {label} asked for 'key', impossible")
                raise _error_at(element, f"{where}[0]: not an object type for struct ({_go_type(element)})")
        else:
            raise _error_at(item.value, "unknown slice type: *ast.LiteralType")
    return tuple(rules)


def _labelled_rules(items: Iterable[Item], kind: str, where: str) -> Iterator[ACLRule]:
    for number, item in enumerate(items):
        place = f"{where}[{number}]"
        name, *more = item.keys
        if len(more) == 1:
            fields = [_without_key(item)]
        elif isinstance(item.value, Body):
            fields = item.value.items
        elif isinstance(item.value, Elements):
            raise _error_at(item.value, f"{place}: not an object type for struct ({_go_type(item.value)})")
        else:
            fields = [item]
        by_key = _group_by_key(fields)
        verb = _string_argument(by_key, "Policy", place)
        yield ACLRule(name, verb, _string_argument(by_key, "Intentions", place) if kind in _WITH_INTENTIONS else "")


def _first_item(body: Body) -> Item:
    return body.items[0] if body.items else Item((), body)


def _error_at(place: Any, message: str) -> HCLError:
    """Return an error with its position, in Consul's format, which has a dash if there is none."""
    return error_at(place, message) if place.line else HCLError(f"At -: {message}")


def _go_type(node: object) -> str:
    return "*ast.ListType" if isinstance(node, Elements) else "*ast.LiteralType"


# ---- valid permissions ----


def _is_permission(verb: str, *, with_list: bool = False) -> bool:
    return verb.lower() in ((DENY, READ, WRITE, LIST) if with_list else (DENY, READ, WRITE))


def _check_cluster_wide(cluster: dict[str, str], some: Iterable[str]) -> None:
    for about in some:
        if cluster[about] and not _is_permission(cluster[about]):
            raise InvalidRequest(f"Invalid {about} policy: {quote(cluster[about])}")


def _check_named(kind: str, rules: Iterable[ACLRule]) -> None:
    name = kind.removesuffix("_prefix")
    for rule in rules:
        if not _is_permission(rule.policy, with_list=name == "key"):
            raise InvalidRequest(f"Invalid {kind} policy: {_format_rule(name, rule)}")
        if rule.intentions and not _is_permission(rule.intentions):
            raise InvalidRequest(f"Invalid {kind} intentions policy: {_format_rule(name, rule)}")


def _format_rule(name: str, rule: ACLRule) -> str:
    """Format a rule as Consul's errors do."""
    kind = NAMED[name]
    parts = [f"{kind.label}:{quote(rule.name)}", f"Policy:{quote(rule.policy)}"]
    parts += [f"Intentions:{quote(rule.intentions)}"] if name == "service" else []
    parts += ["EnterpriseRule:acl.EnterpriseRule{}"] if kind.more else []
    return f"&acl.{kind.type}{{{', '.join(parts)}}}"
