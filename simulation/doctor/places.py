"""Finds out where a fault is, by comparing the machines and links before it and during it."""

from collections.abc import Collection
from copy import deepcopy
from itertools import permutations
from typing import Any

from simulation.members import datacenter_of
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: The name of a host; or those of two hosts, for one direction of their link.
Part = tuple[str, ...]
_LINKS_SHOWN = 4


def state_of_parts(cluster: MemoryCluster) -> dict[Part, object]:
    """All that faults can change, for each machine and link."""
    wire = cluster.wire
    state: dict[Part, object] = {(name,): _state_of_machine(agent) for name, agent in cluster.agents.items()}
    for link in permutations(cluster.agents, 2):
        firewall = {rule for rule in wire.blocked if rule[:2] == link}
        state[link] = wire.can_reach(*link), wire.conditions_between(*link), firewall
    return state


def _state_of_machine(agent: MemoryAgent) -> object:
    disk = agent.disk.full, agent.disk.failing, agent.disk.sync_seconds
    cache = agent.cache_disk and (agent.cache_disk.hangs, agent.cache_disk.files.room)
    return agent.is_up, agent.is_paused, agent.wall_offset, deepcopy(agent.configuration), disk, cache


class FaultPlace:
    """
    @ivar machines: the names of the hosts at fault.
    @ivar links: the pairs of hosts whose link is at fault, in at least one direction.
    """

    def __init__(self, cluster: MemoryCluster, before: dict[Part, object], more: Collection[str] = ()) -> None:
        """
        @param before: L{state_of_parts} before the fault.
        @param more: hosts at fault whose state does not show that.
        """
        self._agents = cluster.agents
        changed = [part for part, state in state_of_parts(cluster).items() if before.get(part, state) != state]
        self.machines = {part[0] for part in changed if len(part) == 1} | set(more)
        self.links = {frozenset(part) for part in changed if len(part) == 2}

    def __str__(self) -> str:
        links = sorted("<->".join(sorted(link)) for link in self.links)
        return ", ".join([*sorted(self.machines), *links[:_LINKS_SHOWN], *["..."] * (len(links) > _LINKS_SHOWN)])

    def _datacenter(self, host: str) -> str:
        return datacenter_of(self._agents[host])

    @property
    def datacenters(self) -> set[str]:
        """Those with a machine at fault, or with an end of a link at fault that has traffic."""
        return {self._datacenter(host) for host in self.machines.union(*filter(self._has_traffic, self.links))}

    @property
    def reporting_datacenters(self) -> set[str]:
        """Those that must report the fault even if it is harmless. A cut-off machine counts like a stopped one."""
        for host in self._agents:
            if not self.machines and self.links == {frozenset((host, other)) for other in self._agents.keys() - {host}}:
                return {self._datacenter(host)}
        return self.datacenters

    def _has_traffic(self, link: frozenset[str]) -> bool:
        """Between datacenters, only servers talk to each other."""
        return len(set(map(self._datacenter, link))) == 1 or all(self._agents[host].is_server for host in link)

    def is_named(self, finding: dict[str, Any], asked: MemoryAgent) -> bool:
        """
        Whether a finding names a machine or link at fault, or another datacenter that has one.

        A machine with a broken link counts as that link if it is at the other end from the asked agent, or is an end of
        all broken links.
        """
        hosts = {agent.node_name: name for name, agent in self._agents.items()}
        links = {frozenset((hosts.get(link["Source"]), hosts.get(link["Target"]))) for link in finding.get("Links", ())}
        if links & self.links or any(link & self.machines for link in links):
            return True
        for host in {hosts[node] for node in finding.get("Nodes", ()) if node in hosts}:
            is_on_all_links = self.links and all(host in link for link in self.links)
            if host in self.machines or frozenset((host, asked.name)) in self.links or is_on_all_links:
                return True
        return bool(set(finding.get("Datacenters", ())) & (self.datacenters - {self._datacenter(asked.name)}))
