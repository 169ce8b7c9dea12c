"""
The hashes by which Consul's servers detect changes of tokens, policies and roles: BLAKE2b of all fields that a user can
change.

Source: the hashes in the responses of Consul 1.21.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b

from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken

_HASH_BYTES = 32


def token_hash(token: ACLToken) -> bytes:
    """A token's hash; its links must have their ids."""
    links = [link.id for link in (*(token.policies or ()), *(token.roles or ()))]
    return _hash([token.name, token.description, "local" if token.local else "global", *links, *_identity_parts(token)])


def role_hash(role: ACLRole) -> bytes:
    """A role's hash; its links must have their ids."""
    return _hash([role.name, role.description, *[link.id for link in role.policies or ()], *_identity_parts(role)])


def policy_hash(policy: ACLPolicy) -> bytes:
    """A policy's hash."""
    return _hash([policy.name, policy.description, policy.rules, *(policy.datacenters or ())])


def _identity_parts(of: ACLToken | ACLRole) -> list[str]:
    parts: list[str] = []
    for service in of.service_identities or ():
        parts += [service.service_name, *(service.datacenters or ())]
    for node in of.node_identities or ():
        parts += [node.node_name, node.datacenter]
    for policy in of.templated_policies or ():
        parts += [policy.template_id, policy.template_name]
        parts += [] if policy.template_variables is None else [policy.template_variables.name]
        parts += policy.datacenters or ()
    return parts


def _hash(parts: Iterable[str]) -> bytes:
    return blake2b("".join(parts).encode("utf-8", "surrogateescape"), digest_size=_HASH_BYTES).digest()
