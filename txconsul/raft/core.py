"""
A Raft server as a pure state machine.

Rule 1: no I/O here. Messages and the time are arguments. Outputs are queued until L{RaftCore.take_output} returns them,
and their order matters (L{txconsul.raft.messages}).
Rule 2: a message may contain anything. An invalid one is refused or ignored; it never raises an exception.

Sources: Ongaro and Ousterhout, I{In Search of an Understandable Consensus Algorithm (extended version)}, cited as Raft;
Ongaro, I{Consensus: Bridging Theory and Practice}, cited as Raft dissertation; and what servers of hashicorp/raft
expect of each other. C{docs/internals/raft.md} lists the departures.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from txconsul.codec import gomsgpack
from txconsul.errors import NO_SPACE, DiskFull, NoLeader, RequestRefused, Unavailable
from txconsul.raft import configuration as changes
from txconsul.raft.elections import Elections
from txconsul.raft.follower import Follower
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    DiskStalled,
    Dropped,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    Output,
    PreVoteReply,
    ReadReady,
    ReadsBlocked,
    RequestPreVote,
    RequestVote,
    Role,
    TimeoutNow,
    TransferFailed,
    VoteReply,
)
from txconsul.raft.progress import Mode, Progress
from txconsul.raft.replication import Leadership, Transfer
from txconsul.raft.slow_disk import PROBE, DiskAction
from txconsul.records.raft.log import NO_TIME, Configuration, Entry, EntryType

#: Terms are unsigned 64-bit integers on the wire. A term among the last 2**32 comes from a broken peer; accepting it
#: would leave no terms for further elections.
TERM_MAX = (1 << 64) - (1 << 32)


class RaftCore(Elections, Follower):
    """
    One server of a Raft group. L{ServerState} describes its attributes and its arguments.

    The argument C{now} of each method is the time in seconds of one monotonic clock.
    """

    # ---- messages and time ----

    def receive(self, message: Message, sender: str, now: float) -> None:
        """
        Handle a message from another server, by passing it to the handler for its type.

        @param sender: the id of the server that sent it.
        """
        self._now = now
        if self.role is Role.STOPPED or sender == self.id:
            return
        if not 0 <= getattr(message, "term", 0) <= TERM_MAX:
            return
        match message:
            case AppendEntries() | InstallSnapshot() if sender != self.leader and self._leads_other_cluster(
                sender, message.term
            ):
                self._refuse_leader(message, sender, now)
            case AppendEntries():
                self._on_append(message, sender, now)
            case AppendEntriesReply():
                self._on_append_reply(message, sender, now)
            case RequestVote():
                self._on_vote_request(message, sender, now)
            case RequestPreVote():
                self._on_pre_vote_request(message, sender, now)
            case VoteReply() | PreVoteReply():
                self._on_vote(message, sender, now)
            case InstallSnapshot():
                self._on_snapshot(message, sender, now)
            case InstallSnapshotReply():
                self._on_snapshot_reply(message, sender, now)
            case TimeoutNow():
                self._on_timeout_now(message, sender, now)

    def wake(self, now: float) -> None:
        """
        Do what is due at C{now}: start an election, send heartbeats, or end a leadership or a transfer that timed out.
        """
        self._now = now
        leadership = self._leadership
        if leadership is not None:
            if blocks_reads := self._blocks_reads(leadership, now):
                self._emit(ReadsBlocked())
            if blocks_reads or now >= leadership.lost_at:
                self._stop_leading(now)
                return
            if leadership.transfer is not None and now >= leadership.transfer.deadline:
                self._emit(TransferFailed(leadership.transfer.to))
                leadership.transfer = None
            leadership.wake(now)
            self._leave_slow_disk(leadership, now)
        elif now >= self._election_at and self.role is not Role.STOPPED:
            self._election_timeout(now)

    def _blocks_reads(self, leadership: Leadership, now: float) -> bool:
        """
        Return whether this leader should step down, because full disks have for too long kept it from committing the
        entry that reads wait for. A leader with a shorter log may do better.
        """
        return now >= leadership.space.give_up_at and self.log.commit < leadership.reads_from

    def _leave_slow_disk(self, leadership: Leadership, now: float) -> None:
        """
        React to a leader's disk that seems stalled or full: append an entry that tests the disk, or transfer the
        leadership to another server. L{txconsul.raft.slow_disk} decides which, if either.
        """
        action = leadership.check_disk(now)
        if action is DiskAction.APPEND_PROBE:
            self._append_own(EntryType.BARRIER, PROBE, NO_TIME)
        elif action is DiskAction.HAND_OVER:
            self._emit(DiskStalled(self.transfer_leadership(None, now)))

    def next_deadline(self) -> float | None:
        """Return the time at which the driver must call L{wake} next, or None if no timeout is running."""
        if self.role is Role.STOPPED:
            return None
        deadline = self._election_at if self._leadership is None else self._leadership.next_deadline()
        return deadline if deadline < float("inf") else None

    def take_output(self) -> list[Output]:
        """
        Return the outputs since the last call, such as messages to send and entries to store. The driver carries them
        out in this order. A leader first adds the messages that are due for its followers.
        """
        if self._leadership is not None:
            if self._leadership.space.refusals or self._leadership.disk.is_waiting:
                self._leave_slow_disk(self._leadership, self._now)
            self._leadership.flush(self._now)
        self._emit_persist()
        out = self._out[:]
        self._out.clear()
        return out

    # ---- entries and reads ----

    @property
    def commit_index(self) -> int:
        """The newest index that is known to be committed and is durable on this server."""
        return self.log.commit

    def propose(self, data: bytes, now: float, *, extensions: bytes | None = None, appended_at: bytes = NO_TIME) -> int:
        """Append one command; see L{propose_all}."""
        return self.propose_all((data,), now, extensions=extensions, appended_at=appended_at)

    def propose_all(
        self, commands: Iterable[bytes], now: float, *, extensions: bytes | None = None, appended_at: bytes = NO_TIME
    ) -> int:
        """
        Append one or more commands to the leader's log.

        @return: the index of the first entry. L{Commit} reports when entries are committed.
        @raise NoLeader: this server is not the leader, or is transferring its leadership. Nothing was appended.
        @raise DiskFull: too many servers have a full disk. Nothing was appended.
        """
        self._require_space()
        self._now = now
        first, term = self.log.last + 1, self.term
        self.log.append(
            *[
                Entry(index=index, term=term, data=data, extensions=extensions, appended_at=appended_at)
                for index, data in enumerate(commands, first)
            ]
        )
        return first

    def barrier(self, now: float, *, appended_at: bytes = NO_TIME) -> int:
        """
        Append an empty entry. When it is applied, all entries before it are applied too.

        @return: its index.
        @raise NoLeader: as L{propose}.
        """
        self._require_leadership()
        self._now = now
        return self._append_own(EntryType.BARRIER, None, appended_at)

    def read(self, now: float) -> int:
        """
        Request a linearizable read, without an entry in the log (Raft 8).

        @return: a number that identifies this read in the later output L{ReadReady} or L{ReadFailed}.
        @raise NoLeader: this server is not the leader.
        """
        leadership = self._leadership
        if leadership is None:
            raise self._no_leader_error()
        self._now = now
        self._tickets += 1
        index = max(self.log.commit, leadership.reads_from)
        if self.log.commit >= index and self.members.is_alone(self.id):
            self._emit(ReadReady(self._tickets, index))
        else:
            leadership.reads.add(self._tickets, index)
        return self._tickets

    def lease_valid(self, now: float) -> bool:
        """
        Return whether this server holds the leader's lease: it leads, it knows what is committed, and no other server
        can have been elected by now. Its state up to the commit index is then the newest (Raft dissertation 6.4.1).
        """
        leadership = self._leadership
        return leadership is not None and self.log.commit >= leadership.reads_from and leadership.lease_valid(now)

    def can_confirm_reads(self, now: float) -> bool:
        """
        Return whether this server leads, knows what is committed, and has recently heard from a majority.

        Unlike L{lease_valid}, this is also true after a failed leadership transfer. Each read must then wait for a
        round of heartbeats.
        """
        leadership = self._leadership
        return leadership is not None and self.log.commit >= leadership.reads_from and now < leadership.lease_until

    def responding(self, now: float) -> set[str]:
        """Return the IDs of the followers that respond to this leader; none if this server does not lead."""
        return set() if self._leadership is None else self._leadership.responding(now)

    def follower_delays(self, now: float) -> list[float]:
        """
        Return, for each voting follower, the seconds that this leader waits for its replies. The pause between
        heartbeats does not count.
        """
        progress = [] if self._leadership is None else self._leadership.progress.values()
        return [follower.delay(now) for follower in progress if self.members.is_voter(follower.id)]

    @property
    def no_space(self) -> bool:
        """Whether this server leads but cannot commit, because too many servers have a full disk."""
        return self._leadership is not None and self._leadership.space.is_lacking

    def has_caught_up(self) -> bool:
        """
        Return whether this server's commit index has caught up with the leader's. Until then, a restarted server may
        lack entries that it had applied before the restart.

        The server must have committed everything that was committed at the leader's first message of this term. It must
        also have committed an entry of this term, because before that the leader itself may not know what is committed
        (Raft 8).
        """
        goal, log = self._catch_up_to, self.log
        return goal is not None and log.commit >= goal and log.term(log.commit) == self.term

    # ---- membership ----

    def bootstrap(self, configuration: Configuration, now: float) -> None:
        """
        Start a new Raft group, by writing its list of servers as the first log entry. Each of the servers may do this,
        all with the same configuration.

        @raise RequestRefused: this server already has a log, a vote or a later term than the first, or the
            configuration is invalid.
        """
        if self.log.last or self.term > 1 or self.vote or not self.members.is_empty():
            raise RequestRefused("bootstrap only works on new clusters")
        data = gomsgpack.encode(changes.check(configuration))
        self._now = now
        self._enter_term(1)
        self._append_own(EntryType.CONFIGURATION, data, NO_TIME)
        self._emit_persist()
        self._adopt_configuration(self.log.last, configuration)
        if self.members.was_always_alone(self.id):
            self._election_at = now

    def add_voter(self, id: str, address: str, now: float) -> int:
        """
        Add a voter, promote a non-voter, or change a server's address.

        @return: the index of the configuration entry. It takes effect at once, and is permanent when committed.
        @raise NoLeader: this server is not the leader, or is transferring its leadership.
        @raise Unavailable: another change, or the first entry of this term, is not committed yet.
        @raise RequestRefused: the configuration would be invalid.
        @raise DiskFull: too many of the voters would have a full disk.
        """
        return self._reconfigure(lambda latest: changes.with_voter(latest, id, address), now)

    def add_nonvoter(self, id: str, address: str, now: float) -> int:
        """Add a non-voter; a voter remains a voter. As L{add_voter}."""
        return self._reconfigure(lambda latest: changes.with_nonvoter(latest, id, address), now)

    def demote(self, id: str, now: float) -> int:
        """Make a voter a non-voter. As L{add_voter}."""
        return self._reconfigure(lambda latest: changes.with_demotion(latest, id), now)

    def remove_server(self, id: str, now: float) -> int:
        """Remove a server. If it is this one, it steps down when the change is committed. As L{add_voter}."""
        return self._reconfigure(lambda latest: changes.without(latest, id), now)

    def _reconfigure(self, change: Callable[[Configuration], Configuration], now: float) -> int:
        """
        Append a membership change to the log, and return its index. The errors are those of L{add_voter}.

        @param change: gets the latest configuration (the list of servers), and returns the new one.
        """
        leadership = self._require_leadership()
        if self._change_under_way(leadership):
            raise Unavailable("another configuration change is not committed yet")
        configuration = change(self.members.latest)
        voters = changes.voters_of(configuration)
        if leadership.space.refusals or (self.no_space and not leadership.has_space_for(voters, now)):
            raise DiskFull
        self._now = now
        index = self._append_own(EntryType.CONFIGURATION, gomsgpack.encode(configuration), NO_TIME)
        self._adopt_configuration(index, configuration)
        return index

    def _change_under_way(self, leadership: Leadership) -> bool:
        """
        Return whether a membership change must wait, because only one change may be uncommitted at a time.

        It must also wait for the first commit of this term. Until then, an earlier leader's change may still be in some
        server's log (Ongaro's correction of single-server changes, 2015).
        """
        return self.members.changing or self.log.commit < leadership.term_start

    def configuration_at(self, index: int) -> tuple[int, Configuration]:
        """
        Return the configuration that is in effect at C{index}, as C{(index of its entry, configuration)}. A snapshot up
        to C{index} stores both.
        """
        return self.members.at(index)

    # ---- restoring a user's snapshot ----

    def start_restore(self, index: int, now: float) -> tuple[int, int]:
        """
        Prepare to replace the state with a user's snapshot. Proposals are refused until L{restored} or
        L{restore_failed}.

        @param index: the index in the user's snapshot.
        @return: index and term under which to store it as this server's newest snapshot. The index is higher than all
            in the log, so every follower receives it as a snapshot.
        @raise NoLeader, Unavailable, DiskFull: as L{add_voter}.
        """
        leadership = self._require_space()
        if self._change_under_way(leadership):
            raise Unavailable("a configuration change is not committed yet")
        self._now = now
        leadership.restoring = True
        self._restoring = max(self.log.last, index) + 1, self.term
        return self._restoring

    def restored(self, now: float) -> None:
        """
        Continue the log after a user's snapshot, which the driver has stored and loaded into the state machine.
        Uncommitted entries are dropped (L{Dropped}).

        For the group, the snapshot is like one more entry of this leader's term: it is permanent when the entry after
        it is committed. If this server loses its leadership before that, the next leader's log may lack it; then this
        server receives a snapshot from that leader (L{Follower}).
        """
        if self._restoring is None or self.role is Role.STOPPED:
            return
        self._now = now
        (index, term), self._restoring = self._restoring, None
        if self.log.commit < self.log.last:
            self._emit(Dropped(self.log.commit))
        self._reset_log(index, term)
        self.members.reset(self.members.latest_index, self.members.latest, index)
        self._commit_to(index, now)
        if self._leadership is not None:
            self._leadership.restoring = False
            self._append_own(EntryType.NOOP, None, NO_TIME)

    def restore_failed(self, now: float) -> None:
        """
        Accept proposals again, because a user's snapshot was damaged or could not be stored. The old state remains.
        """
        self._now = now
        self._restoring = None
        if self._leadership is not None:
            self._leadership.restoring = False

    # ---- giving up leadership ----

    def transfer_leadership(self, to: str | None, now: float) -> str:
        """
        Transfer leadership to another voter. It receives all entries, then a request to start an election. Until then,
        for at most C{Timing.election}, proposals are refused. L{RoleChanged} reports success, L{TransferFailed}
        failure.

        @param to: the ID of the new leader, or None for the voter whose log is closest to this server's.
        @return: the ID of the chosen voter.
        @raise NoLeader: this server is not the leader, or is already transferring its leadership.
        @raise RequestRefused: C{to} is not another voter, or there is none.
        """
        leadership = self._require_leadership()
        voters = [follower for follower in leadership.progress.values() if self.members.is_voter(follower.id)]
        if to is None and voters:
            to = max(voters, key=lambda follower: (follower.match, follower.contact)).id
        if to is None or all(follower.id != to for follower in voters):
            raise RequestRefused("cannot find peer" if to is None else f"server {to!r} is not another voter")
        self._now = now
        leadership.transfer = Transfer(to, now + self._timing.election)
        return to

    def stop(self, now: float) -> None:
        """Stop this server for good."""
        self._now = now
        self._end_role(Role.STOPPED)
        self._set_leader("", "")

    def _no_leader_error(self) -> NoLeader:
        """Return the error for a refused proposal. If this server leads, the text says what it is busy with."""
        if self._leadership is None:
            return NoLeader()
        reason = "restore" if self._leadership.restoring else "leadership transfer"
        return NoLeader(f"{NoLeader.text}: {reason} in progress")  # other agents repeat a call after this text

    def _require_leadership(self) -> Leadership:
        """
        Return this server's state as a leader. Raise L{NoLeader} if it does not lead, or accepts no proposals now.
        """
        leadership = self._leadership
        if leadership is None or not leadership.accepting:
            raise self._no_leader_error()
        return leadership

    def _require_space(self) -> Leadership:
        """
        Return this server's state as a leader, if there is disk space for new entries.

        @raise DiskFull: too many servers have a full disk.
        @raise NoLeader: this server accepts no proposals, or its own disk has refused entries.
        """
        leadership = self._require_leadership()
        if leadership.space.is_lacking:
            raise DiskFull
        if leadership.space.refusals:  # another server may take over
            raise NoLeader(f"{NoLeader.text}: {NO_SPACE}")
        return leadership

    # ---- results from the driver ----

    def persisted(self, index: int, term: int, now: float) -> None:
        """
        Record that the log is synced to disk up to the entry at C{index}, and commit the entries that have waited for
        that.

        @param term: the entry's term, as in its L{Persist}. If the entry has been truncated since, the terms differ and
            the report is ignored.
        """
        self._now = now
        if not self.log.persisted(index, term):
            return
        if (leadership := self._leadership) is not None:
            if leadership.space.refusals and not self.log.refused_from and index == self.log.last:
                leadership.space.refusals = 0
            self._advance_commit(now)
        else:
            self._commit_to(self._known_commit, now)

    def persist_failed(self, index: int, now: float) -> None:
        """
        Handle a failed write to the disk. The log store has dropped everything after C{index}, the newest durable
        entry. The driver calls this once for all outstanding L{Persist}s.

        A follower drops the entries too, as it has never confirmed them. A leader may have sent them, so it must not
        put others at their indexes (Raft 5.3, log matching). It keeps them in memory, and retries until they are stored
        or its leadership ends.

        A leader without followers has sent nothing, so it drops the entries (L{Dropped}). There are two exceptions: the
        change that removed its followers is uncommitted, and was sent to them; or the first entry of its term is
        uncommitted.
        """
        self._now = now
        index = max(index, self.log.durable)
        if index >= self.log.last:
            return
        leadership = self._leadership
        if leadership is None:
            self._truncate(index)
        elif leadership.progress or self._change_under_way(leadership):
            self.log.keep_refused(index)
            leadership.space.refused(now, is_election=index < leadership.term_start)
        else:
            leadership.space.refusals = 0
            self._truncate(index)
            self._emit(Dropped(index))

    def compacted(self, index: int, term: int) -> None:
        """Record that a snapshot replaces the entries up to C{index}, so that the log store may delete them."""
        self.log.compacted(index, term)
        self.members.compacted(index)

    def snapshot_sent(self, to: str, now: float) -> None:
        """All bytes of a snapshot were sent. The follower's reply is due within C{Timing.snapshot}."""
        self._wait_for_snapshot(to, now, now + self._timing.snapshot)

    def snapshot_failed(self, to: str, now: float) -> None:
        """Sending a snapshot failed. It is tried again after half of C{Timing.snapshot}."""
        self._wait_for_snapshot(to, now, now + self._timing.snapshot / 2)

    def _wait_for_snapshot(self, to: str, now: float, until: float) -> None:
        """
        Set the deadline for the follower C{to} to install its snapshot. After that, the leader checks again what the
        follower needs.
        """
        self._now = now
        progress = self._progress(to)
        if progress is not None and self._leadership is not None:
            self._leadership.set_snapshot_deadline(progress, until)

    def unreachable(self, to: str, now: float) -> None:
        """
        Record that the connection to a server was lost or could not be made. Messages without a reply may not have
        arrived, so a leader tries again after C{Timing.retry}.
        """
        self._now = now
        progress = self._progress(to)
        if progress is not None and self._leadership is not None:
            self._leadership.lost(progress, now + self._timing.retry)

    # ---- replies to the leader ----

    def _progress(self, id: str) -> Progress | None:
        return self._leadership.progress.get(id) if self._leadership is not None else None

    def _on_append_reply(self, message: AppendEntriesReply, sender: str, now: float) -> None:
        """
        Handle a follower's reply to C{AppendEntries}: update its progress, and commit what a majority now has (Raft
        5.3).

        A reply that neither accepts nor refuses the entries belongs to an old request, or comes from a follower that is
        installing a snapshot. Such a reply does not even count as contact with the follower.
        """
        progress = self._progress(sender)
        leadership = self._leadership
        if progress is None or leadership is None:
            return
        if message.term == self.term and message.match_index > progress.match:
            leadership.note_space(progress, message, now)
        if message.term > self.term:
            self._become_follower(message.term, now)
        elif message.term == self.term and (message.success or message.no_retry_backoff):
            leadership.note_contact(progress, message.round, now)
            leadership.answered(progress, message, now)
            self._advance_commit(now)
        elif message.term == self.term:
            leadership.declined(progress, message, now)

    def _on_snapshot_reply(self, message: InstallSnapshotReply, sender: str, now: float) -> None:
        """
        Handle a follower's reply to a snapshot: update its progress, or plan another attempt if it failed (Raft 7).
        """
        progress = self._progress(sender)
        leadership = self._leadership
        if progress is None or leadership is None:
            return
        if message.term > self.term:
            self._become_follower(message.term, now)
        elif message.term == self.term and message.success:
            leadership.note_contact(progress, message.round, now)
            leadership.snapshot_installed(progress, message.last_log_index)
            self._advance_commit(now)
        elif message.term == self.term:
            progress.has_refused_snapshot = progress.mode is Mode.SNAPSHOT
            self.snapshot_failed(sender, now)
