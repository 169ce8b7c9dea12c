"""Raft on links with a limited rate and a long round trip."""

from itertools import combinations

from simulation.invariants import InvariantViolated
from simulation.links.scenario import MANAGEMENT, LinkScenario, names
from txconsul.net.memory.link import LinkQueue
from txconsul.raft.runner import Consensus
from txconsul.testing.memory_agent import MemoryAgent

#: Mbit/s and seconds of a round trip. A simulated connection's window can fill each of these links.
LINKS = ((2, 0.3), (2, 0.02), (5, 0.04), (5, 0.15), (20, 0.04))
#: The sizes of values.
SIZES = (1_000, 10_000, 100_000, 400_000)
#: The limits of the bytes and of the time, as factors.
BYTES_FACTOR, TIME_FACTOR = 1.3, 1.5
#: The round trips for connections, for finding the end of the follower's log, and for the first window.
ROUND_TRIPS = 10


def _consensus(server: MemoryAgent) -> Consensus:
    assert server.agent is not None
    return server.agent.server.consensus


class ThinLink(LinkScenario):
    """The rules C{no_waste} and C{leader_stays}."""

    def run(self) -> None:
        self._mbit, self._round_trip = self.rng.choice(LINKS)
        self._size = self.rng.choice(SIZES)
        # The window cannot keep a snapshot or one large entry out of a deep queue.
        self._depth = self.rng.choice((0.1, 0.3 if self._size > 10_000 or self.fault == "snapshot" else 5.0))
        self.notes += [f"{self._mbit} Mbit/s", f"{self._round_trip} s", f"queue {self._depth} s", f"{self._size} bytes"]
        for server in self.servers() if self.fault == "snapshot" else ():
            server.configuration["raft_trailing_logs"] = 1
        self.cluster.start().advance(5.0)
        self._leader, *self._followers = sorted(self.servers(), key=lambda server: not server.leads)
        term = _consensus(self._leader).term
        getattr(self, f"_{self.fault}")()
        if not self._leader.leads or _consensus(self._leader).term != term:
            raise InvariantViolated("leader_stays", f"{self._leader.name} has lost its leadership")

    def _catch_up(self) -> None:
        """A follower returns behind a thin link."""
        follower = self._followers[0]
        follower.kill()
        size = self._append()
        if self.fault == "snapshot":
            size = self.cluster.result(_consensus(self._leader).snapshot()).size
        link = self._limit([follower])
        follower.start()
        self.require("no_waste", 10.0, lambda: "" if link.carried > 50_000 else "replication has not begun")
        self._check_transfer(link, size, [follower])

    _snapshot = _catch_up

    def _burst(self) -> None:
        """Both followers share one thin link to the leader, whose clients write much at once."""
        link = self._limit(self._followers)
        self._check_transfer(link, 2 * self._append(), self._followers)

    def _distant_voters(self) -> None:
        """The voters are 300 ms apart, on busy machines."""
        for one, other in combinations(names(self.servers()), 2):
            self.wire.limit([one], [other], self._mbit, 0.3)
        for _ in range(30):
            for follower in self._followers:
                follower.pause(self.rng.uniform(0.2, 0.6))
            self.cluster.advance(self.rng.uniform(1.0, 2.0))

    def _limit(self, far: list[MemoryAgent]) -> LinkQueue:
        near = names(agent for agent in self.cluster.agents.values() if agent not in far)
        return self.wire.limit(near, names(far), self._mbit, self._round_trip, self._depth)

    def _append(self) -> int:
        """Let the leader append some megabytes, and return the size of these entries."""
        first = _consensus(self._leader).core.log.last
        for number in range(min(3_000_000 // self._size, 190 if self.fault == "burst" else 1500)):
            request = self._leader.request("PUT", f"/v1/kv/{number}", self.rng.randbytes(self._size), MANAGEMENT)
            request.addErrback(lambda _: None)
            if number % 100 == 99:
                self.cluster.advance(0.05)
        self.cluster.advance(0.05)
        return sum(len(entry.data or b"") for entry in self._leader.disk.log.entries if entry.index > first)

    def _check_transfer(self, link: LinkQueue, size: int, followers: list[MemoryAgent]) -> None:
        last = _consensus(self._leader).core.log.last

        def problem() -> str:
            if link.carried > BYTES_FACTOR * size:
                raise InvariantViolated("no_waste", f"the link has carried {link.carried} bytes for {size}")
            reached = min(_consensus(follower).core.log.last for follower in followers)
            return "" if reached >= last else f"{reached} of {last} entries have arrived"

        self.require("no_waste", TIME_FACTOR * size / link.rate + ROUND_TRIPS * self._round_trip, problem)
        self.cluster.advance(2.0)  # copies may still be on their way
        problem()
