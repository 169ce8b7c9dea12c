"""
Decides where a request runs. Every agent that the request passes calls the same pure function.

Source: Consul's consistency modes.
"""

from __future__ import annotations

from txconsul.door.door_context import AgentStatus, NextHop
from txconsul.door.method_registry import Rule

# Enum members that each request needs: looking them up in their class is slow.
_AGENT, _SERVER, _READ, _HERE = Rule.AGENT, Rule.SERVER, Rule.READ, NextHop.HERE


def place(rule: Rule, datacenter: str, allow_stale: bool, status: AgentStatus) -> NextHop:
    """
    Return where a request must run: here, on the leader, on any server, or in another datacenter.

    The result is C{NOWHERE} if the request needs the leader and no leader is known.

    @param rule: where the request's method may run. C{AGENT} means on the agent that is called, and C{SERVER} on any
        server. All other rules mean the leader, except that C{READ} also allows a follower if C{allow_stale} is set.
    @param datacenter: the datacenter that the request names; empty for the local one.
    @param allow_stale: whether the client accepts a stale result.
    @param status: the role of this agent, and what it knows about the leader. C{caught_up} says that this server's
        state has been current at least once since its start. Until then it may be empty, and serves no stale read.
    """
    if rule is _AGENT:
        return _HERE
    # A client agent sends everything else to a local server, even a request for another datacenter.
    if not status.is_server:
        return NextHop.SERVER
    if datacenter and datacenter != status.datacenter:
        return NextHop.DATACENTER
    if status.is_leader or rule is _SERVER:
        return _HERE
    if allow_stale and rule is _READ and status.caught_up:
        return _HERE
    return NextHop.LEADER if status.leader_known else NextHop.NOWHERE
