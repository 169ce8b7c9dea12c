"""
ACL objects are checked and normalized before they are proposed.

Source: Consul's documentation of the ACL HTTP API; errors as its clients know them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar
from uuid import UUID

from msgspec.structs import replace

from txconsul.acl.name_validation import is_identity
from txconsul.door.leader_context import LeaderContext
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

R = TypeVar("R")

_ALLOWED = "Only lowercase alphanumeric characters, '-' and '_' are allowed"

Links = tuple[ACLLink, ...] | None
#: C{name or id -> (index, policy or role)}.
Find = Callable[[str], tuple[int, ACLPolicy | ACLRole | None]]


def is_uuid(text: str) -> bool:
    """Whether this is a UUID in the usual form."""
    try:
        return str(UUID(text)) == text.lower()
    except ValueError:
        return False


def first_of(kind: type[R]) -> Callable[[object, Sequence[R], LeaderContext], R]:
    """The C{after} function for a batch command with one object of this class: it returns the stored object."""
    return lambda request, result, leader: result[0]


def failed(action: str) -> str:
    """
    The beginning of Consul's error for what the state refused.

    @param action: names the command in it.
    """
    return f"Failed to apply {action} request"


# ---- links ----


def linked(links: Links, kind: str, by_name: Find, by_id: Find | None = None) -> Links:
    """
    Links by ID, each once, and without names: those may change.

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


def _find_record(find: Find, value: str, kind: str, how: str) -> ACLPolicy | ACLRole:
    try:
        record = find(value)[1]
    except InvalidRequest as error:
        raise InvalidRequest(f"Error looking up {kind} for {how}: {quote(value)}: {error}") from None
    if record is None:
        raise InvalidRequest(f"No such ACL {kind} with {how} {quote(value)}")
    return record


# ---- identities ----


def _services(identities: Iterable[ACLServiceIdentity]) -> tuple[ACLServiceIdentity, ...] | None:
    """Each service once, with the datacenters of all its entries."""
    unique: dict[str, ACLServiceIdentity] = {}
    for identity in identities:
        known = unique.get(identity.service_name)
        both = {*(identity.datacenters or ()), *((known and known.datacenters) or ())}
        unique[identity.service_name] = replace(identity, datacenters=tuple(sorted(both)) or None)
    return tuple(unique.values()) or None


def _nodes(identities: Iterable[ACLNodeIdentity], holder: str) -> tuple[ACLNodeIdentity, ...] | None:
    for identity in identities:
        for name, value in (("node name", identity.node_name), ("datacenter", identity.datacenter)):
            if not value:
                raise InvalidRequest(f"Node identity is missing the {name} field on this {holder}")
        if not is_identity(identity.node_name):
            raise InvalidRequest(f"Node identity has an invalid name. {_ALLOWED}")
    return tuple(dict.fromkeys(identities)) or None


def templated(policies: Iterable[ACLTemplatedPolicy]) -> tuple[ACLTemplatedPolicy, ...] | None:
    """Each templated policy once, by template and variables. Variables count only if the template has any."""
    unique: dict[object, ACLTemplatedPolicy] = {}
    for policy in policies:
        variables = policy.template_variables if TEMPLATES[policy.template_name].named else None
        unique.setdefault((policy.template_name, variables), policy)
    return tuple(unique.values()) or None


def checked_role(role: ACLRole) -> ACLRole:
    """
    A role with normalized identities.

    @raise InvalidRequest: one is not valid.
    """
    services, whole = role.service_identities or (), []
    for service in services:
        if not service.service_name:
            raise InvalidRequest("Service identity is missing the service name field on this role")
        if not is_identity(service.service_name):
            raise InvalidRequest(f"Service identity has an invalid name. {_ALLOWED}")
    nodes = _nodes(role.node_identities or (), "role")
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
        whole.append(replace(policy, template_id=policy.template_id or template.id))
    return replace(
        role, service_identities=_services(services), node_identities=nodes, templated_policies=templated(whole)
    )


def checked_token(token: ACLToken) -> ACLToken:
    """
    A token with normalized identities.

    @raise InvalidRequest: one is not valid.
    """
    services, whole = token.service_identities or (), []
    for service in services:
        name = quote(service.service_name)
        if not service.service_name:
            raise InvalidRequest("Service identity is missing the service name field on this token")
        if token.local and service.datacenters:
            raise InvalidRequest(f"Service identity {name} cannot specify a list of datacenters on a local token")
        if not is_identity(service.service_name):
            raise InvalidRequest(f"Service identity {name} has an invalid name. {_ALLOWED}")
    nodes = _nodes(token.node_identities or (), "token")
    for policy in token.templated_policies or ():
        if not policy.template_name:
            raise InvalidRequest("templated policy is missing the template name field on this token")
        template, name = TEMPLATES.get(policy.template_name), quote(policy.template_name)
        if template is None:
            raise InvalidRequest(f"no such ACL templated policy with Name {name}")
        problem = variable_problem(policy)
        if problem:
            raise InvalidRequest(f"validation error for templated policy {name}: {problem}")
        whole.append(replace(policy, template_id=template.id))
    return replace(
        token, service_identities=_services(services), node_identities=nodes, templated_policies=templated(whole)
    )
