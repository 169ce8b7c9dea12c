"""Start the agents of a secured L{MemoryCluster} as an operator would: the first server, then the invited ones."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TYPE_CHECKING

from txconsul.configuration.own_files import MANAGEMENT_TOKEN_FILE
from txconsul.door.token_resolver import has_replicated_tokens

if TYPE_CHECKING:
    from txconsul.testing.memory_agent import MemoryAgent
    from txconsul.testing.memory_cluster import MemoryCluster

#: Virtual seconds for each step.
_STEP_SECONDS = 60.0


def read_management_token(cluster: MemoryCluster) -> str:
    """The content of the first server's file; empty if there is none yet."""
    files = (agent.files.get(MANAGEMENT_TOKEN_FILE) for agent in cluster.agents.values())
    return next((file.decode().strip() for file in files if file), "")


def invite(cluster: MemoryCluster, via: MemoryAgent | None, body: dict[str, object]) -> str:
    """
    Create an invitation with the management token.

    @raise ValueError: there is no agent to ask, or it refuses.
    """
    if via is None:
        raise ValueError("there is no leader that could invite an agent")
    response = via.ask("PUT", "/v1/invitation", body, {"X-Consul-Token": cluster.management_token})
    if response.status != 200:
        raise ValueError(f"{via.name} refuses to invite an agent: {response.status} {response.body!r}")
    return str(json.loads(response.body)["Invitation"])


def start_agents(cluster: MemoryCluster) -> None:
    """Start all agents that are down, and wait until they have joined. A new one gets an invitation."""
    stopped = [agent for agent in cluster.agents.values() if not agent.is_up]
    for agent in stopped:
        if agent.is_secured:
            agent.start()
    _wait(cluster, lambda: bool(cluster.management_token))
    for agent in stopped:
        if not agent.is_secured:
            _start_invited(cluster, agent)
    _wait(cluster, lambda: all(map(_has_joined, stopped)))
    datacenters = {str(agent.configuration["datacenter"]) for agent in stopped}
    _wait(cluster, lambda: all(_can_invite(cluster, datacenter) for datacenter in datacenters))


def _start_invited(cluster: MemoryCluster, agent: MemoryAgent) -> None:
    datacenter = str(agent.configuration["datacenter"])
    others = [other for other in cluster.agents.values() if other.is_secured or other.is_up]
    if any(other.configuration["datacenter"] == datacenter for other in others):
        _wait(cluster, lambda: _can_invite(cluster, datacenter))
        agent.invitation = cluster.invite("server" if agent.is_server else "client", cluster.leader(datacenter))
    else:
        leader = next((other for other in others if other.leads), None)
        agent.invitation = cluster.invite("datacenter", leader, Datacenter=datacenter)
    agent.start()


def _can_invite(cluster: MemoryCluster, datacenter: str) -> bool:
    """Whether a datacenter has a leader, and the management token."""
    leader = cluster.leader(datacenter)
    return leader is not None and leader.agent is not None and has_replicated_tokens(leader.agent.server.store)


def _has_joined(agent: MemoryAgent) -> bool:
    """Whether an agent has found a leader. A server must also have its vote, or a redundancy zone."""
    running = agent.agent
    if running is None or not running.ready.called:
        return False
    if not agent.is_server or agent.configuration.get("read_replica"):
        return True
    return running.server.consensus.has_vote or bool(running.server.autopilot.zone_of(agent.node_id))


def _wait(cluster: MemoryCluster, condition: Callable[[], bool]) -> None:
    def is_done() -> bool:
        for agent in cluster.agents.values():
            if agent.failure is not None and not agent.is_up:
                agent.failure.raiseException()
        return condition()

    cluster.until(is_done, _STEP_SECONDS)
