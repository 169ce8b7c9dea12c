"""
The resource types and permissions of ACL rules.

Source: Consul's documentation of ACL rules.
"""

from __future__ import annotations

from typing import NamedTuple

DENY, READ, LIST, WRITE = "deny", "read", "list", "write"


class _Shown(NamedTuple):
    """The format of a rule for names in Consul's errors."""

    type: str
    label: str
    #: Whether Consul Enterprise has more fields, which Consul's errors show, too.
    more: bool = False


#: Resource types whose rules have names.
NAMED = {
    "agent": _Shown("AgentRule", "Node"),
    "key": _Shown("KeyRule", "Prefix", more=True),
    "node": _Shown("NodeRule", "Name", more=True),
    "service": _Shown("ServiceRule", "Name", more=True),
    "session": _Shown("SessionRule", "Node"),
    "event": _Shown("EventRule", "Event"),
    "query": _Shown("PreparedQueryRule", "Prefix"),
}
#: The same types, each also with C{_prefix}: for all names with that prefix.
KINDS = tuple([f"{name}{end}" for name in NAMED for end in ("", "_prefix")])
CLUSTER_WIDE = ("acl", "keyring", "operator", "mesh", "peering")


class ACLRule(NamedTuple):
    """
    A rule for a name or a prefix.

    @ivar name: the name or prefix.
    @ivar policy: the permission, as written.
    @ivar intentions: for a service: the permission for its intentions; empty if it follows from C{policy}.
    """

    name: str
    policy: str
    intentions: str = ""


class Policy(NamedTuple):
    """
    The parsed rules of a policy.

    @ivar cluster: permissions, by each of L{CLUSTER_WIDE} that has a rule.
    @ivar rules: rules for names, by L{KINDS}.
    """

    cluster: dict[str, str]
    rules: dict[str, tuple[ACLRule, ...]]
