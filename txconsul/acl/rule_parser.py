"""
A fast parser for rules in the usual notation of Consul's documentation: C{key_prefix "app/" { policy = "read" }}.

It uses a regular expression, which takes a twentieth of the time of the full parser. A policy may have thousands of
rules, and the agent is blocked while it parses them.

L{txconsul.acl.rules} parses all other notations, and gives the same results for this one.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import starmap
from json import JSONDecoder

from txconsul.acl.resource_types import CLUSTER_WIDE, DENY, KINDS, LIST, READ, WRITE, ACLRule, Policy

#: Space and comments.
_GAP = r"(?:[ \t\r\n]++|(?:\#|//)[^\n]*+(?:\n|\Z))*+"
#: Without escapes and interpolation.
_TEXT = r'"([^"\\$\r\n]*+)"'
_ITEM = re.compile(
    rf"""
    {_GAP}
    (?:
      ({"|".join(KINDS)}) {_GAP} {_TEXT} {_GAP}
      \{{ {_GAP} policy {_GAP} = {_GAP} "(deny|read|list|write)" {_GAP}
        (?: intentions {_GAP} = {_GAP} "(deny|read|write)" {_GAP} )?
      \}}
    | ({"|".join(CLUSTER_WIDE)}) {_GAP} = {_GAP} "(deny|read|write)"
    )
    {_GAP}
    """,
    re.VERBOSE,
)
_OBJECTS_AS_TUPLES = JSONDecoder(object_pairs_hook=tuple)
_VERBS = (DENY, READ, LIST, WRITE)
#: Characters that are not valid in HCL.
_NEVER = re.compile("[\x00\ue123]")


def parse_simple_rules(text: str) -> Policy | None:
    """Parse a policy's rules, in order; None if any part is not in the usual notation."""
    items = _json_items(text) if text.lstrip()[:1] == "{" else _hcl_items(text)
    cluster: dict[str, str] = {}
    rules: dict[str, list[tuple[str, str, str]]] = {}
    try:
        for kind, name, verb, intentions, about, allowed in items:
            if about:
                if about in cluster or allowed == LIST:
                    return None
                cluster[about] = allowed
            elif (verb == LIST and kind[:3] != "key") or (intentions and kind[:7] != "service"):
                return None
            else:
                rules.setdefault(kind, []).append((name, verb, intentions))
    except ValueError:
        return None
    return Policy(cluster, {kind: tuple(starmap(ACLRule, of_kind)) for kind, of_kind in rules.items()})


#: The groups of L{_ITEM}.
_Item = tuple[str, ...]


def _hcl_items(text: str) -> Iterator[_Item]:
    """@raise ValueError: a part has another notation."""
    at = 0
    while item := _ITEM.match(text, at):  # a search would read a long gap again from each of its characters
        at = item.end()
        yield item.groups("")
    if at != len(text) or _NEVER.search(text):
        raise ValueError


def _json_items(text: str) -> Iterator[_Item]:
    """Yield the rules of a policy in JSON, as tuples like L{_Item}. The decoder makes each object a tuple of pairs."""
    try:
        pairs, _ = _OBJECTS_AS_TUPLES.raw_decode(text.lstrip())
    except RecursionError:
        raise ValueError from None
    for about, some in pairs:
        if type(some) is str:
            if about not in CLUSTER_WIDE or some not in _VERBS:
                raise ValueError
            yield "", "", "", "", about, some
            continue
        if about not in KINDS or type(some) is not tuple or not some:
            raise ValueError
        for name, rule in some:
            if type(rule) is not tuple or len(rule) != 1 or rule[0][0] != "policy" or rule[0][1] not in _VERBS:
                raise ValueError
            yield about, name, rule[0][1], "", "", ""
