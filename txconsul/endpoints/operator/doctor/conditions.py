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
    Return a label that stands for "the agent C{node} runs and can talk to other agents". This needs a valid certificate
    and the gossip key, for example.

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"reachable {node}"


def link(one: str, other: str) -> str:
    """
    Return a label that stands for "the network carries traffic between the agents C{one} and C{other}, in both
    directions".

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"link {sorted((one, other))}"


def disk(node: str) -> str:
    """
    Return a label that stands for "the agent C{node} can write to its data directory in time".

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"disk {node}"


def clock(node: str) -> str:
    """
    Return a label that stands for "the clock of the agent C{node} is right".

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"clock {node}"


def registers(node: str) -> str:
    """
    Return a label that stands for "the agent C{node} can register its node, services and checks in the catalog".

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"registers {node}"


def token(node: str) -> str:
    """
    Return a label that stands for "the agent C{node} has a token that exists and may write the agent's node".

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"token {node}"


def follows(node: str) -> str:
    """
    Return a label that stands for "the server C{node} knows the leader and keeps up with the leader's log".

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"follows {node}"


def responds(datacenter: str) -> str:
    """
    Return a label that stands for "the remote datacenter C{datacenter} responds".

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    return f"responds {datacenter}"


def connected(nodes: Iterable[str]) -> tuple[str, ...]:
    """
    Return labels for all that must work so that the agents in C{nodes} can talk to each other: a L{reachable} label for
    each agent, and a L{link} label for each pair.

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    names = list(nodes)
    return (*map(reachable, names), *[link(one, other) for one, other in combinations(names, 2)])


def working(servers: Iterable[str]) -> tuple[str, ...]:
    """
    Return labels for all that must work so that the servers in C{servers} can elect a leader and commit entries: they
    can talk to each other, their disks work, and they keep up with the leader.

    The doctor matches causes with consequences by such labels: a finding lists what it makes fail in C{breaks}, and
    what it depends on in C{needs}.
    """
    names = list(servers)
    return (*connected(names), *map(disk, names), *map(follows, names))
