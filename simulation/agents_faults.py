"""
The faults of simulated agents, chosen by the seed as in L{simulation.raft_faults}.

No snapshot is restored and no disk is emptied, since both may undo acknowledged writes, which no history allows. Only
servers get faults of disks, since client agents in memory store nothing.
"""

import typing
from random import Random

from simulation.agents_clients import DATACENTER
from simulation.fault_injection import FaultInjection
from txconsul.testing.clock import SimulatedClock
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: The usual duration of a sync.
SYNC_SECONDS = 0.001
#: The timeout of operators' requests.
OPERATOR_SECONDS = 30.0
#: The share of pauses that outlast the TTLs of keys, sessions and cached tokens, and their range in seconds. Tombstones
#: live for 15 minutes, which would multiply the time of a run.
LONG_PAUSE_SHARE = 0.25
LONG_PAUSE_SECONDS = (20.0, 45.0)
#: The most agents. More only cost time.
AGENTS_MAX = 7
#: The kinds of faults, with what the cluster needs for them: several agents, read replicas, or several datacenters.
FAULTS = {
    **dict.fromkeys(("kill", "power_cut", "kill_at_syncs", "pause_leader", "pause_any", "bad_network"), ""),
    **dict.fromkeys(("slow_disk", "full_disk", "failing_disk", "shift_clock", "move", "leave"), ""),
    **dict.fromkeys(("isolate", "isolate_leader", "cut_one_way", "split", "bridge"), "agents"),
    **dict.fromkeys(("force_leave", "remove_peer", "transfer_leadership", "add_agent"), "agents"),
    "switch_replica": "replicas",
    "cut_datacenters": "datacenters",
}


class _World(typing.Protocol):
    """What the faults need from a simulation."""

    cluster: MemoryCluster
    clock: SimulatedClock

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""

    def new_address(self) -> str:
        """An address that was never used."""


class AgentsFaults(FaultInjection[MemoryAgent]):
    """
    Injects faults until it is stopped.

    @ivar moves: whether agents may restart with another address.
    """

    isolation_seconds = (1.0, 5.0, 20.0)
    cut_seconds = 5.0
    bad_network_seconds = 4.0

    def __init__(self, world: _World, rng: Random) -> None:
        super().__init__(world, rng, world.cluster.agents, world.cluster.wire)
        self._world = world
        self._cluster = world.cluster
        self._replicas = [server for server in self._cluster.servers if server.configuration.get("read_replica")]
        has = {
            "agents": len(self._cluster.agents) > 1,
            "replicas": self._replicas,
            "datacenters": self._remote_agents(),
        }
        faults = [getattr(self, f"_{name}") for name, needs in FAULTS.items() if not needs or has[needs]]
        for agent in self._cluster.agents.values():
            self._heal_disk(agent)
        self.moves = self._move in self.start(faults, (0.5, 3.0), (0.0005, 0.002, 0.01))

    def _leader(self) -> MemoryAgent | None:
        return self._cluster.leader()

    def _random_server(self) -> MemoryAgent:
        return self._rng.choice(self._cluster.servers)

    # ---- processes ----

    def _crash(self, agent: MemoryAgent, silent: bool) -> None:
        if agent.is_up:
            self._trace(f"*> {agent.name} {'loses its power' if silent else 'is killed'}")
            agent.kill(silent, loses=self._rng)

    def _kill(self) -> None:
        leader = self._cluster.leader()
        self._crash(leader if leader is not None and self._rng.random() < 0.4 else self._random_process(), False)

    def _power_cut(self) -> None:
        for agent in self._cluster.agents.values() if self._rng.random() < 0.5 else [self._random_process()]:
            self._crash(agent, True)

    def _kill_at_syncs(self) -> None:
        """The agent may be killed during a sync."""
        agent = self._random_server()

        def seconds() -> float:
            if self._rng.random() < 0.05:
                self._clock.callLater(SYNC_SECONDS * self._rng.random(), self._crash, agent, self._rng.random() < 0.5)
            return SYNC_SECONDS

        agent.disk.sync_seconds = seconds
        self._start_fault(3.0, f"{agent.name} may be killed at each sync", lambda: self._heal_disk(agent))

    def _pause_server(self, agent: MemoryAgent) -> None:
        seconds = self._rng.choice((0.3, 2.0, 8.0)) * (0.5 + self._rng.random())
        if self._rng.random() < LONG_PAUSE_SHARE:
            seconds = self._rng.uniform(*LONG_PAUSE_SECONDS)
        self._trace(f"*> {agent.name} stands still for {seconds:.3f} s")
        agent.pause(seconds)

    def _pause_leader(self) -> None:
        """Pause the leader. If a session expires soon, do so just before: it then acts on that first when it wakes."""
        leader, now = self._leader(), self._clock.now
        deadlines = leader.agent.server.duties.timers._deadlines.values() if leader and leader.agent else ()
        if leader is not None and 0.001 < (left := min(deadlines, default=now) - now) < 2.0:
            self._clock.callLater(left - 0.001, self._pause_server, leader)
        else:
            super()._pause_leader()

    def _move(self) -> None:
        """Kill an agent and restart it at another address."""
        agent = self._random_process()
        if agent.is_up:
            self._crash(agent, self._rng.random() < 0.5)
            agent.address = self._world.new_address()
            self._trace(f"*> {agent.name} moves to {agent.address}")

    def _shift_clock(self) -> None:
        """Change an agent's wall clock."""
        agent = self._random_process()
        agent.wall_offset += self._rng.choice((-86400.0, -30.0, 30.0, 86400.0))
        self._trace(f"*> the clock of {agent.name} is wrong by {agent.wall_offset} s")

    def set_clocks(self) -> None:
        """Correct all wall clocks. L{stop} does not, since the agents must also recover with wrong ones."""
        for agent in self._cluster.agents.values():
            agent.wall_offset = 0.0

    # ---- membership ----

    def _request(self, agent: MemoryAgent, method: str, target: str) -> None:
        """Send an operator's request, and ignore the result."""
        self._trace(f"*> {agent.name} gets the request {method} {target}")
        request = agent.request(method, target)
        request.addTimeout(OPERATOR_SECONDS, self._clock).addErrback(lambda failure: None)

    def _leave(self) -> None:
        """An agent leaves; it will be restarted."""
        self._request(self._random_process(), "PUT", "/v1/agent/leave")

    def _force_leave(self) -> None:
        """Force an agent to leave, whether it has failed or not."""
        self._request(self._random_process(), "PUT", f"/v1/agent/force-leave/{self._random_process().name}")

    def _remove_peer(self) -> None:
        """Remove a server from the Raft group; the leader adds it again when it sees it in gossip."""
        self._request(self._random_process(), "DELETE", f"/v1/operator/raft/peer?id={self._random_server().node_id}")

    def _transfer_leadership(self) -> None:
        self._request(self._random_process(), "POST", "/v1/operator/raft/transfer-leader")

    def _switch_replica(self) -> None:
        """A read replica restarts as a voter, or as a read replica again. Others never do, so that voters remain."""
        agent = self._rng.choice(self._replicas)
        self._crash(agent, False)
        is_replica = agent.configuration["read_replica"] = not agent.configuration["read_replica"]
        self._trace(f"*> {agent.name} will start as a {'read replica' if is_replica else 'voter'}")

    def _add_agent(self) -> None:
        """Add another agent permanently."""
        if len(self._cluster.agents) < AGENTS_MAX:
            agent = self._cluster.add(server=self._rng.random() < 0.7)
            self._heal_disk(agent)
            self._trace(f"*> {agent.name} is new")
            agent.start()

    # ---- the network ----

    def link_fault(self, rng: Random) -> None:
        """Give a server a thin link, let a firewall forget its connections, or leave it only its client agents."""
        wire, servers = self._cluster.wire, [server.name for server in self._cluster.servers]
        name = servers.pop(rng.randrange(len(servers)))
        others = [other for other in self._cluster.agents if other != name]
        match rng.choice(("thin", "forget", "cut")):
            case "thin":
                wire.limit([name], others, rng.choice((0.5, 2)), rng.choice((0.02, 0.3)))
                self._start_fault(self.cut_seconds, f"a thin link to {name}", wire.queues.clear)
            case "forget":
                self._trace(f"*> a firewall forgets the connections of {name}")
                wire.forget([name], others)
            case "cut":
                self._cut(f"only client agents reach {name}", self._links([name], servers), 3 * self.cut_seconds)

    def _split(self) -> None:
        left, right = self._random_halves()
        text = f"split {'+'.join(left)} | {'+'.join(right)}"
        self._cut(text, self._links(left, right), self._rng.choice((2.0, 8.0)))

    def _remote_agents(self) -> list[str]:
        """The agents of other datacenters than the first."""
        agents = self._cluster.agents
        return [name for name, agent in agents.items() if agent.configuration["datacenter"] != DATACENTER]

    def _cut_datacenters(self) -> None:
        distant = self._remote_agents()
        near = [name for name in self._cluster.agents if name not in distant]
        self._cut("no connection between the datacenters", self._links(near, distant), self._rng.choice((3.0, 15.0)))

    def _bridge(self) -> None:
        left, right = self._random_halves()
        bridge = left.pop()
        if left:
            text = f"only {bridge} between {'+'.join(left)} | {'+'.join(right)}"
            self._cut(text, self._links(left, right), self.cut_seconds)

    # ---- disks ----

    def _heal_disk(self, agent: MemoryAgent) -> None:
        agent.disk.sync_seconds = lambda: SYNC_SECONDS

    def _slow_disk(self) -> None:
        agent = self._random_server()
        seconds = self._rng.choice((0.02, 0.2, 2.0))
        agent.disk.sync_seconds = lambda: seconds * (0.5 + self._rng.random())
        self._start_fault(4.0, f"slow disk at {agent.name}", lambda: self._heal_disk(agent))

    def _full_disk(self) -> None:
        server = self._random_server()
        disk, events_disk = server.disk, server.events_disk
        disk.full = events_disk.full = True
        disk.full_for_votes = self._rng.random() < 0.3

        def end() -> None:
            disk.full = disk.full_for_votes = events_disk.full = False

        self._start_fault(4.0, "a full disk", end)

    def _failing_disk(self) -> None:
        agent = self._random_server()
        if agent.is_up:
            agent.disk.failing = agent.events_disk.failing = True
            self._trace(f"*> failing disk at {agent.name}")
