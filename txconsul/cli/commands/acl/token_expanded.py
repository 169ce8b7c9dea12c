"""A token with the rules of all its policies, roles and identities, as C{acl token read -expanded} shows it."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.acl.token_policies import synthetic_policy
from txconsul.cli.commands.acl.format import datacenters, token_head
from txconsul.cli.commands.acl.object_requests import Item
from txconsul.cli.go_error_messages import go_quoted
from txconsul.records.acl.builtin_policies import NODE_TEMPLATE, SERVICE_TEMPLATE
from txconsul.records.acl.objects import ACLTemplatedPolicy, ACLTemplatedPolicyVariables

_STEP = "\t"
#: Consul's texts about an agent's settings.
_AGENT = (
    "Defined at request-time by the agent that resolves the ACL token; other agents may have different configuration"
    " defaults"
)
_DEFAULT = (
    "Backstop rule used if no preceding layer has a matching rule (refer to default_policy option in agent"
    " configuration)"
)
_DOWN = (
    "Defines what to do if this Token's information cannot be read from the primary_datacenter (refer to down_policy"
    " option in agent configuration)"
)


def expanded_token_lines(item: Item, meta: bool) -> Iterator[str]:
    """The output lines for a token with the rules of all its policies, roles and identities."""
    policies = {policy["ID"]: policy for policy in item.get("ExpandedPolicies") or ()}
    roles = {role["ID"]: role for role in item.get("ExpandedRoles") or ()}
    yield from token_head(item, meta)
    yield from _link_lines(item, policies, "")
    if item.get("Roles"):
        yield "Roles:"
        for link in item["Roles"]:
            role = roles.get(link["ID"])
            if role is not None:
                yield f"{_STEP}Role Name: {role['Name']}"
                yield f"{_STEP * 2}ID: {role['ID']}"
                yield f"{_STEP * 2}Description: {role['Description']}"
                yield from _link_lines(role, policies, _STEP * 2)
    yield "=== End of Authorizer Layer 0: Token ==="
    yield "=== Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ==="
    yield f"Description: {_AGENT}"
    yield f"Resolved By Agent: {go_quoted(item['ResolvedByAgent'])}"
    yield ""
    yield f"Default Policy: {item['AgentACLDefaultPolicy']}"
    yield f"{_STEP}Description: {_DEFAULT}"
    yield ""
    yield f"Down Policy: {item['AgentACLDownPolicy']}"
    yield f"{_STEP}Description: {_DOWN}"
    yield ""


def _link_lines(holder: Item, policies: dict[str, Item], indent: str) -> Iterator[str]:
    """The policies and identities of a token or role, with their rules."""
    inner = indent + _STEP
    if holder.get("Policies"):
        yield f"{indent}Policies:"
        for link in holder["Policies"]:
            policy = policies.get(link["ID"])
            if policy is not None:
                yield f"{inner}Policy Name: {policy['Name']}"
                yield f"{inner}{_STEP}ID: {policy['ID']}"
                yield from _rule_lines(policy["Description"], policy["Rules"], inner)
    if holder.get("ServiceIdentities"):
        yield f"{indent}Service Identities:"
        for identity in holder["ServiceIdentities"]:
            yield f"{inner}Name: {identity['ServiceName']} (Datacenters: {datacenters(identity)})"
            yield from _synthetic_policy_lines(SERVICE_TEMPLATE, identity["ServiceName"], inner)
    if holder.get("NodeIdentities"):
        yield f"{indent}Node Identities:"
        for identity in holder["NodeIdentities"]:
            yield f"{inner}Name: {identity['NodeName']} (Datacenter: {identity['Datacenter']})"
            yield from _synthetic_policy_lines(NODE_TEMPLATE, identity["NodeName"], inner)
    if holder.get("TemplatedPolicies"):
        yield f"{indent}Templated Policies:"
        for policy in holder["TemplatedPolicies"]:
            name = (policy.get("TemplateVariables") or {}).get("name", "")
            yield f"{inner}{policy['TemplateName']}"
            if name:
                yield f"{inner}{_STEP}Name: {name}"
            yield f"{inner}{_STEP}Datacenters: {datacenters(policy)}"
            yield from _synthetic_policy_lines(policy["TemplateName"], name, inner)


def _synthetic_policy_lines(template: str, name: str, indent: str) -> Iterator[str]:
    templated = ACLTemplatedPolicy(template_name=template, template_variables=ACLTemplatedPolicyVariables(name=name))
    policy = synthetic_policy(templated)
    if policy is not None:
        yield from _rule_lines(policy.description, policy.rules.removeprefix("\n"), indent)


def _rule_lines(description: str, rules: str, indent: str) -> Iterator[str]:
    yield f"{indent}{_STEP}Description: {description}"
    yield f"{indent}{_STEP}Rules:"
    yield from (f"{indent}{_STEP * 2}{line}" for line in rules.split("\n"))
    yield ""
