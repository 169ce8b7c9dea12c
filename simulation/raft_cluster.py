"""
Simulates a group of Raft servers: first some seconds with faults, then a phase without, in which all must recover.

Everything depends on one seed: there is one L{Random} for the simulation, and one for each server and client. Equal
seeds give equal transcripts.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from random import Random

from simulation import invariants
from simulation.clients import KEYS, RaftClient
from simulation.failure_report import Transcript
from simulation.invariants import Facts, InvariantViolated
from simulation.network import Network, Transport
from simulation.raft_faults import Faults
from simulation.raft_full_disks import FullDisks
from simulation.server import SimulatedServer
from simulation.state_machine import ListMachine
from txconsul.raft.messages import InstallSnapshot, Message
from txconsul.raft.runner import Consensus, SnapshotPolicy
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import Configuration, Server
from txconsul.rpc.raft.responder import SILENCE_SECONDS
from txconsul.storage.memory import MemoryDisk, MemoryLogStore, MemorySnapshotStore, MemoryStableStore
from txconsul.testing.clock import SimulatedClock

#: How long the recovery may take: about thirty election timeouts.
_HEALING_SECONDS = 10.0
#: The interval between two checks of the servers.
_CHECK_SECONDS = 0.05
#: In every fourth world, each step of a snapshot takes so long. Writing, sending and loading then outlast an election.
_SLOW_STEP_SECONDS = 0.2
#: The ID of a server that founds another cluster.
_FOUNDER = "z"


class _Interrupted(Exception):
    """The run has reached the time at which it should stop."""


class RaftWorld:
    """
    @ivar facts: the observations.
    @ivar transcript: what happened.
    @ivar servers: all servers by id; the last one is not in the initial group.
    @ivar has_slow_snapshots: also, a crash closes no connection of a snapshot, as after a loss of power.
    @ivar step_seconds: the duration of a step in writing or loading a snapshot.
    @ivar until: when the faults end.
    @ivar histories_checked: the number of lists, whose histories are checked as they grow.
    """

    kind = "raft"
    histories_checked = len(KEYS)

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: the initial number, 3 or 5, or None to let the seed choose."""
        rng = Random(f"world {seed}")
        self.seed = seed
        self.clock = SimulatedClock()
        self.transcript = Transcript()
        self.facts = Facts()
        self._violation: InvariantViolated | None = None
        self._value = 0
        self._rng = rng
        random_size = rng.choice((3, 3, 5))
        self.size = servers or random_size
        self.until = rng.uniform(6.0, 16.0)
        self.network = Network(self.clock, Random(f"network {seed}"), self.trace)
        self.network.sent = self._on_send
        self.network.paused_until = lambda id: 0.0 if id == _FOUNDER else self.servers[id].clock.paused_until
        self.has_slow_snapshots = seed % 4 == 3
        self.step_seconds = _SLOW_STEP_SECONDS if self.has_slow_snapshots else 0.001
        if self.has_slow_snapshots:
            self.network.piece_seconds, self.network.silence_seconds = _SLOW_STEP_SECONDS, SILENCE_SECONDS
        policy = SnapshotPolicy(
            threshold=rng.choice((10, 40, 1000)), interval=rng.choice((0.3, 1.0)), trailing=rng.choice((0, 5, 30))
        )
        # Fast, so that much happens in a few seconds; sometimes with one entry per message, so that more can happen
        # between entries.
        self.timing = timing = Timing(
            heartbeat=0.3,
            election=0.3,
            lease=0.15,
            commit=0.03,
            retry=0.1,
            snapshot=0.4,
            entries_max=rng.choice((1, 8)),
            in_flight_max=rng.choice((1, 2, 4)),
        )
        names = "abcdefg"[: self.size + 1]
        self.servers = {id: SimulatedServer(self, id, policy, timing, Random(f"{id} {seed}")) for id in names}
        first = Configuration(servers=tuple(Server(id=id, address=self.address(id)) for id in names[: self.size]))
        for id in names[: self.size]:
            self.servers[id].bootstrap = first
        self.clients = [
            RaftClient(self, Random(f"client {number} {seed}"), rng.choice((0.02, 0.1)))
            for number in range(rng.choice((2, 4)))
        ]
        for server in self.servers.values():
            server.start()
        self.faults = Faults(self, Random(f"faults {seed}"))

    # ---- for the servers and clients ----

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""
        self.transcript.add(self.clock.now, line)

    def report_violation(self, violation: BaseException | None) -> None:
        """Record a violation that was found where it cannot be raised; the first one ends the run."""
        if self._violation is None and isinstance(violation, InvariantViolated):
            self._violation = violation

    @contextmanager
    def catch_violation(self) -> Iterator[None]:
        """Report a violation that the block raises, with L{report_violation}."""
        try:
            yield
        except InvariantViolated as violation:
            self.report_violation(violation)

    def next_value(self) -> int:
        """A value that was never written."""
        self._value += 1
        return self._value

    @staticmethod
    def address(id: str) -> str:
        """The address of a server."""
        return f"{id}:8300"

    def restart_later(self, server: SimulatedServer) -> None:
        """Restart a server after a while."""
        self.clock.callLater(self._rng.choice((0.05, 0.5, 2.0)) * self._rng.random(), self._restart, server)

    def _restart(self, server: SimulatedServer) -> None:
        if not server.up:
            server.start()

    def _on_send(self, sender: str, to: str, message: Message) -> None:
        if sender != _FOUNDER:
            self.servers[sender].check_message(to, message)
            if self.has_slow_snapshots and type(message) is InstallSnapshot:
                self.faults.may_crash_soon(self.servers[sender])

    # ---- the run ----

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop at this time.
        @raise InvariantViolated: an invariant was violated.
        """
        end = float("inf") if until is None else until
        self._run(min(self.until, end))
        if end > self.until:
            self._heal(end)

    def _run(self, end: float) -> None:
        clock = self.clock
        check_at = clock.now
        while clock.now < end:
            check_at = min(check_at + _CHECK_SECONDS, end)
            while (due := clock.next_time()) is not None and due <= check_at:
                clock.step()
                if self._violation is not None:
                    raise self._violation
            clock.run_until(check_at)
            for server in self.servers.values():
                server.check_configuration()

    def _heal(self, end: float) -> None:
        """
        After the faults: the group must respond, every member must catch up, and a returning server must not disturb
        the others. At last, reads must continue while most disks are full, and another cluster must stay separate.
        """
        self.trace("*> peace")
        self.faults.stop()
        for server in self.servers.values():
            server.crash_chance = 0.0
        healed = self.clock.now
        deadline = min(healed + _HEALING_SECONDS, end)
        written = self._write_count()
        while self.clock.now < deadline and (self._write_count() < written + 5 or self._laggards()):
            self._run(min(self.clock.now + 0.3, deadline))
            for server in self.servers.values():
                server.disk.failing = False  # that has not stopped a server which only receives snapshots
                self._restart(server)
            if self._write_count() >= written + 5:
                for client in self.clients:
                    client.stop()
        if self.clock.now >= end:
            return
        invariants.alive_after_healing(self._write_count() > written, self._laggards(), self.clock.now - healed)
        for id in self._members():
            invariants.no_lost_write(self.facts, id, self.servers[id].machine)
        self._check_returning_follower(end)
        with suppress(_Interrupted):
            if (leader := self._leader()) is not None:
                FullDisks(self, self._rng, partial(self._run_for, end)).check(leader)
            if (leader := self._leader()) is not None and leader.consensus is not None:
                _add_founder(self, leader.consensus, self._rng, partial(self._run_for, end))

    def _run_for(self, end: float, seconds: float) -> None:
        """@raise _Interrupted: the run has reached C{end}."""
        self._run(min(self.clock.now + seconds, end))
        if self.clock.now >= end:
            raise _Interrupted

    def _write_count(self) -> int:
        return sum(client.written for client in self.clients)

    def _leader(self) -> SimulatedServer | None:
        leaders = [server for server in self.servers.values() if server.leads]
        return max(leaders, key=lambda server: server.consensus.term if server.consensus else 0, default=None)

    def _members(self) -> list[str]:
        leader = self._leader()
        if leader is None or leader.consensus is None:
            return []
        return [server.id for server in leader.consensus.configuration.servers]

    def _laggards(self) -> list[str]:
        """Members that lack acknowledged writes."""
        members = self._members()
        behind = []
        for id in members:
            server = self.servers[id]
            if not server.up or any(server.machine.place(key)[:2] < floor for key, floor in self.facts.floors.items()):
                behind.append(id)
        return behind if members else ["all members"]

    def _check_returning_follower(self, end: float) -> None:
        """Disconnect one follower for some election timeouts, then connect it again."""
        leader = self._leader()
        if leader is None or leader.consensus is None:
            return
        others = [id for id in self._members() if id != leader.id]
        voters = leader.consensus.core.members.voters
        # A leader of two voters must step down without the other one.
        if len(voters) < 3 or not others or self.clock.now >= end:
            return
        cut = self._rng.choice(others)
        self.trace(f"*> {cut} is cut off")
        self.network.cut([cut], self.servers)
        self.network.cut(self.servers, [cut])
        before = leader.id, leader.consensus.term
        self._run(min(self.clock.now + 5 * self.timing.heartbeat, end))
        self.trace(f"*> {cut} comes back")
        self.network.heal()
        self._run(min(self.clock.now + 3 * self.timing.heartbeat, end))
        after = self._leader()
        now = (after.id, after.consensus.term) if after is not None and after.consensus is not None else ("", 0)
        invariants.returning_server_disturbs_nobody(cut, before, now)


def _add_founder(world: RaftWorld, leader: Consensus, rng: Random, run: Callable[[float], None]) -> None:
    """
    Found a cluster with one server, add that server to the group without asking it, as Consul does, and restart it.

    @param run: runs the simulation for some seconds.
    @raise InvariantViolated: it has followed the group's leader.
    """
    disk, address = MemoryDisk(world.clock), world.address(_FOUNDER)
    world.trace(f"*> {_FOUNDER} founds a cluster, and {leader.id} adds it")
    for start in range(2):
        founder = world.network.servers[_FOUNDER] = Consensus(
            _FOUNDER,
            log_store=MemoryLogStore(disk),
            stable_store=MemoryStableStore(disk),
            snapshot_store=MemorySnapshotStore(disk),
            machine=ListMachine(lambda *_: None),
            transport=Transport(world.network, _FOUNDER),
            clock=world.clock,
            rng=rng,
            timing=world.timing,
        )
        founder.start(Configuration(servers=(Server(id=_FOUNDER, address=address),)))
        if not start:
            leader.add_nonvoter(_FOUNDER, address).addErrback(lambda _: None)
        run(world.timing.heartbeat)
        invariants.histories_never_merge(_FOUNDER, founder.leader_id)
        if rng.random() < 0.5:
            founder.snapshot().addErrback(lambda _: None)
            run(world.timing.retry)
        founder.stop()
