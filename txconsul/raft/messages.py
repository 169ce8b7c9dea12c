"""
The messages between Raft servers, and the outputs of a L{RaftCore<txconsul.raft.core.RaftCore>} to its driver.

B{Messages} have the fields of hashicorp/raft's. Servers are identified by id; C{leader} and C{candidate} are addresses,
as on the wire. One field is B{not on the wire}: C{round}, a number that the reply repeats. A leader uses it to match
replies with requests. A transport of requests and responses keeps C{round} at both ends. The requesting side copies it
(and the other fields marked so below) from the request into the reply. The replying side may assign a C{round} of its
own to each request, to find the connection that waits. Every request gets at most one reply; a request without a reply
may be sent again.

B{Outputs} are carried out in order. L{txconsul.raft.core} says which of them wait for the disk.
"""

from __future__ import annotations

from enum import IntEnum

import msgspec

from txconsul.records.raft.log import Configuration, Entry


class Role(IntEnum):
    """The role of a server (Raft 5.1). A candidate may still be requesting pre-votes."""

    FOLLOWER = 0
    CANDIDATE = 1
    LEADER = 2
    STOPPED = 3


# ---- messages between servers ----


class AppendEntries(msgspec.Struct, frozen=True):
    """
    Entries from the leader, or only a heartbeat (Raft 5.3).

    A B{heartbeat} has no entries, and C{prev_log_entry}, C{prev_log_term} and C{leader_commit_index} are 0. It is
    independent of the log and needs a reply at once, even during a slow append or a snapshot.

    @ivar leader: the leader's address.
    @ivar prev_log_entry: index of the entry just before C{entries}; 0 before the first.
    @ivar leader_commit_index: up to which entry the follower may commit.
    @ivar round: not on the wire.
    @ivar committed: the leader's own commit index if it is newer than C{leader_commit_index}; else 0. It shows the
        follower how far it is behind. A heartbeat has it only if the follower has not confirmed that entry.
    """

    term: int
    leader: str = ""
    prev_log_entry: int = 0
    prev_log_term: int = 0
    leader_commit_index: int = 0
    entries: tuple[Entry, ...] = ()
    round: int = 0
    committed: int = 0

    @property
    def is_heartbeat(self) -> bool:
        """Whether this is only a heartbeat."""
        return not self.entries and not self.prev_log_entry and not self.leader_commit_index


class AppendEntriesReply(msgspec.Struct, frozen=True):
    """
    @ivar last_log: index of the follower's last entry. After a refusal the leader continues from there.
    @ivar no_retry_backoff: the log was refused, not the term: try an earlier entry at once.
    @ivar match_index: not on the wire: C{prev_log_entry} of the request plus the number of its entries. On success the
        follower's log matches the leader's up to there, durably.
    @ivar prev_log_entry: not on the wire: that of the request. It distinguishes a late refusal from a new one.
    @ivar round: not on the wire.
    @ivar no_space: the follower refused because its disk is full.
    """

    term: int
    success: bool
    last_log: int = 0
    no_retry_backoff: bool = False
    match_index: int = 0
    prev_log_entry: int = 0
    round: int = 0
    no_space: bool = False


class RequestVote(msgspec.Struct, frozen=True):
    """
    A candidate requests a vote (Raft 5.2, 5.4.1).

    @ivar candidate: the candidate's address.
    @ivar leadership_transfer: the leader requested this election, so a server may vote although the leader is alive.
    @ivar round: not on the wire.
    """

    term: int
    candidate: str = ""
    last_log_index: int = 0
    last_log_term: int = 0
    leadership_transfer: bool = False
    round: int = 0


class VoteReply(msgspec.Struct, frozen=True):
    """@ivar round: not on the wire."""

    term: int
    granted: bool
    round: int = 0


class RequestPreVote(msgspec.Struct, frozen=True):
    """
    Asks whether a server would vote for the candidate. The server changes nothing (Raft dissertation 9.6).

    @ivar term: the term the candidate would enter, its own plus one.
    @ivar round: not on the wire.
    """

    term: int
    last_log_index: int = 0
    last_log_term: int = 0
    round: int = 0


class PreVoteReply(msgspec.Struct, frozen=True):
    """
    A peer without pre-votes (its error contains C{unexpected command}) counts as having granted.

    @ivar term: the request's term if that is newer, else the replying server's own.
    @ivar round: not on the wire.
    """

    term: int
    granted: bool
    round: int = 0


class InstallSnapshot(msgspec.Struct, frozen=True):
    """
    The header of a snapshot (Raft 7). Drivers transfer the bytes; a core never sees them.

    @ivar leader: the leader's address.
    @ivar last_log_index: the snapshot replaces every entry up to and including this one, which has C{last_log_term}.
    @ivar configuration: the membership as of C{configuration_index}.
    @ivar size: of the state, in bytes.
    @ivar round: not on the wire.
    """

    term: int
    leader: str = ""
    last_log_index: int = 0
    last_log_term: int = 0
    configuration: Configuration = Configuration()
    configuration_index: int = 0
    size: int = 0
    round: int = 0


class InstallSnapshotReply(msgspec.Struct, frozen=True):
    """
    @ivar last_log_index: not on the wire: of the request.
    @ivar round: not on the wire.
    """

    term: int
    success: bool
    last_log_index: int = 0
    round: int = 0


class TimeoutNow(msgspec.Struct, frozen=True):
    """
    The leader requests its successor to start an election at once (Raft dissertation 3.10). The transport handles the
    empty reply.

    @ivar term: not on the wire: the leader's, or 0 if it is not known.
    """

    term: int = 0


class TimeoutNowRefusal(msgspec.Struct, frozen=True):
    """
    The successor starts no election, usually because it is stopping. On the wire it is an error.

    @ivar term: not on the wire: that of the request.
    """

    term: int


class OtherClusterReply(msgspec.Struct, frozen=True):
    """The reply to a leader of another cluster. On the wire it is an error, which has no term and confirms nothing."""

    round: int = 0


Message = (
    AppendEntries
    | AppendEntriesReply
    | RequestVote
    | VoteReply
    | RequestPreVote
    | PreVoteReply
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
    | TimeoutNowRefusal
    | OtherClusterReply
)


# ---- outputs to the driver ----


class Send(msgspec.Struct, frozen=True):
    """
    Send C{message} to the server C{to}. It may be lost, duplicated or reordered.

    @ivar address: the server's address in the configuration; empty in replies, which use the connection of the request.
    """

    to: str
    message: Message
    address: str = ""


class PersistState(msgspec.Struct, frozen=True):
    """
    Make term and vote durable (L{IStableStore.store<txconsul.interfaces.IStableStore.store>}) before anything that
    follows in this list. While the disk is full, delay everything that follows; if it failed, stop.

    @ivar vote: the id of the server voted for in this term, or empty.
    """

    term: int
    vote: str


class Persist(msgspec.Struct, frozen=True):
    """
    Append these entries and sync. Then call C{core.persisted(index, term, now)} with index and term of the last entry.
    If the log store failed, call C{core.persist_failed(index, now)} with the newest index that is still durable, and
    drop every L{Send} that waited.
    """

    entries: tuple[Entry, ...]


class Truncate(msgspec.Struct, frozen=True):
    """Remove every entry after this index: they conflict with the leader's (Raft 5.3). None of them was committed."""

    after: int


class Commit(msgspec.Struct, frozen=True):
    """
    Every entry up to and including C{index} is committed: apply those not applied yet, in order (Raft 5.3). The entries
    are durable in the log store, or a snapshot just installed replaces them.
    """

    index: int


class RoleChanged(msgspec.Struct, frozen=True):
    """
    This server's role changed. When a server stops leading, its driver fails the proposals that are not known to be
    committed with L{LeadershipLost<txconsul.errors.LeadershipLost>}.
    """

    role: Role
    term: int


class LeaderChanged(msgspec.Struct, frozen=True):
    """
    There is another leader, or none: then both fields are empty.

    @ivar leader: its id; this server's own while it leads.
    """

    leader: str
    address: str


class ConfigurationChanged(msgspec.Struct, frozen=True):
    """
    The membership changed. A configuration takes effect as soon as it is in the log (Raft 6).

    @ivar index: of the entry that holds it.
    @ivar committed: whether the change is permanent. If it is committed later, this output is repeated with True.
    """

    configuration: Configuration
    index: int
    committed: bool


class Dropped(msgspec.Struct, frozen=True):
    """
    The leader dropped its entries after this index, and their indexes will be used again. Either its disk failed to
    store them and it is the only server, or a user's snapshot was restored over them. Fail their proposals, with
    L{DiskFull <txconsul.errors.DiskFull>} in the first case.
    """

    after: int


class ReadReady(msgspec.Struct, frozen=True):
    """The read with this ticket may be served once the entries up to C{index} are applied (Raft 8)."""

    ticket: int
    index: int


class ReadFailed(msgspec.Struct, frozen=True):
    """Leadership was lost before it was confirmed for this ticket. Send the read to the new leader."""

    ticket: int


class TransferFailed(msgspec.Struct, frozen=True):
    """The server C{to} has refused to take over, or did not do so in time; this one continues to lead."""

    to: str
    has_refused: bool = False


class DiskStalled(msgspec.Struct, frozen=True):
    """
    This leader's disk is full or clearly slower than a majority's (L{txconsul.raft.slow_disk}). Leadership is being
    transferred to the server C{to}. L{TransferFailed} may follow.
    """

    to: str


class ReadsBlocked(msgspec.Struct, frozen=True):
    """This leader steps down, because full disks have kept it from serving reads (L{txconsul.raft.disk_space})."""


class SnapshotContradicted(msgspec.Struct, frozen=True):
    """The leader's log shows that this server's snapshot was never committed. It needs the leader's snapshot."""


class SendSnapshot(msgspec.Struct, frozen=True):
    """
    The server C{to} needs entries that are no longer kept: send it the newest snapshot, with an L{InstallSnapshot} of
    this term, leader and round. The driver must call C{core.snapshot_sent(to, now)} when all bytes are sent, or
    C{core.snapshot_failed(to, now)}. The reply then arrives through C{core.receive}.

    @ivar reaching: the snapshot must include this entry. If the newest does not, write a new one.
    """

    to: str
    address: str
    term: int
    leader: str
    round: int
    reaching: int = 0


class ReceiveSnapshot(msgspec.Struct, frozen=True):
    """
    Receive the bytes that follow C{message} from the server C{sender}: store them durably as the newest snapshot, load
    it into the state machine, then call C{core.snapshot_installed(now)}; or C{core.snapshot_refused(now)} if they did
    not arrive completely. There are no commits meanwhile. If an L{InstallSnapshot} leads to no such output, the
    snapshot is not needed; read its bytes and discard them.
    """

    sender: str
    message: InstallSnapshot


class ResetLog(msgspec.Struct, frozen=True):
    """
    Remove the whole log; the next entry is C{index} plus one (L{ILogStore.reset
    <txconsul.interfaces.ILogStore.reset>}). The snapshot just installed replaces it.
    """

    index: int
    term: int


Output = (
    Send
    | PersistState
    | Persist
    | Truncate
    | Commit
    | RoleChanged
    | LeaderChanged
    | ConfigurationChanged
    | Dropped
    | ReadReady
    | ReadFailed
    | TransferFailed
    | DiskStalled
    | ReadsBlocked
    | SnapshotContradicted
    | SendSnapshot
    | ReceiveSnapshot
    | ResetLog
)
