"""Clients that append to lists and read them, and check that the results are linearizable."""

from random import Random
from typing import TYPE_CHECKING

from twisted.python.failure import Failure

from simulation import invariants
from simulation.invariants import InvariantViolated
from simulation.server import SimulatedServer
from simulation.state_machine import Place, command
from txconsul.errors import DiskFull, LeadershipLost, NoLeader, NoSpaceAtOthers, Unavailable

if TYPE_CHECKING:
    from simulation.raft_cluster import RaftWorld

#: Only a few, so that clients conflict.
KEYS = ("x", "y", "z")
#: How long a client waits for a response; the command may still take effect later.
_TIMEOUT_SECONDS = 1.0


class RaftClient:
    """
    Sends one request after the other, to the presumed leader or to any server.

    @ivar written: how many writes were acknowledged.
    @ivar read: how many reads got a response.
    """

    def __init__(self, world: RaftWorld, rng: Random, pause: float) -> None:
        """@param pause: seconds between two requests, on average."""
        self.written = 0
        self.read = 0
        self._world = world
        self._rng = rng
        self._pause = pause
        self._server = ""
        self._number = 0
        self._busy = 0
        self._stopped = False
        self._schedule_next()

    def stop(self) -> None:
        """Send no more requests."""
        self._stopped = True

    def _schedule_next(self) -> None:
        self._world.clock.callLater(self._rng.expovariate(1 / self._pause), self._send_next)

    def _choose_server(self) -> SimulatedServer | None:
        servers = self._world.servers
        if not self._server or self._rng.random() < 0.1:
            self._server = self._rng.choice(sorted(servers))
        server = servers[self._server]
        consensus = server.consensus
        if consensus is None or not server.awake:
            self._server = ""
            return None
        if not consensus.is_leader and self._rng.random() < 0.9:
            self._server = consensus.leader_id if consensus.leader_id in servers else ""
            return None
        return server

    def _send_next(self) -> None:
        if self._stopped:
            return
        server = self._choose_server()
        if server is None:
            self._schedule_next()
            return
        self._number += 1
        self._busy = self._number
        key = self._rng.choice(KEYS)
        with self._world.catch_violation():
            how = self._rng.random()
            if how < 0.55:
                self._write(server, key)
            elif how < 0.85:
                self._verified_read(server, key, self._busy)
            else:
                self._read_by_lease(server, key)
                self._end_request(self._busy)
        if self._busy == self._number:
            self._world.clock.callLater(_TIMEOUT_SECONDS, self._end_request, self._number)

    def _end_request(self, number: int) -> None:
        """End the request with this number, after its response or its timeout, and schedule the next one."""
        if number and self._busy == number:
            self._busy = 0
            self._schedule_next()

    def probe(self, server: SimulatedServer) -> None:
        """
        Send a read of each kind, in addition to the regular requests, when a server may wrongly believe that it leads.
        """
        if server.leads and server.awake:
            with self._world.catch_violation():
                for key in KEYS:
                    self._verified_read(server, key, 0)
                    self._read_by_lease(server, key)

    def _write(self, server: SimulatedServer, key: str) -> None:
        """Append the next value to a list."""
        world, number = self._world, self._busy
        value = world.next_value()
        floor = world.facts.floor(key)
        assert server.consensus is not None

        def done(place: Place) -> None:
            self._end_request(number)
            self.written += 1
            world.trace(f"{server.id}> client wrote {key}={value} at {place[0]}:{place[1]}")
            with world.catch_violation():
                invariants.writes_are_ordered(server.id, key, floor, place)
            world.facts.record_response(key, place)

        def failed(failure: Failure) -> None:
            self._end_request(number)
            with world.catch_violation():
                if failure.check(NoLeader, DiskFull) is not None:
                    world.facts.refused.add(value)
                    invariants.refused_means_refused(world.facts, value)
                elif failure.check(LeadershipLost, NoSpaceAtOthers) is None:
                    raise InvariantViolated(
                        "responses_are_known", f"a write failed with {failure.value!r}", (server.id,)
                    )

        server.consensus.propose(command(key, value), None).addCallbacks(done, failed)

    def _verified_read(self, server: SimulatedServer, key: str, number: int) -> None:
        world = self._world
        floor = world.facts.floor(key)
        assert server.consensus is not None
        machine = server.machine
        waiting = server.consensus.verify()

        def done(_: object) -> None:
            self._end_request(number)
            with world.catch_violation():
                self._check_read(server, "verified", key, floor, machine.place(key))

        def failed(failure: Failure) -> None:
            self._end_request(number)
            if failure.check(NoLeader, Unavailable) is None:
                world.report_violation(
                    InvariantViolated("responses_are_known", f"a read failed with {failure.value!r}", (server.id,))
                )

        if waiting is None:
            done(None)
        else:
            waiting.addCallbacks(done, failed)

    def _read_by_lease(self, server: SimulatedServer, key: str) -> None:
        assert server.consensus is not None
        floor = self._world.facts.floor(key)
        if server.consensus.has_newest_state():
            self._check_read(server, "lease", key, floor, server.machine.place(key))

    def _check_read(self, server: SimulatedServer, how: str, key: str, floor: tuple[int, int], place: Place) -> None:
        self.read += 1
        world = self._world
        world.trace(f"{server.id}> client read {key} by {how}: {place[0]}:{place[1]}")
        invariants.reads_are_linearizable(world.facts, server.id, how, key, floor, place)
        world.facts.record_response(key, place)
