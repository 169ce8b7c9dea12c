"""
The conditions that a finding C{breaks} or C{needs}. They connect the rules, which do not know each other.

A finding is a consequence of another one if that breaks a condition that it needs.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import combinations

#: The datacenter has a leader, which commits entries.
COMMITS = "commits"
#: The authority of the service mesh signs certificates.
SIGNING = "signing"
#: The providers of the auth methods respond.
LOGINS = "logins"
#: The servers of all datacenters have the same primary.
ONE_PRIMARY = "one primary"
#: This datacenter reaches its primary, and may copy from it.
PRIMARY = "primary"


def reachable(node: str) -> str:
    """The agent runs, and has what it needs to talk to others, such as a valid certificate and the gossip key."""
    return f"reachable {node}"


def link(one: str, other: str) -> str:
    """The network carries the traffic between two agents, in both directions."""
    return f"link {sorted((one, other))}"


def disk(node: str) -> str:
    """The agent can write to its data directory in time."""
    return f"disk {node}"


def clock(node: str) -> str:
    """The agent's time of day is right."""
    return f"clock {node}"


def registers(node: str) -> str:
    """The agent's node, services and checks reach the catalog."""
    return f"registers {node}"


def token(node: str) -> str:
    """The agent's own token exists, and may write its node."""
    return f"token {node}"


def follows(node: str) -> str:
    """The server has the leader, and keeps up with it."""
    return f"follows {node}"


def responds(datacenter: str) -> str:
    """Another datacenter responds."""
    return f"responds {datacenter}"


def connected(nodes: Iterable[str]) -> tuple[str, ...]:
    """What a few agents need to talk to each other."""
    names = list(nodes)
    return (*map(reachable, names), *[link(one, other) for one, other in combinations(names, 2)])


def working(servers: Iterable[str]) -> tuple[str, ...]:
    """What these servers need to elect a leader and to commit entries."""
    names = list(servers)
    return (*connected(names), *map(disk, names), *map(follows, names))
