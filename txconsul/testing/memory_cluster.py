"""A whole cluster in one process, without sockets, files or delays. Its time advances only when the test says so."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from random import Random
from uuid import UUID

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.net.memory import Conditions, Wire
from txconsul.testing import secured_cluster
from txconsul.testing.clock import SimulatedClock
from txconsul.testing.memory_agent import MemoryAgent

__all__ = ["MemoryCluster"]

#: The default timeout in virtual seconds: longer than any blocking query waits.
TIMEOUT_SECONDS = 600.0
#: Virtual seconds in which a cluster must elect a leader.
START_SECONDS = 60.0
#: Virtual seconds between two requests of a condition that asks an agent.
_POLL_SECONDS = 0.1
#: The address of the test's requests.
CLIENT_ADDRESS = "10.255.0.1"


class MemoryCluster:
    """
    Servers and clients of one or several datacenters.

    Every agent is complete, with an HTTP API on port 8500 of its own address. Only the WAN gossip pool is left out if
    there is a single datacenter. The seed determines everything: the same seed with the same calls gives the same run.

    As a context manager, it starts the agents and stops them.

    @ivar clock: the virtual time, an L{IReactorTime<twisted.internet.interfaces.IReactorTime>}.
    @ivar wire: the simulated network, where tests can inject faults.
    @ivar client: the L{INetwork<txconsul.interfaces.INetwork>} of an additional host, for programs that a test runs.
    @ivar agents: by name.
    """

    def __init__(
        self,
        servers: int = 1,
        clients: int = 0,
        *,
        datacenters: Sequence[str] = ("dc1",),
        seed: int = 1,
        conditions: Conditions | None = None,
        configuration: Mapping[str, object] | None = None,
        plugins: Iterable[object] = (),
        secure: bool = False,
        dial_out: Iterable[str] = (),
    ) -> None:
        """
        @param servers: the number of servers in each datacenter: C{server1} and so on; after the first datacenter,
            C{dc2-server1} and so on.
        @param clients: the number of client agents in each datacenter, C{client1} and so on.
        @param conditions: of the network; by default half a millisecond each way, and no loss.
        @param configuration: for every agent: keys and values as in a configuration file.
        @param plugins: that the agents can use although they are not installed.
        @param secure: make a secured cluster. L{start} founds it with C{server1}, and invites the other agents.
        @param dial_out: the datacenters that only dial out. Each is behind NAT (see L{put_behind_nat}), and its servers
            have the setting C{dial_out}. This needs C{secure}.
        """
        self.seed = seed
        self._steps = 0
        self._secure = secure
        self._management_token = ""
        self.plugins = tuple(plugins)
        self.clock = SimulatedClock(1000.0)
        self.wire = Wire(self.clock, Random(f"{seed} wire"), conditions)
        self.wire.date_at = self._date_at
        self.client = self.wire.host("test", CLIENT_ADDRESS)
        self.agents: dict[str, MemoryAgent] = {}
        self._random = Random(f"{seed} cluster")
        self._configuration = dict(configuration or {})
        self._datacenters = list(datacenters)
        self._dial_out = list(dial_out)
        self._sources_behind_nat: dict[str, set[str]] = {}
        for datacenter in self._dial_out:
            self.put_behind_nat(datacenter)
        # By name, since addresses may change.
        self._first_servers = [f"server{number}" for number in range(1, servers + 1)]
        for datacenter in datacenters:
            for _ in range(servers):
                self.add(datacenter=datacenter)
            for _ in range(clients):
                self.add(server=False, datacenter=datacenter)

    def add(self, *, server: bool = True, datacenter: str = "", read_replica: bool = False) -> MemoryAgent:
        """
        Add an agent, without starting it.

        @param datacenter: by default the first one.
        @param read_replica: a server without a vote: C{replica1} and so on.
        @return: the agent; after C{server3}, it is C{server4}.
        """
        datacenter = datacenter or self._datacenters[0]
        number = self._datacenters.index(datacenter)
        prefix = f"{datacenter}-" if number else ""
        kind = prefix + ("replica" if read_replica else "server" if server else "client")
        count = 1 + sum(name.startswith(kind) for name in self.agents)
        name = f"{kind}{count}"
        keys: dict[str, object] = {"datacenter": datacenter, "server": server}
        keys["retry_join"] = [prefix + other for other in self._first_servers if prefix + other != name]
        if read_replica:
            keys["read_replica"] = True
        elif server and count <= len(self._first_servers):
            keys["bootstrap_expect"] = len(self._first_servers)  # an additional server does not bootstrap a new group
        if server and len(self._datacenters) > 1:
            keys["retry_join_wan"] = self._first_servers
        elif server:
            keys["ports"] = {"serf_wan": -1}  # a WAN pool would have no other member
        if self._secure:  # the invitations have the addresses
            keys = {key: keys[key] for key in keys if key not in ("retry_join", "retry_join_wan", "bootstrap_expect")}
            keys |= {"secure": True} if name == "server1" else {}
        if server and datacenter in self._dial_out:
            keys |= {"dial_out": True, "retry_join_wan": self._first_servers}
        if (sources := self._sources_behind_nat.get(datacenter)) is not None:
            sources.add(name)
            self.wire.allowed_sources[name] = sources
        node_id = str(UUID(bytes=self._random.randbytes(16), version=4))
        address = f"10.{number}.{2 if read_replica else 0 if server else 1}.{count}"
        agent = self.agents[name] = MemoryAgent(self, name, address, node_id, {**keys, **self._configuration})
        return agent

    def __getitem__(self, name: str) -> MemoryAgent:
        """Return an agent by its name. In the first datacenter, C{dc1-server1} means C{server1}."""
        return self.agents[self._host_name(name)]

    def _host_name(self, name: str) -> str:
        return name if name in self.agents else name.removeprefix(f"{self._datacenters[0]}-")

    def _date_at(self, host: str) -> float:
        """Return the date of a host's agent. Hosts without an agent have that of the first one."""
        return (self.agents.get(host) or next(iter(self.agents.values()))).date

    @property
    def servers(self) -> list[MemoryAgent]:
        """All servers."""
        return [agent for agent in self.agents.values() if agent.configuration["server"]]

    @property
    def clients(self) -> list[MemoryAgent]:
        """All client agents."""
        return [agent for agent in self.agents.values() if not agent.configuration["server"]]

    def leader(self, datacenter: str = "dc1") -> MemoryAgent | None:
        """
        Return the server that considers itself the leader of a datacenter; if there are several, the one with the
        highest term.
        """
        leading = [
            server for server in self.servers if server.leads and server.configuration["datacenter"] == datacenter
        ]
        return max(leading, key=lambda server: server.agent.server.consensus.term if server.agent else 0, default=None)

    # ---- secured clusters ----

    @property
    def management_token(self) -> str:
        """The management token of a secured cluster; empty until it is founded."""
        if not self._management_token:
            self._management_token = secured_cluster.read_management_token(self)
        return self._management_token

    def invite(self, role: str = "client", via: MemoryAgent | None = None, **body: object) -> str:
        """
        Create an invitation to a secured cluster, and return its line.

        @param via: the agent that is asked; by default the leader of the first datacenter.
        @param body: further fields of C{PUT /v1/invitation}.
        """
        return secured_cluster.invite(self, via or self.leader(self._datacenters[0]), {"Role": role, **body})

    # ---- start and stop ----

    def start(self) -> MemoryCluster:
        """
        Start all agents, and advance the time until every datacenter has a leader. New datacenters then get up to
        L{START_SECONDS} to join. It is no error if they do not, since a test may keep them apart.

        @raise TimeoutError: a datacenter has no leader in time.
        """
        new_servers = [
            one for one in self.servers if not one.runs and (self._secure or one.configuration.get("retry_join_wan"))
        ]
        if self._secure:
            secured_cluster.start_agents(self)
        for agent in self.agents.values():
            if not agent.is_up:
                agent.start()
        self.until(self._has_leaders, START_SECONDS)
        with suppress(TimeoutError):
            self.until(lambda: _know_each_other(new_servers), START_SECONDS)
        return self

    def _has_leaders(self) -> bool:
        for agent in self.agents.values():
            if agent.failure is not None:
                agent.failure.raiseException()
        with_leader = {server.configuration["datacenter"] for server in self.servers if server.leads}
        return all(server.configuration["datacenter"] in with_leader for server in self.servers)

    def stop(self) -> None:
        """Stop all agents as termination signals do."""
        for agent in self.agents.values():
            self.result(agent.stop())

    def __enter__(self) -> MemoryCluster:
        try:
            return self.start()
        except BaseException:
            self._kill()
            raise

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None:  # otherwise an error of the stop could hide the test's
                for agent in self.agents.values():
                    if not agent.is_paused:
                        self.result(agent.stop())
        finally:
            self._kill()

    def _kill(self) -> None:
        for agent in self.agents.values():
            agent.kill()

    # ---- time ----

    def advance(self, seconds: float) -> None:
        """Advance the time. An hour of an idle cluster takes a moment."""
        self.clock.advance(seconds)

    def until(self, done: Callable[[], bool], seconds: float = TIMEOUT_SECONDS) -> None:
        """
        Advance the time until a condition is true.

        @raise TimeoutError: it is still false after this many virtual seconds.
        """
        clock = self.clock
        deadline = clock.now + seconds
        while True:
            checked_at, steps = clock.now, self._steps
            if done():
                return
            has_sent_request = checked_at < clock.now or steps < self._steps  # a request over loopback takes no time
            if has_sent_request and clock.now < deadline:
                clock.run_until(min(deadline, clock.now + _POLL_SECONDS))
                continue
            next_call_time = clock.next_time()
            if has_sent_request or next_call_time is None or next_call_time > deadline:
                clock.run_until(deadline)
                if done():
                    return
                raise TimeoutError(f"the condition is still false after {seconds} virtual seconds")
            self._steps += 1
            clock.step()

    def result[T](self, deferred: Deferred[T], seconds: float = TIMEOUT_SECONDS) -> T:
        """
        Advance the time until a Deferred has fired.

        @return: its result. If it fails, the exception is raised.
        @raise TimeoutError: it has not fired after this many virtual seconds. It is cancelled.
        """
        results: list[T | Failure] = []
        deferred.addBoth(results.append)
        try:
            self.until(lambda: bool(results), seconds)
        except TimeoutError:
            deferred.cancel()
            raise
        if isinstance(result := results[0], Failure):
            result.raiseException()
        return result

    # ---- faults ----

    def part(self, *groups: Iterable[str]) -> None:
        """Partition the network between these groups of agents. The test's own requests still reach all of them."""
        self.wire.part(*[list(map(self._host_name, group)) for group in groups])

    def mend(self) -> None:
        """Remove all partitions."""
        self.wire.mend()

    def put_behind_nat(self, datacenter: str) -> None:
        """
        Let no other datacenter connect to the hosts of this one, or send them datagrams, even after L{mend}. Existing
        connections remain, and the test's own requests still arrive.

        @raise ValueError: the cluster has no such datacenter.
        """
        if datacenter not in self._datacenters:
            raise ValueError(f"{datacenter!r} is not one of the datacenters {self._datacenters}")
        hosts = [name for name, agent in self.agents.items() if agent.configuration["datacenter"] == datacenter]
        sources = self._sources_behind_nat[datacenter] = {self.client.name, *hosts}
        self.wire.allowed_sources |= dict.fromkeys(hosts, sources)

    def remove_nat(self, datacenter: str) -> None:
        """Undo L{put_behind_nat}. The servers keep their settings."""
        for host in self._sources_behind_nat.pop(datacenter):
            self.wire.allowed_sources.pop(host, None)


def _know_each_other(servers: Sequence[MemoryAgent]) -> bool:
    """Return whether each of these servers has the datacenters of all others in its WAN pool."""
    datacenters = {server.configuration["datacenter"] for server in servers}
    pools = [server.agent.pools.wan for server in servers if server.agent is not None]
    return len(datacenters) < 2 or all(
        pool.node is not None and datacenters <= {member.tags.get("dc") for member in pool.node.members}
        for pool in pools
        if pool is not None
    )
