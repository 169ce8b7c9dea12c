"""The faults of a simulated federation: those of the links come and go, while an operator carries out one procedure."""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from random import Random
from typing import TYPE_CHECKING
from uuid import UUID

from simulation.datacenters.federation import DATACENTERS, NoResponse, others
from simulation.datacenters.replication import check_nothing_is_wiped
from simulation.datacenters.troubles import Trouble
from simulation.fault_injection import FaultInjection
from simulation.members import datacenter_of
from txconsul.net.memory import Conditions
from txconsul.testing.memory_agent import MemoryAgent

if TYPE_CHECKING:
    from simulation.datacenters.world import DatacentersWorld

#: The links between datacenters without a fault: round trips of 25 ms on average.
GOOD_LINK = Conditions(delay=0.01)
#: Slow links: 300 ms on average for a round trip, or for each direction; some with 2 % loss.
SLOW_LINKS = tuple(Conditions(delay=delay, loss=loss) for delay in (0.12, 0.24) for loss in (0.0, 0.02, 0.02))
#: The procedures of the operator, with their weights.
PROCEDURES = {
    "nothing": 10,
    "rolling_restart": 2,
    "new_addresses": 2,
    "restore": 2,
    "empty_primary": 1,
    "promotion": 3,
}
#: The kinds of faults of the network.
LINK_FAULTS = ("silent_link", "one_way_link", "silent_datacenter", "slow_link", "silent_server")


class DatacentersFaults(FaultInjection[MemoryAgent]):
    """
    Injects faults until it is stopped.

    @ivar procedure: the name of the operator's procedure.
    @ivar restored: the datacenter in which a snapshot was restored, if any.
    @ivar replaces_data: whether a restore or a promotion has begun, after which replication starts anew.
    @ivar still_heard: pairs of datacenters where the first could not send, but received from the second. Each byte
        counts as a sign of life, so the first may notice the cut later, and more than once.
    """

    cut_seconds = 15.0

    def __init__(self, world: DatacentersWorld, rng: Random) -> None:
        federation = self._federation = world.federation
        super().__init__(world, rng, federation.cluster.agents, federation.cluster.wire)
        self._troubles = world.troubles
        self._wire = federation.cluster.wire
        (self.procedure,) = rng.choices(list(PROCEDURES), list(PROCEDURES.values()))
        if self.procedure == "empty_primary" and federation.ready != DATACENTERS:
            self.procedure = "restore"  # a late datacenter would know only the empty primary, and rightly keep to it
        self.restored = ""
        self.replaces_data = False
        self.still_heard: set[tuple[str, str]] = set()
        self._moves = 0
        self._cuts: Counter[tuple[str, str]] = Counter()
        #: Since when each link drops everything, and since when each datacenter is without power.
        self._silent: dict[frozenset[str], float] = {}
        for dc in DATACENTERS:
            for other in others(dc):
                self._set_link(dc, other, GOOD_LINK)
        self._base = self._normal_conditions
        self._choose([getattr(self, f"_{name}") for name in LINK_FAULTS], (3.0, 10.0))
        if self.procedure == "nothing" or rng.random() < 0.5:
            self._clock.callLater(rng.uniform(0.0, 1.0), self._inject_next)
        for dc in DATACENTERS:
            if dc not in federation.ready:
                self._start_late(dc)

    def __str__(self) -> str:
        return ", ".join([str(self._federation), self.procedure.replace("_", " "), *self.active.values()])

    def slow_down(self, factor: float) -> None:
        """Make the faults of the network rarer and longer."""
        self._pause *= factor
        self.cut_seconds *= factor

    def silent_since(self, dc: str, target: str) -> float:
        """Since when no server of C{target} can respond to C{dc}; infinite if one can."""
        return min(self._silent.get(frozenset(subject), inf) for subject in ((dc, target), (target,)))

    def _leader(self) -> MemoryAgent | None:
        return self._federation.cluster.leader(self._federation.primary)

    def _pause_server(self, server: MemoryAgent) -> None:
        raise AssertionError("no process is paused here: for other datacenters, it equals a silent server")

    # ---- the network ----

    def _names(self, *datacenters: str) -> list[str]:
        return [agent.name for dc in datacenters for agent in self._federation.agents[dc]]

    def _set_link(self, dc: str, other: str, conditions: Conditions) -> None:
        for name in self._names(dc):
            for remote in self._names(other):
                self._wire.between(name, remote, conditions)

    def _cut_link(self, dc: str, targets: Sequence[str], *, one_way: bool = False) -> None:
        """Cut the links from a datacenter to others, unless one of them is already cut."""
        links = [frozenset((dc, target)) for target in targets]
        if any(link in self._silent for link in links):
            return
        near, far = self._names(dc), self._names(*targets)
        cuts = {(name, other) for name in near for other in far} if one_way else self._links(near, far)
        for link in links:
            self._troubles.begin(Trouble.CUT, *link)
            self._silent[link] = self._clock.now
        if one_way:
            self.still_heard.update((dc, target) for target in targets)

        def end() -> None:
            for link in links:
                del self._silent[link]

        self._drop(f"{dc} {'-/->' if one_way else '<-/->'} {'+'.join(targets)}", cuts, end)

    def _drop(self, text: str, cuts: set[tuple[str, str]], on_end: Callable[[], None] = lambda: None) -> None:
        """Cut pairs of hosts for a while. A pair is connected again when the last of its faults ends."""
        self._cuts.update(cuts)
        self._wire.cuts = set(self._cuts)

        def end() -> None:
            self._cuts -= Counter(cuts)
            self._wire.cuts = set(self._cuts)
            self._troubles.changes += 1
            on_end()

        self._start_fault(self.cut_seconds, text, end)

    def _silent_link(self) -> None:
        dc, other = self._rng.sample(DATACENTERS, 2)
        self._cut_link(dc, [other])

    def _one_way_link(self) -> None:
        dc, other = self._rng.sample(DATACENTERS, 2)
        self._cut_link(dc, [other], one_way=True)

    def _silent_datacenter(self) -> None:
        dc = self._rng.choice((self._federation.primary, *DATACENTERS))
        self._cut_link(dc, others(dc))

    def _start_late(self, dc: str) -> None:
        self._cut_link(dc, others(dc))
        for agent in self._federation.agents[dc]:
            agent.start()

    def _slow_link(self) -> None:
        dc, other = self._rng.sample(DATACENTERS, 2)
        conditions = self._rng.choice(SLOW_LINKS)
        self._troubles.begin(Trouble.SLOW, dc, other)
        self._set_link(dc, other, conditions)
        text = f"{dc} <-> {other} takes {conditions.delay * 2500:.0f} ms with {conditions.loss:.0%} loss"
        self._start_fault(self.cut_seconds, text, lambda: self._set_link(dc, other, GOOD_LINK))

    def link_fault(self, rng: Random) -> None:
        """Make a link thin, or let its firewall forget all connections."""
        dc, other = rng.sample(DATACENTERS, 2)
        if rng.random() < 0.5:
            self._troubles.begin(Trouble.SLOW, dc, other)
            self._wire.limit(self._names(dc), self._names(other), 2, 0.1)
            self._start_fault(self.cut_seconds, f"{dc} <-> {other} has 2 Mbit/s", self._wire.queues.clear)
        else:
            self._troubles.begin(Trouble.CUT, dc, other)
            self._trace(f"*> a firewall forgets the connections of {dc} <-> {other}")
            self._wire.forget(self._names(dc), self._names(other))

    def _silent_server(self) -> None:
        """One server of several goes silent for the other datacenters, or for its own too."""
        federation, now = self._federation, self._clock.now
        # A second impaired server would end the majority, and so be a silent datacenter, which is a fault of its own.
        large = [dc for dc in DATACENTERS if len(federation.servers[dc]) > 1 and not self._troubles.impaired(now, dc)]
        if not large:
            return
        dc = self._rng.choice(large)
        server = self._rng.choice(federation.servers[dc])
        self._troubles.begin(Trouble.UNREACHABLE, server.name)
        names, text = self._names(*others(dc)), f"{server.name} is silent in the WAN"
        if self.procedure == "nothing" and self._rng.random() < 0.5:  # an operator would wait for it
            names, text = [name for name in self._servers if name != server.name], f"{server.name} is silent"
            self._troubles.begin(Trouble.UNHEALTHY, dc)
            if server.leads:
                self._troubles.begin(Trouble.LEADERLESS, dc)
        self._drop(text, self._links([server.name], names))

    # ---- the operator ----

    async def operate(self) -> None:
        """Carry out the procedure."""
        await self._federation.sleep(self._rng.uniform(0.5, 4.0))
        if self.procedure != "nothing":
            procedure: Callable[[], Awaitable[None]] = getattr(self, f"_{self.procedure}")
            await procedure()

    async def _wait_until_healthy(self, dc: str) -> None:
        async def check() -> None:
            if self._troubles.had(self._clock.now, Trouble.UNHEALTHY, dc):
                raise NoResponse(f"{dc} is not healthy")

        self._troubles.observe()
        await self._federation.eventually("restarted_agents_recover", check)

    def _kill(self, agents: Sequence[MemoryAgent], *, silent: bool) -> None:
        self._trace(f"*> {'+'.join(agent.name for agent in agents)} {'without power' if silent else 'killed'}")
        for agent in agents:
            agent.kill(silent)
        self._troubles.changes += 1
        self._troubles.observe()

    def _start(self, agents: Sequence[MemoryAgent], **settings: object) -> None:
        for agent in agents:
            self._trace(f"*> {agent.name} starts at {agent.address} {settings or ''}")
            agent.configuration |= settings
            agent.start()

    async def _restart(self, agents: Sequence[MemoryAgent], **settings: object) -> None:
        """Restart agents of one datacenter together, and wait until it is healthy."""
        if len(agents) == 1 and agents[0].is_server and self._rng.random() < 0.7:
            self._trace(f"*> {agents[0].name} stops")
            self._troubles.begin(Trouble.IMPAIRED, agents[0].name)
            self._troubles.begin(Trouble.UNHEALTHY, dc := datacenter_of(agents[0]))
            await agents[0].stop()
            self._troubles.end(Trouble.IMPAIRED, agents[0].name)
            self._troubles.end(Trouble.UNHEALTHY, dc)
            self._troubles.observe()
        else:
            self._kill(agents, silent=False)
        await self._federation.sleep(self._rng.uniform(0.1, 2.0))
        self._start(agents, **settings)
        await self._wait_until_healthy(datacenter_of(agents[0]))

    async def _rolling_restart(self) -> None:
        for server in self._federation.servers[self._rng.choice(self._federation.ready)]:
            await self._restart([server])
            await self._federation.sleep(self._rng.uniform(1.0, 3.0))

    async def _new_addresses(self) -> None:
        """One server of a datacenter, or all of them, return with other addresses."""
        dc = self._rng.choice(self._federation.ready)
        servers = self._federation.servers[dc]
        moving = servers if self._rng.random() < 0.3 else [self._rng.choice(servers)]
        self._kill(moving, silent=self._rng.random() < 0.5)
        for server in moving:
            self._moves += 1
            server.address = f"10.100.0.{self._moves}"
            self._troubles.begin(Trouble.UNREACHABLE, server.name)
        await self._federation.sleep(self._rng.uniform(0.1, 5.0))
        self._start(moving)

    async def _restore(self, dc: str = "") -> None:
        dc = self.restored = dc or self._rng.choice((self._federation.primary, *self._federation.ready))
        self.replaces_data = True
        self._trace(f"*> a snapshot is restored in {dc}")
        self._troubles.begin(Trouble.REPLACED, dc)
        await self._federation.insist(dc, "PUT", "/v1/snapshot", self._federation.archives[dc])
        if not self._troubles.had(0, Trouble.EMPTY, dc):
            self._troubles.end(Trouble.REPLACED, dc)

    async def _empty_primary(self) -> None:
        """The primary returns with empty disks, and is restored after a while."""
        federation, dc = self._federation, self._federation.primary
        self.replaces_data = True
        self._troubles.begin(Trouble.REPLACED, dc)
        self._troubles.begin(Trouble.EMPTY, dc)
        self._kill(federation.servers[dc], silent=False)
        for server in federation.servers[dc]:
            server.rebuild(str(UUID(bytes=self._rng.randbytes(16), version=4)))
        await federation.sleep(self._rng.choice((0.0, 1.0, 3.0)))  # without a pause, blocking queries go on waiting
        self._start(federation.servers[dc])
        await federation.insist(dc, "GET", "/v1/catalog/nodes")
        await federation.sleep(self._rng.choice((3.0, 8.0, 8.0, 15.0, 50.0)))
        for other in federation.ready[1:]:
            await check_nothing_is_wiped(federation, other)
        await self._restore(dc)

    async def _promotion(self) -> None:
        """The primary is lost or still runs, and a secondary takes over. The old primary may return as a secondary."""
        federation, rng, old = self._federation, self._rng, self._federation.primary
        is_planned = rng.random() < 0.3
        if not is_planned:
            self._kill(federation.agents[old], silent=True)
            self._silent[frozenset((old,))] = self._clock.now
            for dc in others(old):
                self._troubles.begin(Trouble.CUT, old, dc)
            await federation.sleep(rng.uniform(0.0, 10.0))
        heirs = [dc for dc in federation.ready[1:] if federation.stores_tokens(dc)]
        if heirs:  # any other would lose the tokens of the clients, which still run. ChangingPrimaries promotes those
            self.replaces_data = True
            heir = federation.primary = rng.choice(heirs)
            for dc in [heir, *(dc for dc in others(heir) if is_planned or dc != old)]:
                await self._change_primary(dc, heir)
        if is_planned:
            return
        if heirs and rng.random() < 0.5:
            federation.lost.add(old)
        else:
            del self._silent[frozenset((old,))]
            self._start(federation.agents[old], primary_datacenter=federation.primary)

    async def _change_primary(self, dc: str, primary: str) -> None:
        """Restart a datacenter with another C{primary_datacenter}: agent by agent, or all at once."""
        agents = self._federation.agents[dc]
        for group in [[agent] for agent in agents] if self._rng.random() < 0.4 else [agents]:
            await self._restart(group, primary_datacenter=primary)
