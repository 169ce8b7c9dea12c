"""Finds the tokens that have C{acl:write}. Each of them can make any other token."""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.acl.resource_types import DENY, WRITE
from txconsul.acl.rules import read_stored
from txconsul.acl.token_policies import synthetic_policy, templated_policies
from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken
from txconsul.state.db.uuid_keys import digits


class ACLWriters:
    """The tokens that have C{acl:write} in any datacenter, with the roles and policies of one state."""

    def __init__(self, roles: Mapping[str, ACLRole], policies: Mapping[str, ACLPolicy]) -> None:
        """Take the state's roles and policies, by the digits of their IDs."""
        self._roles, self._policies = roles, policies
        self._verbs: dict[str, str] = {}

    def __contains__(self, token: ACLToken) -> bool:
        policies = self._policies_of(token)
        is_denied = any(self._verb(policy) == DENY and not policy.datacenters for policy in policies)
        return not is_denied and any(self._verb(policy) == WRITE for policy in policies)

    def writes_in(self, datacenter: str, token: ACLToken) -> bool:
        """Return whether a token has C{acl:write} in a certain datacenter."""
        policies = (one for one in self._policies_of(token) if not one.datacenters or datacenter in one.datacenters)
        verbs = set(map(self._verb, policies))
        return WRITE in verbs and DENY not in verbs

    def _policies_of(self, token: ACLToken) -> list[ACLPolicy]:
        roles = filter(None, (self._roles.get(digits(link.id)) for link in token.roles or ()))
        holders: list[ACLToken | ACLRole] = [token, *roles]
        linked = [self._policies.get(digits(link.id)) for holder in holders for link in holder.policies or ()]
        return [*filter(None, [*linked, *map(synthetic_policy, templated_policies(holders))])]

    def _verb(self, policy: ACLPolicy) -> str:
        """Return a policy's rule for C{acl}. Most policies cannot have one even by an escape, and are not parsed."""
        if policy.id not in self._verbs:
            may_have_rule = "acl" in policy.rules.lower() or "\\" in policy.rules
            self._verbs[policy.id] = _parsed_verb(policy.rules) if may_have_rule else ""
        return self._verbs[policy.id]


def _parsed_verb(rules: str) -> str:
    try:
        return read_stored(rules).cluster.get("acl", "").lower()
    except InvalidRequest:  # no token with this policy works
        return ""
