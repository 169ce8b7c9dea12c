"""The faults of a simulated Raft group, chosen by the seed."""

from collections.abc import Callable
from io import BytesIO
from random import Random
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, succeed
from twisted.python.failure import Failure

from simulation.fault_injection import FaultInjection
from simulation.invariants import InvariantViolated
from simulation.server import SimulatedServer
from simulation.state_machine import epoch_stream
from txconsul.errors import DiskFailed, RequestRefused, Unavailable
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.memory import RESERVE_BYTES

if TYPE_CHECKING:
    from simulation.raft_cluster import RaftWorld


class Faults(FaultInjection[SimulatedServer]):
    """Injects faults into the servers of a Raft group."""

    isolation_seconds = (0.3, 1.0, 3.0)
    cut_seconds = 2.0
    bad_network_seconds = 1.5

    def __init__(self, world: RaftWorld, rng: Random) -> None:
        super().__init__(world, rng, world.servers, world.network)
        self._world = world
        faults: list[Callable[[], None]] = [
            self._crash,
            self._power_cut,
            self._crash_at_writes,
            self._pause_leader,
            self._pause_any,
            self._isolate,
            self._isolate_leader,
            self._cut_one_way,
            self._split,
            self._bridge,
            self._split_repeatedly,
            self._bad_network,
            self._slow_disk,
            self._full_disk,
            self._full_disks,
            self._failing_disk,
            self._transfer_leadership,
            self._remove_server,
            self._add_server,
            self._take_snapshot,
            self._restore,
        ]
        self.start(faults, (0.2, 1.5), (0.001, 0.003, 0.01))

    def _leader(self) -> SimulatedServer | None:
        leaders = [server for server in self._world.servers.values() if server.leads and server.awake]
        return self._rng.choice(leaders) if leaders else None

    # ---- processes ----

    def _crash(self) -> None:
        server = self._leader() if self._rng.random() < 0.4 else self._random_process()
        if server is not None and server.up:
            server.crash()
            self._world.restart_later(server)

    def may_crash_soon(self, server: SimulatedServer) -> None:
        """Perhaps crash a server that has begun to send a snapshot, before the last piece."""

        def crash() -> None:
            if server.up and not self._stopped:
                server.crash()
                self._world.restart_later(server)

        if self._rng.random() < 0.2:
            self._clock.callLater(self._rng.uniform(0.0, self._world.network.piece_seconds), crash)

    def _power_cut(self) -> None:
        for server in self._world.servers.values():
            if server.up:
                server.crash()
                self._world.restart_later(server)

    def _crash_at_writes(self) -> None:
        server = self._random_process()
        server.crash_chance = 0.02

        def end() -> None:
            server.crash_chance = 0.0

        self._start_fault(2.0, f"{server.id} may crash at each write", end)

    def _pause_server(self, server: SimulatedServer) -> None:
        """Pause a server. Clients send requests as soon as it continues."""
        world = self._world
        if not server.awake:
            return
        seconds = self._rng.choice((0.1, 0.5, 1.5)) * (0.5 + self._rng.random())
        server.clock.pause(seconds)
        world.trace(f"*> {server.id} stands still for {seconds:.3f} s")
        for client in world.clients:
            world.clock.callLater(seconds, client.probe, server)

    # ---- the network ----

    def _split(self) -> None:
        left, right = self._random_halves()
        cuts = {(name, other) for name in left for other in right}
        if self._rng.random() < 0.7:
            cuts |= {(other, name) for name, other in cuts}
        self._cut(f"split {'+'.join(left)} | {'+'.join(right)}", cuts, self._rng.choice((0.5, 2.0)))

    def _bridge(self) -> None:
        left, right = self._random_halves()
        bridge = left.pop()
        text = f"only {bridge} between {'+'.join(left)} | {'+'.join(right)}"
        self._cut(text, self._links(left, right), self.cut_seconds)

    def _split_repeatedly(self) -> None:
        for turn in range(self._rng.randrange(2, 8)):
            self._world.clock.callLater(turn * 0.4, self._split_unless_stopped)

    def _split_unless_stopped(self) -> None:
        if not self._stopped:
            self._split()

    # ---- disks ----

    def _slow_disk(self) -> None:
        server = self._random_process()
        server.sync_seconds = self._rng.choice((0.02, 0.1, 0.4))

        def end() -> None:
            server.sync_seconds = 0.001

        self._start_fault(2.0, f"slow disk at {server.id}", end)

    def _full_disks(self) -> None:
        for server in self._rng.sample(list(self._servers.values()), len(self._servers) - self._rng.randrange(2)):
            self._full_disk(server)

    def _full_disk(self, server: SimulatedServer | None = None) -> None:
        disk = (server := server or self._random_process()).disk
        disk.full = True
        disk.reserve_bytes = self._rng.choice((0, 1000, RESERVE_BYTES))
        disk.full_for_votes = self._rng.random() < 0.3

        def end() -> None:
            disk.full = disk.full_for_votes = False

        self._start_fault(2.0, f"full disk at {server.id}", end)

    def _failing_disk(self) -> None:
        server = self._random_process()
        if server.up:
            server.disk.failing = True
            self._world.trace(f"*> failing disk at {server.id}")

    # ---- operators' requests ----

    def _check_outcome[T](self, request: Deferred[T]) -> None:
        """An operator's request must end with one of the known errors, or succeed."""

        def failed(failure: Failure) -> None:
            if failure.check(Unavailable, RequestRefused, DiskFailed) is None:
                self._world.report_violation(
                    InvariantViolated(
                        "responses_are_known", f"an operator's request failed with {failure.getTraceback()}"
                    )
                )

        request.addCallbacks(lambda _: None, failed)

    def _transfer_leadership(self) -> None:
        leader = self._leader()
        if leader is not None and leader.consensus is not None:
            to = self._rng.choice([None, *sorted(self._world.servers)])
            self._world.trace(f"*> {leader.id} hands over to {to}")
            self._check_outcome(leader.consensus.transfer_leadership(to))

    def _remove_server(self) -> None:
        leader = self._leader()
        if leader is None or leader.consensus is None:
            return
        servers = leader.consensus.configuration.servers
        if len(servers) > 1:  # the last server cannot be removed
            id = self._rng.choice(servers).id
            self._world.trace(f"*> {leader.id} removes {id}")
            self._check_outcome(
                leader.consensus.remove(id) if self._rng.random() < 0.8 else leader.consensus.demote(id)
            )

    def _add_server(self) -> None:
        leader = self._leader()
        if leader is None or leader.consensus is None:
            return
        id = self._rng.choice(sorted(self._world.servers))
        self._world.trace(f"*> {leader.id} adds {id}")
        add = leader.consensus.add_voter if self._rng.random() < 0.7 else leader.consensus.add_nonvoter
        self._check_outcome(add(id, self._world.address(id)))

    def _take_snapshot(self) -> None:
        server = self._random_process()
        if server.consensus is not None and server.awake:
            self._world.trace(f"*> {server.id} writes a snapshot")
            self._check_outcome(server.consensus.snapshot())

    def _restore(self) -> None:
        """
        Restore a user's snapshot, only in a group of one server. In a larger group, a server that alone has the
        snapshot can block the majority that is needed for the recovery (docs/internals/raft.md, known limits).
        """
        leader = self._leader()
        if leader is None or leader.consensus is None or len(leader.consensus.configuration.servers) > 1:
            return
        epoch = leader.machine.epoch + 1
        data = epoch_stream(epoch)
        self._world.trace(f"*> {leader.id} restores an archive")
        meta = SnapshotMeta(index=self._rng.randrange(1000), size=len(data))
        self._check_outcome(leader.consensus.restore(lambda: succeed((meta, BytesIO(data)))))
