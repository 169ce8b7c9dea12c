"""
ACL objects are validated and normalized before they are proposed.

Source: Consul's documentation of the ACL HTTP API; errors as its clients know them.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.acl.name_validation import is_identity
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.acl.builtin_policies import TEMPLATES
from txconsul.records.acl.objects import (
    ACLLink,
    ACLNodeIdentity,
    ACLPolicy,
    ACLRole,
    ACLServiceIdentity,
    ACLTemplatedPolicy,
    ACLToken,
)
from txconsul.state.acl.links import variable_problem

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext


_ALLOWED = "Only lowercase alphanumeric characters, '-' and '_' are allowed"

Links = tuple[ACLLink, ...] | None
#: C{name or id -> (index, policy or role)}.
Find = Callable[[str], tuple[int, ACLPolicy | ACLRole | None]]


def first_of[R](kind: type[R]) -> Callable[[object, Sequence[R], LeaderContext], R]:
    """The C{after} function for a batch command with one object of this class: it returns the stored object."""
    return lambda request, result, leader: result[0]


def failure_prefix(action: str) -> str:
    """
    The prefix of Consul's error for an ACL command that the state machine refused.

    @param action: names the command in it.
    """
    return f"Failed to apply {action} request"


# ---- links ----


def resolve_links(links: Links, kind: str, by_name: Find, by_id: Find | None = None) -> Links:
    """
    Convert links to policies or roles to links by ID, without duplicates and without names, which may change.

    @param kind: what they link to, C{policy} or C{role}.
    @param by_id: given if links by ID are checked now, and not when they are applied.
    @raise InvalidRequest: the target does not exist.
    """
    unique: dict[str, ACLLink] = {}
    for link in links or ():
        id = link.id
        if not id:
            id = _find_record(by_name, link.name, kind, "name").id
        elif by_id is not None:
            _find_record(by_id, id, kind, "ID")
        unique.setdefault(id, ACLLink(id=id))
    return tuple(unique.values()) or None


def _find_record(find: Find, value: str, kind: str, field: str) -> ACLPolicy | ACLRole:
    try:
        record = find(value)[1]
    except InvalidRequest as error:
        raise InvalidRequest(f"Error looking up {kind} for {field}: {quote(value)}: {error}") from None
    if record is None:
        raise InvalidRequest(f"No such ACL {kind} with {field} {quote(value)}")
    return record


# ---- identities ----


def merge_service_identities(identities: Iterable[ACLServiceIdentity]) -> tuple[ACLServiceIdentity, ...] | None:
    """Return one identity for each service name, with the datacenters of all identities that have that name."""
    datacenters: dict[str, set[str]] = {}
    for identity in identities:
        datacenters.setdefault(identity.service_name, set()).update(identity.datacenters or ())
    merged = [
        ACLServiceIdentity(service_name=name, datacenters=tuple(sorted(names)) or None)
        for name, names in datacenters.items()
    ]
    return tuple(merged) or None


def _validate_node_identities(
    identities: Iterable[ACLNodeIdentity], holder: str, stored: Container[object] = ()
) -> tuple[ACLNodeIdentity, ...] | None:
    for identity in identities:
        for name, value in (("node name", identity.node_name), ("datacenter", identity.datacenter)):
            if not value:
                raise InvalidRequest(f"Node identity is missing the {name} field on this {holder}")
        if not is_identity(identity.node_name) and identity not in stored:
            raise InvalidRequest(f"Node identity has an invalid name. {_ALLOWED}")
    return tuple(dict.fromkeys(identities)) or None


def unique_templated_policies(policies: Iterable[ACLTemplatedPolicy]) -> tuple[ACLTemplatedPolicy, ...] | None:
    """Remove duplicate templated policies. Variables are compared only if the template has any."""
    unique: dict[object, ACLTemplatedPolicy] = {}
    for policy in policies:
        variables = policy.template_variables if TEMPLATES[policy.template_name].named else None
        unique.setdefault((policy.template_name, variables), policy)
    return tuple(unique.values()) or None


def normalize_role(role: ACLRole) -> ACLRole:
    """
    Validate the identities and templated policies of a role, and remove duplicates.

    @raise InvalidRequest: one is not valid.
    """
    services, templated = role.service_identities or (), []
    for service in services:
        if not service.service_name:
            raise InvalidRequest("Service identity is missing the service name field on this role")
        if not is_identity(service.service_name):
            raise InvalidRequest(f"Service identity has an invalid name. {_ALLOWED}")
    nodes = _validate_node_identities(role.node_identities or (), "role")
    for policy in role.templated_policies or ():
        if not policy.template_name:
            raise InvalidRequest("templated policy is missing the template name field on this role")
        template = TEMPLATES.get(policy.template_name)
        if template is None:
            raise InvalidRequest(
                f"templated policy with an invalid templated name: {policy.template_name} for this role"
            )
        problem = variable_problem(policy)
        if problem:
            raise InvalidRequest(f"encountered role with invalid templated policy: {problem}")
        templated.append(replace(policy, template_id=policy.template_id or template.id))
    return replace(
        role,
        service_identities=merge_service_identities(services),
        node_identities=nodes,
        templated_policies=unique_templated_policies(templated),
    )


def normalize_token(token: ACLToken, existing: ACLToken | None) -> ACLToken:
    """
    Validate the identities and templated policies of a token, and remove duplicates.

    @param existing: the token that it replaces or copies. Its identities may stay: agents get tokens for any node name.
    @raise InvalidRequest: one is not valid.
    """
    stored = () if existing is None else {*(existing.node_identities or ()), *(existing.service_identities or ())}
    services, templated = dict.fromkeys(token.service_identities or ()), []
    for service in services:
        name = quote(service.service_name)
        if not service.service_name:
            raise InvalidRequest("Service identity is missing the service name field on this token")
        if token.local and service.datacenters:
            raise InvalidRequest(f"Service identity {name} cannot specify a list of datacenters on a local token")
        if not is_identity(service.service_name) and service not in stored:
            raise InvalidRequest(f"Service identity {name} has an invalid name. {_ALLOWED}")
    nodes = _validate_node_identities(token.node_identities or (), "token", stored)
    for policy in token.templated_policies or ():
        if not policy.template_name:
            raise InvalidRequest("templated policy is missing the template name field on this token")
        template, name = TEMPLATES.get(policy.template_name), quote(policy.template_name)
        if template is None:
            raise InvalidRequest(f"no such ACL templated policy with Name {name}")
        problem = variable_problem(policy)
        if problem:
            raise InvalidRequest(f"validation error for templated policy {name}: {problem}")
        templated.append(replace(policy, template_id=template.id))
    return replace(
        token,
        service_identities=merge_service_identities(services),
        node_identities=nodes,
        templated_policies=unique_templated_policies(templated),
    )
