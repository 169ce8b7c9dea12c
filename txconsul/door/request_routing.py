"""
Where a request runs: one pure function, the same on every server that it passes.

Source: Consul's consistency modes.
"""

from __future__ import annotations

from txconsul.door.door_context import AgentStatus, NextHop
from txconsul.door.method_registry import Rule

# Enum members that each request needs: looking them up in their class is slow.
_AGENT, _SERVER, _READ, _HERE = Rule.AGENT, Rule.SERVER, Rule.READ, NextHop.HERE


def place(rule: Rule, datacenter: str, allow_stale: bool, status: AgentStatus) -> NextHop:
    """
    Decide whether a request runs here, on the leader, on any server or in another datacenter.

    @param datacenter: the one that the request names; empty for this one.
    @param allow_stale: it is a read that any server may handle.
    """
    if rule is _AGENT:
        return _HERE
    if not status.is_server:
        return NextHop.SERVER
    if datacenter and datacenter != status.datacenter:
        return NextHop.DATACENTER
    if status.is_leader or rule is _SERVER:
        return _HERE
    if allow_stale and rule is _READ and status.caught_up:
        return _HERE
    return NextHop.LEADER if status.leader_known else NextHop.NOWHERE
