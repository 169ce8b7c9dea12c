"""
Followers: accept entries (Raft 5.3) and snapshots (Raft 7) from the leader, and report how far the log matches.

A message may contain anything: an invalid one is refused and changes nothing.
"""

from __future__ import annotations

from txconsul.errors import Corrupt
from txconsul.raft.configuration import read_configuration
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    OtherClusterReply,
    ReceiveSnapshot,
    Role,
    Send,
    SnapshotContradicted,
)
from txconsul.raft.server_state import ServerState
from txconsul.records.raft.log import Entry


class Follower(ServerState):
    """The part of a server that follows a leader."""

    # ---- leaders of other clusters ----

    def _leads_other_cluster(self, sender: str, term: int) -> bool:
        """
        Return whether it is proved that the leader of a term has another history than this server.

        An unknown leader is no proof: all other servers may have been replaced. Neither is a log in which this server
        is alone: a founder that has lost its data receives such entries again.
        """
        members = self.members
        if members.was_voter(sender):
            return False
        if term == self.term and self.leader:  # a term has one leader (Raft 5.2)
            return True
        # Nobody is elected without the only voter. Term 1 is before its first election. A leader of an earlier term may
        # have been removed, unless the group has never changed.
        has_elected_itself = members.is_alone(self.id) and (self.vote == self.id or self.term == 1)
        return has_elected_itself and (term >= self.term or members.latest_index == 1)

    def _refuse_leader(self, message: AppendEntries | InstallSnapshot, sender: str, now: float) -> None:
        """Refuse a message from another cluster. Term, role and log stay as they are."""
        self.refused_leader, self.refused_at = (sender, message.leader), now
        self._emit(Send(sender, OtherClusterReply(message.round)))

    # ---- entries ----

    def _on_append(self, message: AppendEntries, sender: str, now: float) -> None:
        """Handle AppendEntries as in Raft, figure 2. Heartbeats get a reply at any time."""
        if message.term < self.term or (message.term == self.term and self.role is Role.LEADER):
            self._reply_to_append(message, sender, success=False)
            return
        self._follow(sender, message.term, message.leader, now)
        if message.is_heartbeat:
            self._reply_to_append(message, sender, success=True)
        elif self._is_replaced or not self._is_valid(message):
            self._reply_to_append(message, sender, success=False)
        elif self._is_unrelated(message):
            self._reply_to_append(message, sender, success=False, no_retry_backoff=True, last_log=0)
        elif not self._log_agrees(message):
            self._reply_to_append(message, sender, success=False, no_retry_backoff=True)
        elif self._take_entries(message):
            self._reply_to_append(message, sender, success=True)
            if self._catch_up_to is None:
                self._catch_up_to = max(message.leader_commit_index, message.committed)
            self._commit_to(min(message.leader_commit_index, message.prev_log_entry + len(message.entries)), now)
            self._commit_read_index(now)
        else:
            self._reply_to_append(message, sender, success=False)

    def _reply_to_append(
        self,
        message: AppendEntries,
        sender: str,
        *,
        success: bool,
        no_retry_backoff: bool = False,
        last_log: int | None = None,
    ) -> None:
        previous = message.prev_log_entry
        match = previous + len(message.entries)
        last = self.log.last if last_log is None else last_log
        reply = AppendEntriesReply(self.term, success, last, no_retry_backoff, match, previous, message.round)
        self._emit(Send(sender, reply))

    def _is_valid(self, message: AppendEntries) -> bool:
        """Return whether the entries are consecutive and their terms are possible."""
        index = message.prev_log_entry
        term = message.prev_log_term
        for entry in message.entries:
            index += 1
            if entry.index != index or entry.term < term:
                return False
            term = entry.term
        return message.prev_log_entry >= 0 and term <= message.term

    def _log_agrees(self, message: AppendEntries) -> bool:
        """The consistency check (Raft 5.3): this log has the entry just before the new ones."""
        return self.log.agrees(message.prev_log_entry, message.prev_log_term)

    def _is_unrelated(self, message: AppendEntries) -> bool:
        """Return whether the leader's entries show that this server's snapshot does not belong to the group's log."""
        distance = self.log.base - message.prev_log_entry
        if distance > 0 and message.entries:
            entry = message.entries[:distance][-1]
            self._compare(entry.index, entry.term, message.term)
        elif distance >= 0:
            self._compare(message.prev_log_entry, message.prev_log_term, message.term)
        return self._unrelated_to == message.term

    def _compare(self, index: int, term: int, leader_term: int) -> None:
        """
        Compare an entry of the leader's log with this server's snapshot.

        Every leader has all committed entries (Raft 5.4.3), and terms never decrease along a log. So the snapshot was
        never committed if the leader has another entry at its end, or an entry of a later term before its end. There
        are two causes: the leader that restored a user's snapshot lost its leadership before a majority had it; or this
        server was made to continue without its group and committed entries alone.

        Such a server confirms nothing to this leader until it has received a snapshot.
        """
        log = self.log
        if index <= log.base and (term > log.base_term or (index == log.base and term != log.base_term)):
            if self._unrelated_to != leader_term:
                self._emit(SnapshotContradicted())
            self._unrelated_to = leader_term

    def _take_entries(self, message: AppendEntries) -> bool:
        """
        Append the new entries. A conflicting entry is removed with all that follow it (Raft 5.3).

        @return: False if a committed entry would be removed, or a configuration is unreadable.
        """
        entries = self._without_known(message.entries)
        if not entries:
            return True
        try:
            configurations = [read_configuration(entry) for entry in entries]
        except Corrupt:
            return False
        if entries[0].index <= self.log.last:
            if entries[0].index <= self._known_commit:
                return False
            self._truncate(entries[0].index - 1)
        for entry, configuration in zip(entries, configurations, strict=True):
            self.log.append(entry)
            if configuration is not None:
                self._adopt_configuration(entry.index, configuration)
        self._emit_persist()
        return True

    def _without_known(self, entries: tuple[Entry, ...]) -> tuple[Entry, ...]:
        """Skip the entries that this log already has."""
        log = self.log
        for position, entry in enumerate(entries):
            if entry.index > log.last or (entry.index > log.base and log.term(entry.index) != entry.term):
                return entries[position:]
        return ()

    # ---- reads at a follower (Raft dissertation 6.4) ----

    def note_read_index(self, index: int, term: int, now: float) -> None:
        """
        Note a committed entry that a leader has named as its read index, and commit it once it is in this log: a quiet
        leader sends its commit index only after C{Timing.commit}.
        """
        self._now = now
        self._read_index = index, term
        self._commit_read_index(now)

    def _commit_read_index(self, now: float) -> None:
        """Logs with the same entry are the same up to there (Raft 5.3)."""
        index, term = self._read_index
        if index > self.log.commit and self._follows_in(term) and self.log.agrees(index, term):
            self._commit_to(index, now)

    def _follows_in(self, term: int) -> bool:
        return self.role is Role.FOLLOWER and self.term == term != self._unrelated_to and not self._is_replaced

    def has_committed(self, index: int, term: int) -> bool:
        """
        Return whether this server has committed a leader's read index, and only what that leader has committed too. A
        snapshot after the index may be a user's, which counts only when a later entry is committed.
        """
        log = self.log
        return (
            (log.commit == index or log.commit > max(index, log.base))
            and self._follows_in(term)
            and log.term(log.commit) == term
        )

    # ---- snapshots ----

    @property
    def installs_snapshot(self) -> bool:
        """Whether a leader's snapshot is being received or loaded."""
        return self._installing is not None

    def _on_snapshot(self, message: InstallSnapshot, sender: str, now: float) -> None:
        """Accept a snapshot that is newer than the log, one at a time (Raft 7)."""
        if message.term < self.term or (message.term == self.term and self.role is Role.LEADER):
            self._reply_to_snapshot(message, sender, success=False)
            return
        self._follow(sender, message.term, message.leader, now)
        self._compare(message.last_log_index, message.last_log_term, message.term)
        if self._is_replaced:
            if self._installing != (sender, message):
                self._reply_to_snapshot(message, sender, success=False)
        elif self._unrelated_to == message.term and message.last_log_term <= self.log.last_term:
            # This server may have confirmed entries that an older snapshot lacks, and its votes rely on them.
            self._reply_to_snapshot(message, sender, success=False)
        elif self._unrelated_to != message.term and message.last_log_index <= self.log.commit:
            self._reply_to_snapshot(message, sender, success=True)
        elif (
            not self.log.base_term <= message.last_log_term <= message.term  # terms never decrease in a log
            or not 0 <= message.configuration_index <= message.last_log_index
        ):
            self._reply_to_snapshot(message, sender, success=False)
        else:
            self._installing = (sender, message)
            self._emit(ReceiveSnapshot(sender, message))

    def _reply_to_snapshot(self, message: InstallSnapshot, sender: str, *, success: bool) -> None:
        self._emit(
            Send(sender, InstallSnapshotReply(self.term, success, message.last_log_index, message.round)),
        )

    def snapshot_installed(self, now: float) -> None:
        """Finish the last L{ReceiveSnapshot}, which is now stored and loaded, and reply to the leader (Raft 7)."""
        if self._installing is None or self.role is Role.STOPPED:
            return
        self._now = now
        sender, message = self._installing
        self._installing = None
        index = message.last_log_index
        if self._unrelated_to == message.term:
            self._forget_commits()
            keeps_tail = False
        else:
            keeps_tail = self._keeps_tail(message)
        if keeps_tail:
            self.log.compacted(index, message.last_log_term)
        else:
            self._reset_log(index, message.last_log_term)
            self.members.reset(message.configuration_index, message.configuration, index)
            self._configuration_changed()
        self._commit_to(index, now)
        self._reply_to_snapshot(message, sender, success=True)

    def _keeps_tail(self, message: InstallSnapshot) -> bool:
        """Whether to keep the entries after the snapshot: only if it describes a prefix of this log (Raft 7)."""
        return message.last_log_index <= self.log.last and self.log.agrees(
            message.last_log_index, message.last_log_term
        )

    def snapshot_refused(self, now: float) -> None:
        """Tell the leader that the last L{ReceiveSnapshot} did not arrive completely, or could not be stored."""
        if self._installing is None or self.role is Role.STOPPED:
            return
        self._now = now
        sender, message = self._installing
        self._installing = None
        self._reply_to_snapshot(message, sender, success=False)
