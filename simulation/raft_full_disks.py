"""A late phase of a simulated Raft group: most disks are full, and the leader is restarted or lost meanwhile."""

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING

from simulation import invariants
from simulation.clients import RaftClient
from simulation.server import SimulatedServer
from txconsul.storage.memory import RESERVE_BYTES

if TYPE_CHECKING:
    from simulation.raft_cluster import RaftWorld

#: How long an election may take, in units of C{Timing.heartbeat}. The first winner may have to step down again.
_ELECTION_TIMEOUTS = 100
#: How long one leader must serve reads without a gap, in the same units.
_SERVING_TIMEOUTS = 5
#: Seconds between two checks.
_CHECK_SECONDS = 0.05


class FullDisks:
    """Fills the disks of a healthy group while a client writes, and checks that reads and renewals continue."""

    def __init__(self, world: RaftWorld, rng: Random, run: Callable[[float], None]) -> None:
        """@param run: runs the simulation for some seconds."""
        self._world = world
        self._rng = rng
        self._run = run

    def check(self, leader: SimulatedServer) -> None:
        """@raise InvariantViolated: reads stopped, or writes did not continue when there was space again."""
        world, rng = self._world, self._rng
        assert leader.consensus is not None
        voters = [world.servers[id] for id in sorted(leader.consensus.core.members.voters)]
        full = rng.sample(voters, rng.randint((len(voters) + 1) // 2, len(voters)))
        client = RaftClient(world, rng, 0.05)
        for server in full:
            server.disk.full, server.disk.reserve_bytes = True, RESERVE_BYTES
        world.trace(f"*> full disks at {'+'.join(server.id for server in full)}")
        self._check_serving(leader)

        lost = len(voters) > 2 and rng.random() < 0.5  # the others must be a majority
        for server in [leader] if lost or rng.random() < 0.5 else voters:
            server.crash()
            if not lost:
                server.start()
        self._wait_for(lambda: self._serving() is not None)
        self._run(world.timing.heartbeat)
        self._check_serving(self._serving())

        world.trace("*> all disks have space")
        for server in full:
            server.disk.full = False
        written, started = client.written, world.clock.now
        self._wait_for(lambda: client.written > written)
        invariants.alive_after_healing(client.written > written, (), world.clock.now - started)
        client.stop()

    def _serving(self) -> SimulatedServer | None:
        return next((server for server in self._world.servers.values() if server.serves), None)

    def _wait_for(self, condition: Callable[[], bool]) -> None:
        clock = self._world.clock
        deadline = clock.now + _ELECTION_TIMEOUTS * self._world.timing.heartbeat
        while not condition() and clock.now < deadline:
            self._run(_CHECK_SECONDS)

    def _check_serving(self, leader: SimulatedServer | None) -> None:
        for _ in range(round(_SERVING_TIMEOUTS * self._world.timing.heartbeat / _CHECK_SECONDS)):
            self._run(_CHECK_SECONDS)
            serving = self._serving()
            invariants.reads_continue_with_full_disks(leader.id if leader else "", serving.id if serving else "")
