"""A simulated server across its starts and crashes: a disk that survives, and the running server."""

from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from simulation import invariants
from simulation.invariants import InvariantViolated
from simulation.network import Transport
from simulation.state_machine import ListMachine, Place
from txconsul.errors import DiskFailed, DiskFull, LeadershipLost, TxconsulError
from txconsul.language.go.time import pack_time
from txconsul.raft.messages import AppendEntries, Message, PreVoteReply, RequestVote, Role, VoteReply
from txconsul.raft.runner import Consensus, Observer, SnapshotPolicy
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import Configuration, Entry, EntryType
from txconsul.storage.disk_thread import Inline
from txconsul.storage.memory import MemoryDisk, MemoryLogStore, MemorySnapshotStore, MemoryStableStore
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.testing.clock import ProcessClock

if TYPE_CHECKING:
    from simulation.raft_cluster import RaftWorld


class Crash(TxconsulError):
    """The process crashes here."""

    text = "simulated crash"


class _Log(MemoryLogStore):
    """A log that reports its changes to the simulation."""

    def __init__(self, server: SimulatedServer) -> None:
        super().__init__(server.disk)
        self._server = server

    def append(self, entries: Sequence[Entry]) -> None:
        """See L{ILogStore.append}."""
        super().append(entries)
        self._server.on_append(entries)

    def append_reserved(self, entries: Sequence[Entry]) -> None:
        """See L{IReservingLogStore.append_reserved}."""
        super().append_reserved(entries)
        self._server.on_append(entries)

    def truncate_after(self, index: int) -> None:
        """See L{ILogStore.truncate_after}."""
        super().truncate_after(index)
        self._server.on_truncate(index)

    def reset(self, index: int) -> None:
        """See L{ILogStore.reset}."""
        super().reset(index)
        self._server.on_reset(index)


class _Stable(MemoryStableStore):
    """Term and vote, with the same reports."""

    def __init__(self, server: SimulatedServer) -> None:
        super().__init__(server.disk)
        self._server = server

    def store(self, term: int, vote: str) -> None:
        """See L{IStableStore.store}."""
        self._server.may_crash()
        super().store(term, vote)
        self._server.trace(f"persist term={term} vote={vote}")
        self._server.may_crash()


class _DelayedWorker(Inline):
    """Writes term and vote in the time of a sync, while the server continues to receive messages."""

    def __init__(self, server: SimulatedServer) -> None:
        self._server = server

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        """See L{Inline.run}."""
        server = self._server
        return deferLater(server.clock, server.sync_seconds * 2 * server.rng.random(), work, *arguments)


class SimulatedServer(Observer):
    """
    @ivar clock: its time, which can be paused.
    @ivar consensus: the running server, or None while it is down.
    @ivar bootstrap: the initial configuration, if it is one of the first servers.
    @ivar crash_chance: the probability of a crash at each write.
    @ivar sync_seconds: the approximate duration of a sync.
    @ivar configurations: indexes of the configuration entries in its log.
    """

    def __init__(self, world: RaftWorld, id: str, policy: SnapshotPolicy, timing: Timing, rng: Random) -> None:
        self.name = self.id = id
        self.consensus: Consensus | None = None
        self.crash_chance = 0.0
        self.sync_seconds = 0.001
        self.policy = policy
        self.timing = timing
        self.rng = rng
        self.clock = ProcessClock(world.clock)
        self.disk = MemoryDisk(self.clock, self._sync_duration)
        self.machine: ListMachine
        self.configurations: list[int] = []
        self.bootstrap: Configuration | None = None
        self._world = world
        self._log: _Log
        self._elected = (0, 0)
        self._established = 0

    def _sync_duration(self) -> float:
        return self.sync_seconds * (0.5 + self.rng.random())

    @property
    def up(self) -> bool:
        """Whether the process is running."""
        return self.consensus is not None

    @property
    def awake(self) -> bool:
        """Whether it is running, has finished its start, and is not paused."""
        return self.id in self._world.network.servers and not self.clock.paused

    @property
    def leads(self) -> bool:
        """Whether it leads, as far as it knows."""
        return self.consensus is not None and self.consensus.is_leader

    @property
    def serves(self) -> bool:
        """Whether it is an established leader that serves default reads and renews sessions."""
        consensus = self.consensus
        if consensus is None or not consensus.is_leader or self._established != consensus.term:
            return False
        # It knows what is committed, and has recently heard from a majority. After a failed leadership transfer the
        # lease does not hold, but reads are still served, with new heartbeats.
        leadership, commit = consensus.core._leadership, consensus.core.log.commit
        return (
            leadership is not None and commit >= leadership.reads_from and self.clock.seconds() < leadership.lease_until
        )

    def trace(self, text: str) -> None:
        """Add a line to the transcript."""
        self._world.trace(f"{self.id}> {text}")

    # ---- start and crash ----

    def start(self) -> None:
        """Start the process with the data on the disk."""
        world = self._world
        self.trace("starts")
        self.disk.failing = False
        self.machine = ListMachine(self._on_apply)
        self._log = _Log(self)
        self.configurations = [entry.index for entry in self.disk.log.entries if entry.type == EntryType.CONFIGURATION]
        clock = self.clock
        clock.paused_until = 0.0
        self.consensus = consensus = Consensus(
            self.id,
            log_store=self._log,
            stable_store=_Stable(self),
            snapshot_store=MemorySnapshotStore(self.disk),
            machine=self.machine,
            transport=Transport(world.network, self.id),
            clock=clock,
            rng=self.rng,
            wall=lambda: pack_time(int(clock.seconds() * 1e9)),
            timing=self.timing,
            policy=self.policy,
            slices=TimeSlicer(clock, 0.0, world.step_seconds),
            vote_worker=_DelayedWorker(self),
        )
        consensus.observe(self)

        def started(_: object) -> None:
            if self.consensus is consensus:
                world.network.servers[self.id] = consensus

        def failed(failure: Failure) -> None:
            if self.consensus is consensus:
                self._on_failure(failure)

        consensus.start(self.bootstrap).addCallbacks(started, failed)

    def crash(self) -> None:
        """Crash the process. Some or all data that was not synced is lost."""
        consensus, self.consensus = self.consensus, None
        if consensus is None:
            return
        self.trace("crashes")
        self._world.network.servers.pop(self.id, None)
        self.disk.crash(self.rng)
        consensus.stop()

    def may_crash(self) -> None:
        """Crash with some probability, during a write."""
        if self.crash_chance and self.rng.random() < self.crash_chance:
            raise Crash

    def _on_failure(self, failure: Failure) -> None:
        if failure.check(InvariantViolated):
            self._world.report_violation(failure.value)
        elif failure.check(Crash, DiskFailed, DiskFull, LeadershipLost):
            self.crash()
            self._world.restart_later(self)
        else:
            self._world.report_violation(
                InvariantViolated(
                    "servers_stop_for_a_reason", f"{self.id} stopped: {failure.getTraceback()}", (self.id,)
                )
            )

    # ---- observations ----

    def consensus_failed(self, reason: Failure) -> None:
        """See L{Observer}."""
        self._on_failure(reason)

    def role_changed(self, role: Role, term: int) -> None:
        """See L{Observer}."""
        consensus = self.consensus
        self.trace(f"is {role.name.lower()} in term {term}")
        if role is Role.LEADER and consensus is not None:
            with self._world.catch_violation():
                self._check_election(term, consensus)
            consensus.establish().addCallbacks(lambda _: setattr(self, "_established", term), self._on_not_established)

    def _on_not_established(self, failure: Failure) -> None:
        self.trace(f"is not established: {failure.value}")

    def _check_election(self, term: int, consensus: Consensus) -> None:
        world = self._world
        self._elected = (term, consensus.commit_index)
        invariants.one_leader_a_term(world.facts, self.id, term, world.clock.now)
        snapshots = self.disk.snapshots
        invariants.leader_completeness(world.facts, self.id, term, self._log, snapshots[0][0].index if snapshots else 0)
        leases = {
            other.id: (other.consensus.term, other.consensus.has_newest_state())
            for other in world.servers.values()
            if other is not self and other.leads and other.consensus is not None
        }
        invariants.leases_are_exclusive(self.id, term, leases)

    def check_message(self, to: str, message: Message) -> None:
        """Check the invariants for a Raft message that this server sends."""
        world = self._world
        invariants.sent_terms_are_stored(self.id, message, self.disk)
        invariants.own_leaders_are_accepted(self.id, to, message)
        invariants.claims_are_durable(self.id, message, self.disk)
        if type(message) is AppendEntries:
            invariants.sent_entries_stay(world.facts, self.id, message.entries)
        elif type(message) is VoteReply:
            invariants.votes_are_stored(self.id, to, message, self.disk)
            invariants.one_vote_a_term(world.facts, self.id, to, message, world.clock.now)
        elif type(message) is PreVoteReply:
            invariants.note_pre_vote(world.facts, self.id, to, message)
        elif type(message) is RequestVote and self.consensus is not None:
            invariants.elections_are_wanted(world.facts, self.id, message, self.consensus.core.members.voters)

    def on_append(self, entries: Sequence[Entry]) -> None:
        """Check the invariants for entries that were appended to this server's log."""
        first = entries[0].index
        self.trace(f"persist {entries[0].term}/{first}" + (f"..{entries[-1].index}" if len(entries) > 1 else ""))
        previous = self._term_at(first - 1) if first > 1 else 0
        invariants.log_matching(self._world.facts, self.id, entries, previous)
        if self.leads and self.consensus is not None:
            changing = self.configurations[-1] if self.configurations else 0
            invariants.one_change_at_a_time(self.id, entries, changing, self.consensus.commit_index)
        self.configurations += [entry.index for entry in entries if entry.type == EntryType.CONFIGURATION]
        self.may_crash()

    def on_truncate(self, after: int) -> None:
        """Record that this server's log was truncated after an index."""
        self.trace(f"discard after {after}")
        while self.configurations and self.configurations[-1] > after:
            self.configurations.pop()
        if self.leads and self.consensus is not None and len(self.consensus.configuration.servers) == 1:
            # A single leader with a full disk uses the indexes of entries again that no other server has seen.
            self._world.facts.forget(after, self.consensus.term)

    def on_reset(self, index: int) -> None:
        """Record that this server's log was reset."""
        self.trace(f"reset after {index}")
        self.configurations.clear()

    def check_configuration(self) -> None:
        """Between two turns: check that its configuration is the newest in its log."""
        consensus = self.consensus
        if consensus is None or self.id not in self._world.network.servers:
            return
        if consensus.core.term > self.disk.stable[0]:
            return  # the disk is full for its term, so outputs for the log wait too
        if consensus.core.log.refused_from:
            return  # the end of a leader's log is only in its memory
        in_log = self.configurations[-1] if self.configurations else 0
        invariants.configuration_is_the_newest(self.id, consensus.core.members.latest_index, in_log)

    def _term_at(self, index: int) -> int | None:
        try:
            return self._log.term(index)
        except KeyError:
            return None

    def _check_commit(self, committed: int) -> None:
        if (term := self._term_at(committed)) is not None:
            invariants.commits_by_own_term(self.id, self._elected[0], committed, term, self._elected[1])

    def _on_apply(self, index: int, data: bytes, key: str, value: int, place: Place) -> None:
        world = self._world
        term = self._term_at(index)
        if index not in world.facts.applied and self.leads and self.consensus is not None:
            voters = self.consensus.core.members.voters
            disks = {id: server.disk for id, server in world.servers.items()}
            invariants.committed_is_on_a_majority(self.id, index, term, voters, disks)
            self._check_commit(self.consensus.commit_index)
        invariants.state_machine_safety(world.facts, self.id, index, term, data)
        invariants.no_double_apply(world.facts, key, value, place)
        invariants.refused_means_refused(world.facts, value)
