"""
Merge several policies to one.

If there are several rules for the same name or prefix, the strongest applies: deny, write, list, read.

Source: Consul's documentation of ACL policies, "Rule precedence".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from txconsul.acl.resource_types import DENY, LIST, READ, WRITE, ACLRule, Policy

#: Other spellings apply only if there is no other rule, as in Consul.
_RANKS = {READ: 1, LIST: 2, WRITE: 3, DENY: 4}


def merge_policies(policies: Iterable[Policy]) -> Policy:
    """Merge several policies into one. For each resource and name, the strongest permission is kept."""
    cluster: dict[str, str] = {}
    rules: dict[str, dict[str, ACLRule]] = {}
    for policy in policies:
        for resource, verb in policy.cluster.items():
            stronger = _stronger(cluster.get(resource, ""), verb)
            if stronger:
                cluster[resource] = stronger
        for kind, rules_of_kind in policy.rules.items():
            rules_by_name = rules.setdefault(kind, {})
            for rule in rules_of_kind:
                old = rules_by_name.get(rule.name)
                rules_by_name[rule.name] = rule if old is None else _merge_rules(old, rule)
    return Policy(cluster, {kind: tuple(rules_by_name.values()) for kind, rules_by_name in rules.items()})


def with_names_of(selected: Iterable[Policy], policies: Iterable[Policy]) -> Iterator[Policy]:
    """Yield each policy with only those named rules whose name or prefix also has a rule in a C{selected} policy."""
    names = {kind: {rule.name for rule in rules} for kind, rules in merge_policies(selected).rules.items()}
    for policy in policies:
        rules = {kind: [rule for rule in policy.rules.get(kind, ()) if rule.name in names[kind]] for kind in names}
        yield Policy(policy.cluster, {kind: tuple(rules_of_kind) for kind, rules_of_kind in rules.items()})


def _merge_rules(old: ACLRule, new: ACLRule) -> ACLRule:
    return ACLRule(old.name, _stronger(old.policy, new.policy), _stronger(old.intentions, new.intentions))


def _stronger(old: str, new: str) -> str:
    return new if _RANKS.get(new, 0) > _RANKS.get(old, 0) else old
