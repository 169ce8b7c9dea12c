"""
Runs L{RaftCore<txconsul.raft.core.RaftCore>} with its log, state machine and peers.

The driver collects the core's outputs once at the end of each reactor turn. All proposals of a turn are written with
one append and one sync (L{txconsul.raft.runner.disk_writes}), in parallel with the messages to the followers. What
arrives during the sync forms the next batch (L{txconsul.raft.runner.proposals}).

A full disk makes the server refuse writes, but nothing else. If the disk fails, or applying a committed entry raises an
exception, the server stops: each observer is called once, and the process should exit. An unknown command does not stop
the server. It keeps its state, continues to store entries and to vote, and transfers leadership, until a release that
supports the command runs.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import (
    DiskFailed,
    DiskFull,
    EntryFailed,
    LeadershipLost,
    NoLeader,
    NoSpaceAtOthers,
    TxconsulError,
    UnknownCommand,
)
from txconsul.interfaces import (
    ILogStore,
    IRaftTransport,
    ISnapshotReceiver,
    ISnapshotStore,
    IStableStore,
    IStateMachine,
)
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Metrics
from txconsul.raft import messages as raft
from txconsul.raft.core import RaftCore
from txconsul.raft.messages import Role
from txconsul.raft.runner.applier import Applier
from txconsul.raft.runner.backlog import CommitBacklog
from txconsul.raft.runner.disk_writes import Durability
from txconsul.raft.runner.leadership_transfer import LeadershipTransfer
from txconsul.raft.runner.linearizable_reads import ReadBarriers
from txconsul.raft.runner.observers import Observer, Observers
from txconsul.raft.runner.proposals import Proposals
from txconsul.raft.runner.raft_metrics import RaftMetrics
from txconsul.raft.runner.snapshot_transfer import SnapshotTransfer
from txconsul.raft.runner.snapshots import DiscardedSnapshot, SnapshotPolicy, Snapshots
from txconsul.raft.runner.startup import Recovery, Startup, Stored
from txconsul.raft.runner.status import ConsensusStatus
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import NO_TIME, Configuration, Suffrage
from txconsul.storage.disk_thread import Inline, Worker
from txconsul.system.scheduling.core_driver import HOLD, Driver
from txconsul.system.scheduling.time_slices import TimeSlicer


class RaftRunner(ConsensusStatus):
    """
    Starts and stops the Raft core, passes messages to it, and carries out its outputs.

    The core does no I/O. It queues I{outputs}, such as "store these entries" or "send this message". The I{driver}
    takes them, and calls the handler for each type of output; one such pass is a I{drain}. An I{obstacle} is a log
    entry that this release cannot apply, such as a command of a later release.

    @ivar id: this server's Raft ID.
    @ivar is_leader: whether this server acts as the leader: it is elected, and has met no obstacle.
    @ivar has_bootstrapped: whether this server has created its Raft group since it started.
    @ivar obstacle: a text that describes the obstacle; empty if there is none.
    @ivar snapshot_job: records whether taking snapshots succeeds, for the server's list of background jobs.
    @ivar _driver: None until the stored state is loaded. The core, and the parts that use it, are created with it.
    @ivar _snapshots: saves the state machine as a snapshot, and loads it from one.
    @ivar _applier: applies committed entries to the state machine, and reports the results to their proposers. Its
        method C{give_up(index, error)} fails the proposals after an index.
    @ivar _proposals: the commands that wait to be appended to the log.
    @ivar _durability: writes entries, term and vote to the disk, and holds back the messages that depend on them.
    @ivar _reads: the reads that wait until the leadership is confirmed, or until an index is applied.
    @ivar _backlog: on a follower, tracks for how long committed entries have waited to be applied, which shows how old
        the server's state is. Its C{commits} are the commit indexes that are not applied yet.
    @ivar _transfer: hands the leadership to another server.
    @ivar _snapshot_transfer: sends and receives snapshots.
    @ivar _observers: the parts of the server that are notified of changes, such as a new leader.
    @ivar _reported_leader: the ID and the address of the leader that was last reported to the observers.
    @ivar _measures: Raft's metrics.
    @ivar _caught_up: whether the commit index has reached the leader's at least once since the start.
    @ivar _starting: the Deferred that L{start} has returned.
    @ivar _failure: the fatal error that has stopped Raft, or None.
    """

    log = Logger("txconsul.consensus")

    def __init__(
        self,
        id: str,
        *,
        log_store: ILogStore,
        stable_store: IStableStore,
        snapshot_store: ISnapshotStore,
        machine: IStateMachine,
        transport: IRaftTransport,
        clock: IReactorTime,
        rng: Random,
        wall: Callable[[], bytes] = lambda: NO_TIME,
        timing: Timing | None = None,
        policy: SnapshotPolicy | None = None,
        slices: TimeSlicer | None = None,
        metrics: Metrics | None = None,
        vote_worker: Worker | None = None,
    ) -> None:
        """
        Connect the stores, the state machine and the transport. Nothing runs until L{start}.

        @param stable_store: stores the current term, and this server's vote in it.
        @param machine: the state machine, to which committed entries are applied.
        @param clock: a monotonic clock.
        @param wall: returns the time of day in Go's binary format of 15 bytes, for C{Entry.appended_at}.
        @param policy: says when to take snapshots.
        @param slices: splits long work, by default into slices of 10 ms.
        @param metrics: where to register the metrics.
        @param vote_worker: the thread that writes term and vote to C{stable_store}; None for the reactor's thread.
        """
        self.id = id
        self.is_leader = False
        self._log_store = log_store
        self._stable_store = stable_store
        self._vote_worker = vote_worker or Inline()
        self._transport = transport
        self._clock = clock
        self._seconds = clock.seconds
        self._rng = rng
        self._wall = wall
        self._timing = timing or Timing()
        metrics = metrics or Metrics()
        self._measures = RaftMetrics(metrics, clock.seconds)
        metrics.counted(
            "raft.transition.heartbeat_timeout", lambda: 0 if self._driver is None else self.core.heartbeat_timeouts
        )
        self._snapshots = Snapshots(snapshot_store, machine, clock, slices or TimeSlicer(clock), self._measures)
        self._policy = policy or SnapshotPolicy()
        self.snapshot_job = Job("raft_snapshot", clock.seconds)
        self._applier = Applier(
            log_store,
            machine,
            clock,
            self._on_applied,
            self._fail,
            self._on_obstacle,
            self._measures.record_wait,
            self._on_state_replaced,
        )
        self._failure: Failure | None = None
        self._backlog = CommitBacklog()
        self._reported_leader = "", ""
        self._reads = ReadBarriers(self._applier, clock)
        self._observers = Observers()
        self._driver: Driver | None = None
        self._stopped = False
        self._caught_up = self.has_bootstrapped = False
        self._starting: Deferred[None] | None = None

    # ---- start and stop ----

    def observe(self, observer: Observer) -> None:
        """Call C{observer} on changes from now on."""
        self._observers.add(observer)

    def start(self, bootstrap: Configuration | None = None, recovery: Recovery | None = None) -> Deferred[None]:
        """
        Read the stored state, load the newest snapshot, and join the Raft group. The log's entries after the snapshot
        are applied as soon as they are known to be committed.

        @param bootstrap: the configuration with which a server without stored state creates the group. Without it, such
            a server waits to be added to a group. All servers that bootstrap a group must use the same configuration.
            Ignored if there is stored state.
        @param recovery: set if an operator replaces the list of servers, to recover from a lost quorum. Everything in
            the log then counts as committed.
        @return: a Deferred firing when the server handles Raft messages. It fails with L{Corrupt} (the message contains
            the file name) or L{DiskFull}.
        """

        async def work() -> None:
            """Load the stored state, and then start the core with it."""
            startup = Startup(
                self._log_store,
                self._stable_store,
                self._snapshots,
                self._applier,
                self._reads.when_applied,
                self._wall,
            )
            try:
                self._start(await startup.run(bootstrap, recovery))
            except CancelledError:
                if self._failure is not None:  # a fatal error has cancelled the start, so report that error
                    self._failure.raiseException()
                raise

        self.has_bootstrapped = bootstrap is not None and not self._log_store.last  # last is 0 for an empty log
        self._starting = Deferred.fromCoroutine(work())
        return self._starting

    def bootstrap(self, configuration: Configuration) -> None:
        """
        Create a new Raft group on a running server that has no state yet (L{is_blank}).

        All servers of the group do this, and may list the servers in different orders. An invalid configuration raises
        L{RequestRefused<txconsul.errors.RequestRefused>}.
        """
        self.core.bootstrap(configuration, self._seconds())
        self.has_bootstrapped = True
        self._schedule_drain()

    def _start(self, stored: Stored) -> None:
        """Create the Raft core from the stored state, and the driver that passes each type of output to its handler."""
        if self._stopped:  # Raft was stopped while the stored state was being loaded
            return
        # The metadata of the newest snapshot: its index and term, and the list of servers at that index.
        meta = stored.meta
        self.core = core = RaftCore(
            self.id,
            log=self._log_store,
            now=self._seconds(),
            rng=self._rng,
            timing=self._timing,
            term=stored.term,
            vote=stored.vote,
            configuration=meta.configuration,
            configuration_index=meta.configuration_index,
            snapshot_index=meta.index,
            snapshot_term=meta.term,
        )
        if self.is_stopping:
            core.is_stopping = True
        self._durability = durability = Durability(
            core,
            log_store=self._log_store,
            stable_store=self._stable_store,
            vote_worker=self._vote_worker,
            transport=self._transport,
            clock=self._clock,
            resume=self._resume,
            synced=self._on_synced,
            timed=self._measures.record_sync,
            failed=self._fail,
        )
        self._snapshot_transfer = snapshot_transfer = SnapshotTransfer(
            core,
            snapshots=self._snapshots,
            job=self.snapshot_job,
            applier=self._applier,
            log_store=self._log_store,
            transport=self._transport,
            clock=self._clock,
            rng=self._rng,
            policy=self._policy,
            heartbeat_timeout=self._timing.heartbeat,
            schedule_drain=self._schedule_drain,
            failed=self._fail,
            disk_full=durability.note_full,
            meta=meta,
        )
        self._transfer = LeadershipTransfer(core, self._clock, self._schedule_drain)
        self._proposals = Proposals(core, self._applier, self._measures, self._clock, self._wall, self._schedule_drain)
        self._measures.record_role(Role.FOLLOWER)
        self._driver = Driver(
            core,
            self._clock,
            {
                raft.Send: durability.send,
                raft.PersistState: self._on_persist_state,
                raft.Persist: self._on_persist,
                raft.Truncate: durability.truncate,
                raft.ResetLog: durability.reset_log,
                raft.Commit: self._on_commit,
                raft.RoleChanged: self._on_role_changed,
                raft.LeaderChanged: self._on_leader_changed,
                raft.ConfigurationChanged: self._on_configuration,
                raft.Dropped: self._on_dropped,
                raft.ReadReady: self._reads.ready,
                raft.ReadFailed: self._reads.failed,
                raft.TransferFailed: self._transfer.failed,
                raft.DiskStalled: self._on_disk_stalled,
                raft.ReadsBlocked: self._on_reads_blocked,
                raft.SnapshotContradicted: self._on_contradiction,
                raft.SendSnapshot: snapshot_transfer.send,
                raft.ReceiveSnapshot: snapshot_transfer.expect,
            },
            self._on_drained,  # called after each drain
            lambda failure: self._fail("driving the Raft core", failure),  # called if the core or a handler raises
            self._proposals.append_if_due,  # called before each drain
        )
        self._driver.drain()

    def begin_stop(self) -> None:
        """Start no more elections, and refuse the leadership. The server may still be loading its state."""
        self.is_stopping = True
        if self.is_running:
            self.core.is_stopping = True

    def stop(self) -> Deferred[None]:
        """
        Stop Raft on this server. Waiting proposals and reads fail with L{LeadershipLost}. The stores stay open; their
        owner closes them.

        @return: a Deferred that has fired already, since all parts stop at once.
        """
        self._halt()
        return succeed(None)

    def _halt(self) -> None:
        """
        Stop all parts, and fail the waiting proposals and reads. If this server was the leader, notify the observers.
        """
        if self._stopped:
            return
        self._stopped = True
        if self._starting is not None and not self._starting.called:
            # Cancel the unfinished start. The errback keeps Twisted from logging that as an unhandled error.
            self._starting.addErrback(lambda _: None)
            self._starting.cancel()
        if self._driver is not None:
            self._driver.stop()
            self._durability.stop()
            self._snapshot_transfer.stop()
            self.core.stop(self._seconds())
        was_leader, self.is_leader = self.is_leader, False
        self._applier.stop(LeadershipLost)
        self._reads.stop()
        if self._driver is not None:
            self._proposals.refuse(LeadershipLost)
            self._transfer.stop()
        if was_leader:
            self._observers.notify(lambda observer: observer.role_changed(Role.STOPPED, self.core.term))

    def _fail(self, doing: str, failure: Failure) -> None:
        """
        Log a fatal error, stop Raft for good, and notify the observers. If Raft went on, its results could be wrong.

        @param doing: the activity that has failed, for the log message.
        """
        if self._stopped:
            return
        # EntryFailed only wraps the exception that applying an entry has raised.
        cause = Failure(failure.value.__cause__) if isinstance(failure.value, EntryFailed) else failure
        # An error of txconsul's own explains itself. Any other is logged with its traceback.
        if cause.check(TxconsulError):
            self.log.critical("Raft stopped while {doing}: {error}", doing=doing, error=cause.value)
        else:
            self.log.failure("Raft stopped while {doing}", cause, doing=doing)
        self._failure = failure
        self._halt()
        self._observers.notify(lambda observer: observer.consensus_failed(failure))

    # ---- incoming messages ----

    def receive(self, sender: str, message: raft.Message) -> None:
        """
        Pass a message from the server C{sender} to the core. The core's outputs are carried out at the end of the turn.

        An C{AppendEntries} from the current leader also has that leader's commit index, which the backlog records.
        """
        if self._driver is None or self._stopped:
            return
        core, now = self.core, self._seconds()
        try:
            core.receive(message, sender, now)
        except DiskFailed:  # fatal, since the core may have handled only a part of the message
            self._fail("reading the log", Failure())
            return
        self._driver.schedule_drain()
        if type(message) is raft.AppendEntries and sender == core.leader and message.term == core.term:
            self._backlog.note_append(message, self._applier.applied, now)
            if self._durability.held_since is not None and self._caught_up:
                # held_since is set while term and vote are being written to disk. All outputs of the core wait for that
                # write, even LeaderChanged. Report the leader to the observers now, so that a stalled disk does not
                # keep this server from forwarding requests to it. Forwarding is safe without that write.
                self._on_leader_changed(raft.LeaderChanged(sender, core.leader_address))

    def receive_snapshot(self, sender: str, message: raft.InstallSnapshot) -> ISnapshotReceiver:
        """
        Pass the start of a snapshot from the server C{sender} to the core, which decides whether to install it.

        @return: the object to which the transport writes the snapshot's bytes. It discards a snapshot that is not
            needed.
        """
        if self._driver is None or self._stopped:
            return DiscardedSnapshot()
        self.receive(sender, message)
        # If the core wants the snapshot, it has queued the output ReceiveSnapshot, whose handler creates the receiver.
        # The caller needs that receiver now, so drain at once. But the output may have to wait until a new term is on
        # the disk, and the snapshot's bytes are discarded meanwhile. So the handler accepts only the snapshot that is
        # on offer, and offer(None) withdraws this one after the drain.
        self._snapshot_transfer.offer(message)
        self._driver.drain()
        self._snapshot_transfer.offer(None)
        return self._snapshot_transfer.receiver(message)

    def note_refused(self, sender: str, address: str) -> None:
        """
        Record that a request of the server C{sender} was refused just now, because that server belongs to another
        cluster. For a while, the property L{refused_leader} then names that server, for a warning to the operator.
        """
        self.core.refused_leader, self.core.refused_at = (sender, address), self._seconds()

    def unreachable(self, server: str) -> None:
        """
        Report to the core that the transport has lost its connection to a server, or could not connect. A leader then
        sends the unconfirmed entries to that server again after a pause.
        """
        if self._driver is not None and not self._stopped:
            self.core.unreachable(server, self._seconds())
            self._driver.schedule_drain()

    # ---- outputs of the core ----

    def _schedule_drain(self) -> None:
        """Have the driver carry out the core's outputs at the end of this reactor turn."""
        if self._driver is not None:
            self._driver.schedule_drain()

    def _drain(self) -> None:
        """Have the driver carry out the core's outputs now."""
        if self._driver is not None:
            self._driver.drain()

    def _resume(self) -> None:
        """Let the driver continue with the outputs that have waited for term and vote to be stored."""
        if self._driver is not None:
            self._driver.resume()

    def _on_synced(self) -> None:
        """Continue after a sync of the log: plan the next batch of proposals, and carry out the core's outputs."""
        self._proposals.synced()
        self._drain()

    def _on_drained(self) -> None:
        """
        Finish a drain: sync the entries that it has appended, and check the core's state.

        If full disks prevent commits, fail the uncommitted proposals. When this server's commit index first reaches the
        leader's, wait until the committed entries are applied, and then notify the observers that it has caught up.
        """
        self._durability.drained()
        if self.core.no_space:
            self._applier.fail_waiters(NoSpaceAtOthers)
        if not self._caught_up and self.core.has_caught_up():
            self._caught_up = True
            # This Deferred fails only when the server stops, so its error is ignored.
            self._reads.when_applied(self.core.commit_index).addCallbacks(self._on_caught_up, lambda _: None)

    def _on_applied(self) -> None:
        """Update the backlog after entries were applied, and release the reads that have waited for them."""
        if self._backlog.commits:
            # The second argument is the term of the last applied entry.
            self._backlog.note_applied(self._applier.applied, self.applied_entry()[1], self._seconds())
        self._reads.applied()

    def _on_state_replaced(self) -> None:
        """Update the backlog and notify the observers, after a snapshot has replaced the whole state."""
        # 0 stands for the term of the last applied entry. With it, the backlog compares only the indexes.
        self._backlog.note_applied(self._applier.applied, 0, self._seconds())
        self._observers.notify(lambda observer: observer.state_replaced())

    def _on_caught_up(self, _: None) -> None:
        self._observers.notify(lambda observer: observer.caught_up())

    def _on_persist_state(self, output: raft.PersistState) -> object:
        """
        Store the term and the vote.

        @return: None once they are on the disk. Before that C{HOLD}, which makes the driver hold back all later
            outputs, and call this handler again when it is resumed.
        """
        outcome = self._durability.persist_state(output)
        if outcome is HOLD and self.is_leader:
            # A leader stores a term only when it has seen a newer one, and so is deposed. The core's RoleChanged waits
            # behind this write, but the server must stop serving now, however long the disk takes.
            self._on_role_changed(raft.RoleChanged(Role.FOLLOWER, output.term))
        return outcome

    def _on_persist(self, output: raft.Persist) -> None:
        """Append the core's new entries to the log store, and record their number in the metrics."""
        self._measures.dispatched_logs.value = len(output.entries)
        self._durability.persist(output)

    def _on_commit(self, output: raft.Commit) -> None:
        """Have the newly committed entries applied, and record the commit in the metrics."""
        self._measures.committed_logs.value = output.index - self._applier.committed
        self._measures.record_commit(output.index)
        self._applier.commit(output.index)

    def _on_role_changed(self, output: raft.RoleChanged) -> None:
        """
        Update C{is_leader} after the core has changed its role, and notify observers if leadership was won or lost.

        A server that has met an obstacle does not count as the leader even if it is elected, and transfers the
        leadership. A server that loses its leadership fails its uncommitted proposals.
        """
        was_leader, self.is_leader = self.is_leader, output.role is Role.LEADER and not self._applier.obstacle
        self._measures.record_role(output.role)
        if output.role is Role.LEADER and not self.is_leader:
            self._transfer.hand_over()
        if was_leader == self.is_leader:
            return
        if was_leader:
            self.log.info("lost leadership in term {term}", term=output.term)
            self._applier.give_up(self._applier.committed, self._leadership_lost_error)
            # Unlike those proposals, the queued ones are in no log. NoLeader lets their callers try the next leader.
            self._proposals.refuse(NoLeader)
            # If a leadership transfer was running, this is its success.
            self._transfer.succeeded()
        else:
            self.log.info("leading in term {term}", term=output.term)
        self._observers.notify(lambda observer: observer.role_changed(output.role, output.term))

    def _leadership_lost_error(self) -> LeadershipLost:
        """Return the error for a proposal that this server gives up. Its text names the obstacle, if there is one."""
        return LeadershipLost(f"{LeadershipLost.text}: {self.obstacle}" if self.obstacle else None)

    def _on_obstacle(self) -> None:
        """
        Handle a log entry that this release cannot apply: log it, fail the waiting proposals, and give up the
        leadership. During the start, such an entry is fatal.
        """
        obstacle = self.obstacle
        if self._driver is None:  # still starting, and the start waits until this entry is applied
            self._fail("applying the log", Failure(UnknownCommand(obstacle)))
            return
        self.log.error(
            "{obstacle}. Until it is upgraded, this server applies no more entries and serves only stale reads",
            obstacle=obstacle,
        )
        self._applier.give_up(self.applied_index, self._leadership_lost_error)
        if self.is_leader:
            # The core still leads. With the obstacle, this call clears is_leader and starts the leadership transfer.
            self._on_role_changed(raft.RoleChanged(Role.LEADER, self.core.term))

    def _on_leader_changed(self, output: raft.LeaderChanged) -> None:
        """
        Notify the observers of a new leader, unless they know it already. They may, since L{receive} reports a leader
        early while the core's outputs wait for the disk.
        """
        if (output.leader, output.address) != self._reported_leader:
            self._reported_leader = output.leader, output.address
            self._observers.notify(lambda observer: observer.leader_changed(output.leader, output.address))

    def _on_configuration(self, output: raft.ConfigurationChanged) -> None:
        """Log the new list of Raft servers and notify the observers, once the change is committed."""
        if output.committed:
            servers = ", ".join(
                f"{server.id} at {server.address}" + (" (non-voter)" if server.suffrage != Suffrage.VOTER else "")
                for server in output.configuration.servers
            )
            self.log.info("the Raft servers are {servers}", servers=servers or "empty")
            self._observers.notify(lambda observer: observer.configuration_changed())

    def _on_dropped(self, output: raft.Dropped) -> None:
        """Fail the proposals whose entries the core has removed from the log: those after C{output.after}."""
        self._applier.give_up(output.after, DiskFull if self._durability.full else LeadershipLost)

    def _on_disk_stalled(self, output: raft.DiskStalled) -> None:
        """Log that the core transfers the leadership because this server's disk is full or has stalled."""
        state = "is full" if self._durability.full else "has stalled"
        self.log.warn("the disk {state}, transferring leadership to {to}", state=state, to=output.to)

    def _on_reads_blocked(self, _: raft.ReadsBlocked) -> None:
        self.log.warn(
            "stepping down: full disks keep this leader from serving reads, and another server may be able to"
        )

    def _on_contradiction(self, _: raft.SnapshotContradicted) -> None:
        self.log.warn("the leader's log contradicts this server's snapshot, so it waits for the leader's snapshot")
