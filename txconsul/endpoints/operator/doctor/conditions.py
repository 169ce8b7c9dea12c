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
    """
    Return the name of the condition that an agent runs and can talk to other agents, for example with a valid
    certificate and the gossip key. Findings list such names in C{breaks} and C{needs}.
    """
    return f"reachable {node}"


def link(one: str, other: str) -> str:
    """
    Return the name of the condition that the network carries traffic between two agents, in both directions. Findings
    list such names in C{breaks} and C{needs}.
    """
    return f"link {sorted((one, other))}"


def disk(node: str) -> str:
    """
    Return the name of the condition that an agent can write to its data directory in time. Findings list such names in
    C{breaks} and C{needs}.
    """
    return f"disk {node}"


def clock(node: str) -> str:
    """
    Return the name of the condition that an agent's clock is right. Findings list such names in C{breaks} and C{needs}.
    """
    return f"clock {node}"


def registers(node: str) -> str:
    """
    Return the name of the condition that an agent's node, services and checks reach the catalog. Findings list such
    names in C{breaks} and C{needs}.
    """
    return f"registers {node}"


def token(node: str) -> str:
    """
    Return the name of the condition that an agent's own token exists and may write the agent's node. Findings list such
    names in C{breaks} and C{needs}.
    """
    return f"token {node}"


def follows(node: str) -> str:
    """
    Return the name of the condition that a server knows the leader and keeps up with the leader's log. Findings list
    such names in C{breaks} and C{needs}.
    """
    return f"follows {node}"


def responds(datacenter: str) -> str:
    """
    Return the name of the condition that another datacenter responds. Findings list such names in C{breaks} and
    C{needs}.
    """
    return f"responds {datacenter}"


def connected(nodes: Iterable[str]) -> tuple[str, ...]:
    """
    Return the names of the conditions under which some agents can talk to each other: each agent is reachable, and each
    pair of agents has a working link.
    """
    names = list(nodes)
    return (*map(reachable, names), *[link(one, other) for one, other in combinations(names, 2)])


def working(servers: Iterable[str]) -> tuple[str, ...]:
    """
    Return the names of the conditions under which some servers can elect a leader and commit entries: the servers are
    connected, their disks work, and they follow the leader.
    """
    names = list(servers)
    return (*connected(names), *map(disk, names), *map(follows, names))
