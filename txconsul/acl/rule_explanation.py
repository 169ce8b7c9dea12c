"""List what policies permit together, and where each permission comes from. The web UI shows it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.acl.authorizer import INSTEAD, intention_access
from txconsul.acl.policy_merge import merge_policies
from txconsul.acl.resource_types import CLUSTER_WIDE, KINDS, Policy
from txconsul.acl.rules import read_rules, read_stored
from txconsul.acl.token_policies import policies_of, synthetic_policy, templated_policies
from txconsul.errors import InvalidRequest
from txconsul.records.acl.builtin_policies import NODE_TEMPLATE, SERVICE_TEMPLATE
from txconsul.records.acl.explanation import Explanation, Permission
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLTemplatedPolicy, ACLToken

#: The most permissions in one explanation.
PERMISSIONS_MAX = 2000
_IDENTITIES = {SERVICE_TEMPLATE: "service identity", NODE_TEMPLATE: "node identity"}


class RuleSource(NamedTuple):
    """
    Rules, and where they come from.

    @ivar name: such as C{policy web of role ops}; empty for rules that are being edited.
    @ivar position: their place in the order in which the authorizer merges; None if they have no effect here.
    @ivar datacenters: those to which they are limited.
    """

    name: str
    rules: str
    position: int | None = 0
    datacenters: tuple[str, ...] | None = None


def sources_of(
    token: ACLToken, roles: Mapping[str, ACLRole], policies: Mapping[str, ACLPolicy], datacenter: str
) -> list[RuleSource]:
    """
    Return the rules of each policy, identity and templated policy of a token and of its roles.

    @param roles: the token's roles by ID. C{policies} has the policies of the token and of its roles by ID.
    """
    effective_policies = policies_of(token, roles.get, policies.get, datacenter)
    positions = {policy: position for position, policy in enumerate(effective_policies)}
    holders: list[tuple[ACLToken | ACLRole, str]] = [(token, "")]
    holders += [(role, f" of role {role.name}") for role in roles.values()]
    sources = []
    for holder, suffix in holders:
        linked = [policies[link.id] for link in holder.policies or () if link.id in policies]
        named_policies: list[tuple[str, ACLPolicy | None]] = [(f"policy {policy.name}", policy) for policy in linked]
        named_policies += [(_name_of(applied), synthetic_policy(applied)) for applied in templated_policies([holder])]
        sources += [
            RuleSource(name + suffix, policy.rules, positions.get(policy), policy.datacenters)
            if policy
            else RuleSource(name + suffix, "", None)
            for name, policy in named_policies
        ]
    return sources


def _name_of(applied: ACLTemplatedPolicy) -> str:
    kind = _IDENTITIES.get(applied.template_name, f"template {applied.template_name}")
    return f"{kind} {applied.template_variables.name}".strip() if applied.template_variables else kind


def explain(sources: Sequence[RuleSource], datacenter: str) -> Explanation:
    """List the permissions that the authorizer derives from C{sources}. This may be slow, so call it in a thread."""
    from txconsul.acl.rule_warnings import warnings_for_rules  # idle agents do not load difflib

    parsed: list[tuple[str, Policy]] = []
    by_position: dict[int, list[Policy]] = {}
    problems, warnings = list[str](), list[str]()
    for name, rules, position, datacenters in sources:
        prefix = f"{name}: " if name else ""
        if position is None:
            is_elsewhere = datacenters and datacenter not in datacenters
            reason = f": it is limited to {', '.join(datacenters or ())}" if is_elsewhere else ""
            warnings.append(f"{name} has no effect in {datacenter}{reason}")
            continue
        try:
            policy = read_stored(rules) if name else read_rules(rules)
        except InvalidRequest as error:
            problems.append(f"{prefix}{error}")
        else:
            parsed.append((name, policy))
            by_position.setdefault(position, []).append(policy)
            warnings += [prefix + warning for warning in warnings_for_rules(rules)]
    merged = merge_policies(policy for position in sorted(by_position) for policy in by_position[position])
    permissions = [] if problems else [*_permissions(merged)]  # the authorizer then refuses the token
    return Explanation(
        permissions=tuple(_with_sources(permissions[:PERMISSIONS_MAX], parsed)),
        omitted=max(0, len(permissions) - PERMISSIONS_MAX),
        problems=tuple(problems),
        warnings=tuple(warnings[:PERMISSIONS_MAX]),
    )


def _permissions(policy: Policy) -> Iterator[Permission]:
    """Yield a permission for each rule of a policy, and those that the rules imply for resources without a rule."""
    for resource in CLUSTER_WIDE:
        ruled = resource if resource in policy.cluster else INSTEAD.get(resource, "")
        if ruled in policy.cluster:
            implied_by = "" if ruled == resource else ruled
            yield Permission(resource=resource, access=policy.cluster[ruled].lower(), implied_by=implied_by)
    intentions = []
    for kind in KINDS:
        resource = kind.removesuffix("_prefix")
        match = "exact" if kind == resource else "prefix"
        for rule in sorted(policy.rules.get(kind, ())):
            permission = Permission(resource=resource, match=match, name=rule.name, access=rule.policy.lower())
            yield permission
            if resource == "service":
                access, implied_by = intention_access(rule).lower(), "" if rule.intentions else resource
                intentions.append(replace(permission, resource="intention", access=access, implied_by=implied_by))
    yield from intentions


def _with_sources(permissions: Iterable[Permission], parsed: Iterable[tuple[str, Policy]]) -> Iterator[Permission]:
    sources: dict[Permission, dict[str, None]] = {permission: {} for permission in permissions}
    for name, policy in parsed:
        for permission in _permissions(policy):
            if name and permission in sources:
                sources[permission][name] = None
    return (replace(permission, sources=tuple(names)) for permission, names in sources.items())
