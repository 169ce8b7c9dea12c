"""Faults of the processes of a datacenter: they are killed, suspended and restarted, as a seed chooses."""

from collections import Counter
from random import Random
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from tests.real.cluster import ClusterAgent

if TYPE_CHECKING:
    from tests.real.cluster_faults import World

#: How often a process that was asked to end is checked.
LOOK_SECONDS = 0.05


class Faults:
    """
    A sequence of faults, mostly with successful requests in between.

    @ivar counts: the number of faults of each kind.
    """

    def __init__(self, world: World, rng: Random) -> None:
        self._world = world
        self._rng = rng
        self._clock = world.clock
        self.counts: Counter[str] = Counter()

    async def run(self, until: float) -> None:
        """Make trouble until then."""
        kinds = (
            self._kill_leader,
            self._kill_leader,
            self._pause_leader,
            self._pause_leader,
            self._kill_some,
            self._pause_some,
            self._end_leader,
            self._kill_all,
        )
        while self._clock.seconds() < until:
            await self._rng.choice(kinds)()
            if self._rng.random() < 0.8:
                await self._world.at_work()
            await self._sleep(self._rng.uniform(0.0, 2.0))

    def _sleep(self, seconds: float) -> Deferred[None]:
        return deferLater(self._clock, seconds)

    def _leader(self) -> ClusterAgent:
        return self._world.cluster.leader() or self._some()[0]

    def _some(self) -> list[ClusterAgent]:
        agents = self._world.cluster.agents
        return self._rng.sample(agents, self._rng.choice((1, 1, 2, 3)))

    def _begin(self, what: str, agents: list[ClusterAgent], more: str = "") -> None:
        self.counts[what] += 1
        self._world.trace(f"*> {', '.join(agent.name for agent in agents)}: {what}{more}")

    async def _kill(self, what: str, agents: list[ClusterAgent]) -> None:
        self._begin(what, agents)
        for agent in agents:
            agent.kill()
        for agent in agents:
            await self._sleep(self._rng.choice((0.0, 0.0, 3.0)) * self._rng.random())
            agent.start()

    async def _pause(self, what: str, agents: list[ClusterAgent]) -> None:
        seconds = self._rng.choice((0.2, 1.0, 4.0)) * (0.5 + self._rng.random())
        self._begin(what, agents, f" for {seconds:.2f} s")
        for agent in agents:
            agent.pause()
        await self._sleep(seconds)
        for agent in agents:
            agent.resume()

    async def _kill_leader(self) -> None:
        await self._kill("leader killed", [self._leader()])

    async def _pause_leader(self) -> None:
        await self._pause("leader paused", [self._leader()])

    async def _kill_some(self) -> None:
        await self._kill("some killed", self._some())

    async def _pause_some(self) -> None:
        await self._pause("some paused", self._some())

    async def _kill_all(self) -> None:
        await self._kill("all killed", self._world.cluster.agents)

    async def _end_leader(self) -> None:
        agent = self._leader()
        self._begin("leader ended", [agent])
        agent.end()
        while agent.is_up:
            await self._sleep(LOOK_SECONDS)
        agent.start()
