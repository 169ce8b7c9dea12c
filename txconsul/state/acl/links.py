"""
Policy links, role links and identities, which tokens and roles have in common.

A link is identified by its id. Its stored name may be outdated: reads return the present names, and omit links to
deleted objects.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.acl.builtin_policies import NODE_TEMPLATE, SERVICE_TEMPLATE, TEMPLATES
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLRole, ACLTemplatedPolicy, ACLToken
from txconsul.state.db.uuid_keys import digits, uuid_key

Links = tuple[ACLLink, ...] | None
#: Policies or roles by the digits of their ids.
Rows = Mapping[str, ACLPolicy] | Mapping[str, ACLRole]

_IDENTITY_CHARACTERS_MAX = 256
_IDENTITY = re.compile(r"[a-z0-9]([a-z0-9\-_]*[a-z0-9])?")


def refresh_links(links: Links, rows: Rows) -> Links:
    """The links to policies or roles with their current names; the same object if nothing changed."""
    if not links:
        return links
    for link in links:
        row = rows.get(digits(link.id))
        if row is None or row.name != link.name:
            break
    else:
        return links
    linked_rows = [(link, rows.get(digits(link.id))) for link in links]
    return tuple([ACLLink(id=link.id, name=row.name) for link, row in linked_rows if row is not None])


def resolve_links(holder: str, links: Links, kind: str, rows: Rows, *, allow_missing: bool) -> tuple[Links, int]:
    """
    Validate links to policies or roles before they are written, and add their names.

    @param holder: C{Token} or C{Role}, and C{kind}, the type of the links: C{policy} or C{role}; for errors.
    @return: the links with present names, and how many lead to an existing object.
    @raise InvalidRequest: a link has no id, or leads to no object although it must.
    """
    if links is None:
        return None, 0
    result, existing_count = [], 0
    for link in links:
        if not link.id:
            kinds = "policies" if kind == "policy" else "roles"
            raise InvalidRequest(f"Encountered a {holder} with {kinds} linked by Name in the state store")
        row = rows.get(uuid_key(link.id, f"failed acl {kind} lookup"))
        if row is None and not allow_missing:
            raise InvalidRequest(f"No such {kind} with ID: {link.id}")
        existing_count += row is not None
        result.append(link if row is None else ACLLink(id=link.id, name=row.name))
    return tuple(result), existing_count


def check_identities(holder: str, of: ACLToken | ACLRole) -> None:
    """@raise InvalidRequest: a service or node identity has no name or no datacenter."""
    prefix, end = f"Encountered a {holder} with an empty", "in the state store"
    for service in of.service_identities or ():
        if not service.service_name:
            raise InvalidRequest(f"{prefix} service identity name {end}")
    for node in of.node_identities or ():
        if not node.node_name:
            raise InvalidRequest(f"{prefix} node identity name {end}")
        if not node.datacenter:
            raise InvalidRequest(f"{prefix} node identity datacenter {end}")


def with_template_ids(role: ACLRole) -> tuple[ACLTemplatedPolicy, ...] | None:
    """
    A role's templated policies, each with the id of its template.

    @raise InvalidRequest: an unknown template, or its variable is missing or invalid.
    """
    if role.templated_policies is None:
        return None
    prefix = f"encountered a Role {role.name} ({role.id}) with an"
    completed = []
    for policy in role.templated_policies:
        if not policy.template_name:
            raise InvalidRequest(f"{prefix} empty templated policy name in the state store")
        template = TEMPLATES.get(policy.template_name)
        if template is None:
            raise InvalidRequest(f"{prefix} invalid templated policy name {quote(policy.template_name)}")
        problem = variable_problem(policy)
        if problem:
            raise InvalidRequest(f"{prefix} invalid templated policy: {problem}")
        completed.append(policy if policy.template_id else replace(policy, template_id=template.id))
    return tuple(completed)


def variable_problem(policy: ACLTemplatedPolicy) -> str:
    """What is wrong with the variable of a templated policy; empty if it is valid or not needed."""
    if not TEMPLATES[policy.template_name].named:
        return ""
    if policy.template_variables is None:
        return "1 error occurred:\n\t* Invalid type. Expected: object, given: null\n\n"
    name = policy.template_variables.name
    kind = {SERVICE_TEMPLATE: "service identity", NODE_TEMPLATE: "node identity"}.get(policy.template_name)
    if kind is not None and not (len(name) <= _IDENTITY_CHARACTERS_MAX and _IDENTITY.fullmatch(name)):
        gap = "  " if policy.template_name == NODE_TEMPLATE else " "  # Consul's text has this gap
        allowed = "Only lowercase alphanumeric characters, '-' and '_' are allowed"
        return f"{kind} {quote(name)}{gap}has an invalid name. {allowed}"
    return "" if name else "1 error occurred:\n\t* name is required\n\n"
