"""
Fault injection common to all simulations: faults that start and end, and those of the network and of any process.

Each run uses a random subset of the kinds of faults, so that some runs have many faults of a few kinds (swarm testing,
Groce et al., 2012).
"""

import typing
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from random import Random

from simulation.network import Network
from txconsul.net.memory import Conditions, Wire
from txconsul.testing.clock import SimulatedClock

#: The share of worlds that get faults of links in addition, and the average seconds between two of these.
LINK_FAULTS_SHARE, LINK_FAULTS_PAUSE = 0.3, 6.0


class _World(typing.Protocol):
    """What fault injection needs from a simulation."""

    clock: SimulatedClock

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""


class _Server(typing.Protocol):
    """What fault injection needs from a process."""

    name: str


class FaultInjection[S: _Server](ABC):
    """
    Injects faults until it is stopped.

    @ivar active: descriptions of the present faults, by number.
    @cvar isolation_seconds: how long a process may be isolated: one of these, on average. C{cut_seconds} and
        C{bad_network_seconds} are the same for other faults of the network.
    """

    isolation_seconds: tuple[float, ...]
    cut_seconds: float
    bad_network_seconds: float

    def __init__(self, world: _World, rng: Random, servers: Mapping[str, S], network: Wire | Network) -> None:
        """
        @param servers: the processes by name.
        @param network: has C{conditions}, and C{cuts}: pairs of names between which all messages are lost.
        """
        self.active: dict[int, str] = {}
        self._rng = rng
        self._clock = world.clock
        self._trace = world.trace
        self._servers = servers
        self._network = network
        self._normal_conditions: Conditions = network.conditions
        self._count = 0
        self._ends: dict[int, Callable[[], None]] = {}
        self._stopped = False

    def start(
        self, faults: Sequence[Callable[[], None]], pauses: tuple[float, float], delays: tuple[float, ...]
    ) -> Sequence[Callable[[], None]]:
        """
        Choose a random subset of the faults, and start injecting them.

        @param pauses: the seconds between two faults are between these, on average.
        @param delays: of the network without a fault, in seconds.
        @return: the chosen faults.
        """
        rng = self._rng
        self._choose(faults, pauses)
        self._base = self._network.conditions = Conditions(
            delay=rng.choice(delays),
            late=rng.choice((0.0, 0.0, 0.05, 0.2)),
            loss=rng.choice((0.0, 0.01, 0.05)),
            double=rng.choice((0.0, 0.02, 0.1)),
        )
        self._schedule_next()
        return self._kinds

    def add_link_faults(self, seed: int, inject: Callable[[Random], None]) -> None:
        """Inject further faults in some worlds. They have their own generator, so the others keep their histories."""
        rng = Random(f"link faults {seed}")

        def repeat() -> None:
            if not self._stopped:
                inject(rng)
                self._clock.callLater(rng.expovariate(1 / LINK_FAULTS_PAUSE), repeat)

        if rng.random() < LINK_FAULTS_SHARE:
            self._clock.callLater(rng.uniform(0.0, LINK_FAULTS_PAUSE), repeat)

    def _choose(self, faults: Sequence[Callable[[], None]], pauses: tuple[float, float]) -> None:
        self._kinds = [kind for kind in faults if self._rng.random() < 0.5] or faults[:1]
        self._pause = self._rng.uniform(*pauses)

    def stop(self) -> None:
        """End all faults, and start no new ones."""
        self._stopped = True
        for end in list(self._ends.values()):
            end()
        self._ends.clear()
        self.active.clear()
        self._network.cuts.clear()
        self._network.conditions = self._normal_conditions

    def __str__(self) -> str:
        words = [f"{self._base.loss:.0%} loss"] if self._base.loss else []
        return ", ".join(words + list(self.active.values()))

    def _schedule_next(self) -> None:
        self._clock.callLater(self._rng.expovariate(1 / self._pause), self._inject_next)

    def _inject_next(self) -> None:
        if not self._stopped:
            self._rng.choice(self._kinds)()
            self._schedule_next()

    def _start_fault(self, seconds: float, text: str, end: Callable[[], None]) -> None:
        """Record a fault with the description C{text}, and call C{end} after about C{seconds}."""
        self._count += 1
        number = self._count
        self.active[number] = f"{text} from {self._clock.now:.1f} s"
        self._trace(f"*> {text}")
        self._ends[number] = end

        def finish() -> None:
            if self._ends.pop(number, None) is not None:
                del self.active[number]
                self._trace(f"*> end of {text}")
                end()

        self._clock.callLater(self._duration(seconds), finish)

    def _duration(self, seconds: float) -> float:
        """How long a fault lasts whose average is C{seconds}."""
        return self._rng.expovariate(1 / seconds)

    # ---- processes ----

    def _random_process(self) -> S:
        return self._rng.choice(list(self._servers.values()))

    @abstractmethod
    def _leader(self) -> S | None:
        """A server that leads."""

    @abstractmethod
    def _pause_server(self, server: S) -> None:
        """Pause a server for a random time."""

    def _pause_any(self) -> None:
        self._pause_server(self._random_process())

    def _pause_leader(self) -> None:
        leader = self._leader()
        if leader is not None:
            self._pause_server(leader)

    # ---- the network ----

    def _cut(self, text: str, cuts: set[tuple[str, str]], seconds: float) -> None:
        network = self._network
        cuts = cuts - network.cuts
        network.cuts |= cuts

        def end() -> None:
            network.cuts -= cuts

        self._start_fault(seconds, text, end)

    @staticmethod
    def _links(left: list[str], right: list[str]) -> set[tuple[str, str]]:
        return {(name, other) for name in left for other in right} | {(other, name) for name in left for other in right}

    def _isolate(self, server: S | None = None) -> None:
        name = (server or self._random_process()).name
        others = [other for other in self._servers if other != name]
        self._cut(f"{name} isolated", self._links([name], others), self._rng.choice(self.isolation_seconds))

    def _isolate_leader(self) -> None:
        leader = self._leader()
        if leader is not None:
            self._isolate(leader)

    def _cut_one_way(self) -> None:
        name, other = self._rng.sample(list(self._servers), 2)
        self._cut(f"one-way cut {name} -/-> {other}", {(name, other)}, self.cut_seconds)

    def _random_halves(self) -> tuple[list[str], list[str]]:
        names = list(self._servers)
        self._rng.shuffle(names)
        middle = self._rng.randrange(1, len(names))
        return names[:middle], names[middle:]

    def _bad_network(self) -> None:
        rng, network = self._rng, self._network
        network.conditions = Conditions(
            delay=rng.choice((0.002, 0.02, 0.06)),
            late=rng.choice((0.0, 0.3)),
            loss=rng.choice((0.0, 0.1, 0.3)),
            double=rng.choice((0.0, 0.3)),
        )

        def end() -> None:
            network.conditions = self._base

        self._start_fault(self.bad_network_seconds, f"bad network ({network.conditions.loss:.0%} loss)", end)
