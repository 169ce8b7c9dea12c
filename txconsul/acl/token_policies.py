"""
Find the policies of a token: its own, those of its roles, and those of its identities.

A service or node identity is one of the built-in templates with its variables set.

Source: Consul's documentation of tokens, roles and templated policies.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from txconsul.records.acl.builtin_policies import NODE_TEMPLATE, SERVICE_TEMPLATE, TEMPLATES
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLTemplatedPolicy, ACLTemplatedPolicyVariables, ACLToken

#: Consul names a policy from a template by its rules, followed by this: the FNV hash of no data.
_HASH_OF_NOTHING = bytes.fromhex("6c62272e07bb014262b821756295c58d")


def policies_of(
    token: ACLToken, role: Callable[[str], ACLRole | None], policy: Callable[[str], ACLPolicy | None], datacenter: str
) -> list[ACLPolicy]:
    """
    Return all policies that apply to a token in a datacenter, without duplicates.

    @param datacenter: empty to return only the policies that apply in all datacenters.
    @param role: returns the role with an id, or None; C{policy} likewise.
    """
    roles = [role(link.id) for link in token.roles or ()]
    holders: list[ACLToken | ACLRole] = [token, *(role for role in roles if role is not None)]
    policy_ids = {link.id for holder in holders for link in holder.policies or ()}
    policies = [*map(policy, sorted(policy_ids)), *map(synthetic_policy, templated_policies(holders))]
    return [
        policy
        for policy in dict.fromkeys(policies)
        if policy is not None and (not datacenter or not policy.datacenters or datacenter in policy.datacenters)
    ]


def synthetic_policy(applied: ACLTemplatedPolicy) -> ACLPolicy | None:
    """Return the policy of a template; None if the template does not exist, or its variable is missing."""
    template = TEMPLATES.get(applied.template_name)
    if template is None or (template.named and applied.template_variables is None):
        return None
    name = "" if applied.template_variables is None else applied.template_variables.name
    rules = template.rules.replace("{{.Name}}", name)
    id = (rules.encode("utf-8", "surrogateescape") + _HASH_OF_NOTHING).hex()
    return ACLPolicy(
        id=id,
        name=f"synthetic-policy-{id}",
        description=f"synthetic policy generated from templated policy: {applied.template_name}",
        rules=rules,
        datacenters=applied.datacenters,
    )


def templated_policies(holders: Iterable[ACLToken | ACLRole]) -> Iterator[ACLTemplatedPolicy]:
    """Yield the templated policies of tokens and roles, including those for their identities."""
    by_template_and_variables: dict[object, ACLTemplatedPolicy] = {}
    for holder in holders:
        for service in holder.service_identities or ():
            yield _render_template(SERVICE_TEMPLATE, service.service_name, service.datacenters)
        for node in holder.node_identities or ():
            yield _render_template(NODE_TEMPLATE, node.node_name, (node.datacenter,))
        for policy in holder.templated_policies or ():
            # If two templated policies differ only in their datacenters, the first one is used.
            by_template_and_variables.setdefault((policy.template_name, policy.template_variables), policy)
    yield from by_template_and_variables.values()


def _render_template(template: str, name: str, datacenters: tuple[str, ...] | None) -> ACLTemplatedPolicy:
    variables = ACLTemplatedPolicyVariables(name=name)
    return ACLTemplatedPolicy(template_name=template, template_variables=variables, datacenters=datacenters)
