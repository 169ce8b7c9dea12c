"""
The state of one Raft server: role, term, vote, log and commit index, and the methods that change them.

The role and the commit index change only in this file. L{txconsul.raft.core} explains the invariants.
"""

from __future__ import annotations

from random import Random

from txconsul.raft.configuration import Membership
from txconsul.raft.log import LogReader, RaftLog
from txconsul.raft.messages import (
    Commit,
    ConfigurationChanged,
    InstallSnapshot,
    LeaderChanged,
    Output,
    Persist,
    PersistState,
    ReadFailed,
    ReadReady,
    ResetLog,
    Role,
    RoleChanged,
    Send,
    Truncate,
)
from txconsul.raft.reads import Rounds
from txconsul.raft.replication import Leadership
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import NO_TIME, Configuration, Entry, EntryType


class Campaign:
    """
    Counts the votes, or the pre-votes, of one election attempt (Raft 5.2; pre-votes: dissertation 9.6).

    @ivar term: the term of the election; for pre-votes, the term that would follow.
    @ivar pre: whether this is a pre-vote.
    @ivar round: distinguishes this attempt from earlier ones in the same term.
    """

    def __init__(self, term: int, *, pre: bool, voters: frozenset[str], round: int) -> None:
        self.term = term
        self.pre = pre
        self.round = round
        self._voters = voters
        self._granted: set[str] = set()

    def count(self, voter: str) -> None:
        """Count a granted vote. Each voter counts once; other servers do not count."""
        if voter in self._voters:
            self._granted.add(voter)

    @property
    def won(self) -> bool:
        """Whether a majority granted its vote."""
        return len(self._granted) > len(self._voters) // 2


class ServerState:
    """
    One server of a Raft group.

    @ivar id: this server's id.
    @ivar role: a L{Role}.
    @ivar term: the newest term it has seen; it never decreases.
    @ivar vote: the id it voted for in this term, or empty.
    @ivar leader: the id of this term's leader, or empty if unknown; its own id while it leads.
    @ivar leader_address: the leader's address.
    @ivar last_contact: time of the last message from the leader, or of the end of its own leadership; minus infinity
        before the first.
    @ivar refused_leader: id and address of the last leader of another cluster that it refused, at C{refused_at}.
    @ivar is_stopping: set it before a stop that takes some time. The server still votes, but starts no election.
    @ivar log: its log, L{RaftLog}.
    @ivar members: the configurations in its log, L{Membership}. C{members.latest} is the one in effect.
    @ivar heartbeat_timeouts: how often it has started an election as a follower, for a metric.
    @ivar _out: the outputs that the driver has not taken yet. C{_emit} adds one.
    @ivar _now: the latest time that the driver has passed in, for the methods that do not get it.
    @ivar _rounds: numbers the requests, and knows when each was sent.
    @ivar _tickets: the number of the latest read.
    @ivar _campaign: the votes that a candidate has got; None in other roles.
    @ivar _leadership: the state of a leader; None in other roles.
    @ivar _installing: the sender and the message of a leader's snapshot that is being received or loaded, or None.
    @ivar _restoring: the index and term of a user's snapshot that is being restored, or None.
    @ivar _unrelated_to: the term of a leader whose log contradicts this server's snapshot.
    @ivar _known_commit: the newest index that is known to be committed. C{log.commit} follows it, as far as the entries
        are durable here.
    @ivar _read_index: the newest entry that a leader has named as its read index, and that leader's term.
    @ivar _catch_up_to: the leader's commit index when it was first known in this term; None before that.
    @ivar _election_at: when it starts an election, unless it hears from a leader first.
    @ivar _electing_until: until when it assumes that an election in which it takes part is still running.
    @ivar _abstain_until: until when it gives no vote after a restart, since a leader's lease may still hold.
    """

    def __init__(
        self,
        id: str,
        *,
        log: LogReader,
        now: float,
        rng: Random,
        timing: Timing,
        term: int = 0,
        vote: str = "",
        configuration: Configuration | None = None,
        configuration_index: int = 0,
        snapshot_index: int = 0,
        snapshot_term: int = 0,
    ) -> None:
        """
        Start a new server, or restart one from its stored state.

        @param log: the read half of the log store.
        @param term: with C{vote}, what L{IStableStore.load<txconsul.interfaces.IStableStore.load>} returned.
        @param configuration: this and the next three from the newest snapshot's metadata, or their defaults. Later
            configurations are read from the log.
        @raise Corrupt: a configuration in the log cannot be read, or entries between snapshot and log are missing.
        """
        self.id = id
        self.role = Role.FOLLOWER
        self.term = term
        self.vote = vote
        self.leader = ""
        self.leader_address = ""
        self.last_contact = float("-inf")
        self.refused_leader, self.refused_at = ("", ""), float("-inf")
        self.heartbeat_timeouts = 0
        self.is_stopping = False
        self._out: list[Output] = []
        self._emit = self._out.append
        self._now = now
        self._rng = rng
        self._timing = timing
        self._rounds = Rounds()
        self._tickets = 0
        self._campaign: Campaign | None = None
        self._leadership: Leadership | None = None
        self._installing: tuple[str, InstallSnapshot] | None = None
        self._restoring: tuple[int, int] | None = None
        self._unrelated_to = 0
        self._known_commit = snapshot_index
        self._read_index = 0, 0
        self._catch_up_to: int | None = None
        self._electing_until = float("-inf")
        self._abstain_until = now + timing.lease if term else float("-inf")
        self.log = RaftLog(log, snapshot_index=snapshot_index, snapshot_term=snapshot_term)
        if not self.log.continues_snapshot():
            self._reset_log(snapshot_index, snapshot_term)
        self.members = Membership(configuration or Configuration(), configuration_index)
        self.members.read(self.log)
        self.members.commit(snapshot_index)
        alone = self.members.was_always_alone(id)
        self._election_at = now if alone else self._election_deadline(timing.heartbeat)

    # ---- outputs ----

    def _emit_persist(self) -> None:
        """Queue new entries for the disk: after the leader has sent them, and before any other output."""
        entries = self.log.take_unsaved()
        if entries:
            self._emit(Persist(entries))

    # ---- roles and terms ----

    def _enter_term(self, term: int) -> None:
        """Enter a newer term, in which this server has not voted and no leader is known (Raft 5.1)."""
        self.term = term
        self.vote = ""
        self._catch_up_to = None
        self._persist_state()

    def _persist_state(self) -> None:
        """Store term and vote. One output covers all changes since the last L{Send}."""
        for position in range(len(self._out) - 1, -1, -1):
            output = self._out[position]
            if isinstance(output, PersistState):
                self._out[position] = PersistState(self.term, self.vote)
                return
            if isinstance(output, Send):
                break
        self._emit(PersistState(self.term, self.vote))

    def _change_role(self, role: Role) -> None:
        if role is not self.role:
            self.role = role
            self._emit(RoleChanged(role, self.term))

    def _set_leader(self, leader: str, address: str) -> None:
        if (leader, address) != (self.leader, self.leader_address):
            self.leader = leader
            self.leader_address = address
            self._emit(LeaderChanged(leader, address))

    def _end_role(self, role: Role) -> None:
        """End the old role and drop its state. Only a leader keeps entries that its disk has refused."""
        self._campaign = None
        if self._leadership is not None:
            for ticket in self._leadership.reads.take_all():
                self._emit(ReadFailed(ticket))
            self._leadership = None
        self._change_role(role)
        if self.log.refused_from:
            self._truncate(self.log.refused_from - 1)

    def _become_follower(self, term: int, now: float) -> None:
        """Become a follower, after seeing a newer term or the leader of the current term (Raft 5.1)."""
        if term > self.term:
            self._enter_term(term)
            was_leader = self._leadership is not None
            self._end_role(Role.FOLLOWER)
            self._set_leader("", "")
            if was_leader:
                self.last_contact = now
                self._election_at = self._election_deadline(self._timing.heartbeat)
        else:
            self._end_role(Role.FOLLOWER)

    def _stop_leading(self, now: float) -> None:
        """Step down without a new leader. This server starts an election only after an election timeout."""
        self._end_role(Role.FOLLOWER)
        self._set_leader("", "")
        self.last_contact = now
        self._election_at = self._election_deadline(self._timing.heartbeat)

    def _follow(self, leader: str, term: int, address: str, now: float) -> None:
        """Accept a message from the leader of a term (Raft 5.2)."""
        if term > self.term or self.role is not Role.FOLLOWER:
            self._become_follower(term, now)
        self._set_leader(leader, address or self.members.address(leader))
        self.last_contact = now
        self._election_at = self._election_deadline(self._timing.heartbeat)

    @property
    def _is_replaced(self) -> bool:
        """Whether the state is being replaced, by a leader's snapshot or by a user's."""
        return self._installing is not None or self._restoring is not None

    def _may_elect_itself(self) -> bool:
        """The only voter of a group need not wait for others."""
        return self.members.is_alone(self.id)

    def _election_deadline(self, timeout: float) -> float:
        """A random time, so that usually one server starts an election before the others (Raft 5.2)."""
        return self._now + self._rng.uniform(timeout, 2 * timeout)

    def _has_leader_contact(self, now: float) -> bool:
        """
        Return whether a leader is known and sent a message within the shortest election timeout. Such a server does not
        vote. So a disconnected server cannot disturb the group (Raft 6; dissertation 4.2.3), and leases hold.
        """
        if self.role is Role.LEADER:
            return True
        return bool(self.leader) and now < self.last_contact + self._timing.heartbeat

    def _become_leader(self, now: float) -> None:
        """A majority voted for this server: start to lead, with an entry of the new term (Raft 5.2, 8)."""
        self._campaign = None
        self._change_role(Role.LEADER)
        self._set_leader(self.id, self.members.address(self.id))
        self._leadership = Leadership(
            self.id,
            self.term,
            log=self.log,
            members=self.members,
            rounds=self._rounds,
            timing=self._timing,
            rng=self._rng,
            emit=self._emit,
            now=now,
        )
        self._catch_up_to = self.log.commit
        self._append_own(EntryType.NOOP, None, NO_TIME)

    # ---- log and commit index ----

    def _append_own(self, type: EntryType, data: bytes | None, appended_at: bytes) -> int:
        """Append an entry of the current term, and return its index. C{NO_TIME} stands for no time of day."""
        index = self.log.last + 1
        self.log.append(Entry(index=index, term=self.term, type=int(type), data=data, appended_at=appended_at))
        return index

    def _truncate(self, after: int) -> None:
        """
        Remove every entry after C{after}. If a snapshot goes further than the remaining entries, only the snapshot
        remains.
        """
        if after < self.log.base:
            after = self.log.base
            self._reset_log(after, self.log.base_term)
        else:
            self.log.truncate(after)
            self._known_commit = min(self._known_commit, after)
            self._emit_persist()
            self._emit(Truncate(after))
        if self.members.truncate(after):
            self._configuration_changed()

    def _reset_log(self, index: int, term: int) -> None:
        self.log.reset(index, term)
        self._emit(ResetLog(index, term))

    def _forget_commits(self) -> None:
        """Reset the commit index, because the leader's snapshot replaces a state that the group never committed."""
        self._unrelated_to = self.log.commit = self._known_commit = 0

    def _advance_commit(self, now: float) -> None:
        """
        Commit what a majority has stored (Raft 5.3, 5.4.2), and release the reads that waited for this or for a round.
        """
        leadership = self._leadership
        assert leadership is not None
        index = leadership.majority_match()
        if leadership.may_commit(index):
            self._commit_to(index, now)
        if self._leadership is not None and leadership.reads.in_round:
            commit = self.log.commit
            reached = max(commit, leadership.term_start) if commit >= leadership.reads_from else commit
            for ticket, read_index in leadership.reads.confirmed(leadership.confirmed_round(), reached):
                self._emit(ReadReady(ticket, min(read_index, commit)))

    def _commit_to(self, index: int, now: float) -> None:
        """
        Commit the entries up to C{index}. This server applies them only when they are durable here too, so that a
        failing disk cannot lose applied entries; and not while a snapshot replaces the state.
        """
        self._known_commit = max(self._known_commit, index)
        index = min(self._known_commit, max(self.log.durable, self.log.base))
        if index <= self.log.commit or self._installing is not None:
            return
        self.log.commit = index
        self._emit(Commit(index))
        if self._leadership is not None:
            self._leadership.commit_changed(now)
        if self.members.commit(index):
            self._configuration_changed()
            if self._leadership is not None and not self.members.is_voter(self.id):
                # it has managed the group without counting itself until its removal was committed (Raft 6)
                self._stop_leading(now)

    # ---- the configuration ----

    def _adopt_configuration(self, index: int, configuration: Configuration) -> None:
        """A configuration takes effect as soon as it is in the log (Raft 6)."""
        self.members.append(index, configuration)
        self._configuration_changed()

    def _configuration_changed(self) -> None:
        members = self.members
        self._emit(ConfigurationChanged(members.latest, members.latest_index, not members.changing))
        if self._leadership is not None:
            self._leadership.reconfigure(self._now)
            self._set_leader(self.id, self._leadership.address)
