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
    Return the label for the condition "the agent C{node} runs and can talk to other agents".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    # This needs a valid certificate and the gossip key, for example.
    return f"reachable {node}"


def link(one: str, other: str) -> str:
    """
    Return the label for the condition "the network carries traffic both ways between the agents C{one} and C{other}".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    return f"link {sorted((one, other))}"


def disk(node: str) -> str:
    """
    Return the label for the condition "the agent C{node} can write to its data directory without hanging".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    return f"disk {node}"


def cpu(node: str) -> str:
    """Return the label for the condition "the agent C{node} gets the CPU time that it needs"."""
    return f"cpu {node}"


def clock(node: str) -> str:
    """
    Return the label for the condition "the clock of the agent C{node} is right".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    return f"clock {node}"


def registers(node: str) -> str:
    """
    Return the label for the condition "the agent C{node} can register its node, services and checks in the catalog".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    return f"registers {node}"


def token(node: str) -> str:
    """
    Return the label for the condition "the agent C{node} has a valid ACL token with C{node:write} for its own node".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    return f"token {node}"


def follows(node: str) -> str:
    """
    Return the label for the condition "the server C{node} knows the leader and keeps up with the leader's log".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    return f"follows {node}"


def responds(datacenter: str) -> str:
    """
    Return the label for the condition "the remote datacenter C{datacenter} responds".

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    return f"responds {datacenter}"


def control_connections(datacenter: str) -> str:
    """Return the label for the condition "the control connections with the datacenter C{datacenter} are open"."""
    return f"control connections {datacenter}"


def connected(nodes: Iterable[str]) -> tuple[str, ...]:
    """
    Return the labels of all conditions that must hold for the agents C{nodes} to talk to each other: L{reachable} for
    each agent, and L{link} for each pair.

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    names = list(nodes)
    return (*map(reachable, names), *[link(one, other) for one, other in combinations(names, 2)])


def working(servers: Iterable[str]) -> tuple[str, ...]:
    """
    Return the labels of all conditions that must hold for C{servers} to elect a leader and commit entries.

    The servers must reach each other, have working disks, and keep up with the leader.

    The doctor uses such labels to link its findings: a finding that C{needs} a condition is shown as a consequence of a
    finding that C{breaks} it.
    """
    names = list(servers)
    return (*connected(names), *map(disk, names), *map(follows, names))
