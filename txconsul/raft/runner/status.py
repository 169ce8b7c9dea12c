"""The state of a server and of its Raft group."""

from __future__ import annotations

from collections.abc import Callable

from txconsul.errors import NO_SPACE, TxconsulError
from txconsul.interfaces import ILogStore
from txconsul.raft.core import RaftCore
from txconsul.raft.messages import Role
from txconsul.raft.runner.applier import Applier
from txconsul.raft.runner.backlog import CommitBacklog
from txconsul.raft.runner.disk_writes import Durability
from txconsul.raft.runner.raft_metrics import RaftMetrics
from txconsul.raft.runner.snapshot_transfer import SnapshotTransfer
from txconsul.records.base import Time
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import NO_TIME, Configuration, Suffrage
from txconsul.system.scheduling.core_driver import Driver

#: How many entries at the start of the log may be read for the time of the oldest one, and how many bytes.
_OLDEST_ENTRIES = 4
_OLDEST_BYTES = 1 << 16
#: For how many seconds after its last message a leader of another cluster is reported.
_REFUSED_SECONDS = 30.0


class ConsensusStatus:
    """
    The read-only part of L{Consensus<txconsul.raft.runner.Consensus>}. Until the server has read its stores, there is
    no core, and the group is empty.

    @ivar core: the L{RaftCore}, once the server takes part.
    @ivar is_leader: whether this server leads, as far as it knows.
    @ivar is_stopping: whether this server has begun to stop or to leave. It still votes, but starts no election.
    @ivar has_bootstrapped: whether this server has created its group since its start.
    @ivar group_id: the ID of its Raft group; empty until it has one. The owner sets it.
    """

    group_id = ""
    is_stopping = False
    core: RaftCore
    is_leader: bool
    has_bootstrapped: bool
    _applier: Applier
    _backlog: CommitBacklog
    _driver: Driver | None
    _durability: Durability
    _log_store: ILogStore
    _measures: RaftMetrics
    _oldest: tuple[int, Time] = 0, NO_TIME  # index and time of the oldest log entry
    _seconds: Callable[[], float]
    _stopped: bool
    _snapshot_transfer: SnapshotTransfer

    @property
    def is_running(self) -> bool:
        """Whether this server takes part: it has read its stores and has not stopped."""
        return self._driver is not None and not self._stopped

    @property
    def is_blank(self) -> bool:
        """
        Whether this server takes part but belongs to no group yet. It may have term 1, which has no election: then a
        full disk has refused the first entry.
        """
        return self._driver is not None and not self.core.log.last and self.core.term <= 1 and not self.core.vote

    @property
    def has_vote(self) -> bool:
        """Whether this server is a voter."""
        return self._driver is not None and self.core.members.is_voter(self.core.id)

    @property
    def is_outside_group(self) -> bool:
        """Whether this server has data of a group that lacks its ID, and is not catching up with a leader."""
        if not self.is_running or self.is_blank or self.core.id in self.core.members:
            return False
        return not self.core.leader or self.core.has_caught_up()

    @property
    def is_lone_founder(self) -> bool:
        """Whether the log shows that this server has founded its group, and that the group never had another one."""
        ids = [server.id for server in self.configuration.servers]
        return (
            self.is_running and ids == [self.core.id] and self.core.members.latest_index == self._log_store.first == 1
        )

    @property
    def refused_leader(self) -> tuple[str, str] | None:
        """The ID and the address of a leader of another cluster, while that sends to this server."""
        if self._driver is None or self._seconds() > self.core.refused_at + _REFUSED_SECONDS:
            return None
        return self.core.refused_leader

    @property
    def stored_vote(self) -> tuple[int, str]:
        """The newest term and vote that are on this server's disk."""
        return self._durability.stored_vote if self._driver is not None else (0, "")

    def applied_entry(self) -> tuple[int, int]:
        """Return index and term of the newest applied entry; zeros if there is none, or if its term is not known."""
        index = self._applier.applied
        try:
            return (index, self.core.log.term(index)) if self._driver is not None else (0, 0)
        except KeyError:
            return 0, 0

    @property
    def obstacle(self) -> str:
        """Why this server cannot lead or accept entries; empty if it can."""
        if self._driver is not None and self._durability.full:
            return NO_SPACE
        return self._applier.obstacle

    @property
    def leader_id(self) -> str:
        """The leader's id, or empty."""
        return self.core.leader if self._driver is not None else ""

    @property
    def leader_address(self) -> str:
        """The leader's address, or empty."""
        return self.core.leader_address if self._driver is not None else ""

    @property
    def term(self) -> int:
        """The newest known term."""
        return self.core.term if self._driver is not None else 0

    @property
    def last_index(self) -> int:
        """The index of the newest log entry."""
        return self.core.log.last if self._driver is not None else 0

    @property
    def durable_index(self) -> int:
        """The index of the newest log entry that is on this server's disk."""
        return self.core.log.durable if self._driver is not None else 0

    @property
    def commit_index(self) -> int:
        """The index of the newest entry that is known to be committed."""
        return self.core.commit_index if self._driver is not None else 0

    @property
    def applied_index(self) -> int:
        """The index of the newest applied entry."""
        return self._applier.applied

    @property
    def configuration(self) -> Configuration:
        """The configuration in effect."""
        return self.core.members.latest if self._driver is not None else Configuration()

    def has_lease(self) -> bool:
        """Whether this server leads and no other can have been elected, even if entries wait to be applied."""
        return self.is_leader and self.core.lease_valid(self._seconds())

    def has_newest_state(self) -> bool:
        """
        Whether this server's state is the newest, judging only by its clock: it leads, no other server can have been
        elected, and everything known to be committed is applied.
        """
        return (
            self.is_leader
            and self.core.lease_valid(self._seconds())
            and (self._applier.applied >= self.core.log.commit or self._applier.keeps_state)
        )

    def has_applied(self, index: int, term: int) -> bool:
        """Whether this follower's state is at least as new as a read index from the leader of a term."""
        return self._applier.applied >= index and self.core.has_committed(index, term)

    def replaced_index(self, since: float) -> int:
        """Return the index of the snapshot that has replaced the state since a time; 0 if none has."""
        return self._applier.replaced_index if self._applier.replaced_at >= since else 0

    def last_contact(self) -> float | None:
        """
        Seconds since the last message from the leader; 0.0 if this server leads, None if there was none. If applying is
        blocked, seconds since the last change of the state.
        """
        if self.is_leader:
            return 0.0
        if self._applier.obstacle:
            return self._seconds() - self._applier.blocked_at
        if self._driver is None:
            return None
        contact, held_since = self.core.last_contact, self._durability.held_since
        if held_since is not None:  # nothing is applied until term and vote are stored
            contact = min(contact, held_since)
        seconds = self._seconds() - contact
        return seconds if seconds < float("inf") else None

    def state_age(self) -> float | None:
        """Return L{last_contact}, or for how many seconds a committed entry has waited unapplied if that is longer."""
        contact, commits = self.last_contact(), self._backlog.commits
        if contact is None or not commits:
            return contact
        return max(contact, self._seconds() - commits[0][2])

    def is_frozen(self) -> bool:
        """Return whether this follower has stopped applying what the others commit, as with a full or hanging disk."""
        if self._driver is None or self.is_leader:
            return False
        return self._backlog.is_frozen(self._seconds(), installs_snapshot=self.core.installs_snapshot)

    def has_committed_within(self, seconds: float) -> bool:
        """Whether this leader has committed a command in the last seconds, and nothing hinders the next one."""
        return self._measures.has_committed_within(seconds) and not self.obstacle and not self.core.no_space

    def unfinished_writes(self) -> dict[str, float]:
        """Return the seconds for which each unfinished kind of disk write has waited, by its description."""
        if self._driver is None:
            return {}
        disk, now = self._durability, self._seconds()
        starts = {
            "a sync of the Raft log": disk.syncing_since,
            "the write of Raft's term and vote": None if disk.full else disk.held_since,
        }
        return {description: now - start for description, start in starts.items() if start is not None}

    def follower_delays(self) -> list[float]:
        """Seconds that the leader waits for each voting follower; empty if this server does not lead."""
        return [] if self._driver is None else self.core.follower_delays(self._seconds())

    def oldest_time(self) -> Time:
        """When the oldest log entry was appended, by the wall clock of its leader. C{NO_TIME}: unknown, or no entry."""
        try:
            first = self._log_store.first
        except TxconsulError:
            return NO_TIME
        if first != self._oldest[0] or self._oldest[1] == NO_TIME:
            self._oldest = first, self._read_time(first)
        return self._oldest[1]

    def _read_time(self, first: int) -> Time:
        """A new leader's first entry has no time, so look at the next ones too."""
        try:
            entries = self._log_store.entries(first, first + _OLDEST_ENTRIES, _OLDEST_BYTES)
        except KeyError, TxconsulError:
            return NO_TIME
        return next((entry.appended_at for entry in entries if entry.appended_at != NO_TIME), NO_TIME)

    def stats(self) -> dict[str, str]:
        """The Raft part of C{consul info}; empty during the start."""
        if self._driver is None:
            return {}
        return _stats(self.core, self.applied_index, self.last_contact(), self._snapshot_transfer.meta)


def _stats(core: RaftCore, applied: int, contact: float | None, snapshot: SnapshotMeta) -> dict[str, str]:
    """
    The statistics, with hashicorp/raft's names.

    @param applied: index of the newest applied entry.
    @param contact: see L{ConsensusStatus.last_contact}.
    @param snapshot: the newest.
    """
    servers = core.members.latest.servers
    members = " ".join(
        f"{{Suffrage:{Suffrage(server.suffrage).name.title()} ID:{server.id} Address:{server.address}}}"
        for server in servers
    )
    if core.role is Role.LEADER:
        last_contact = "0"
    else:
        last_contact = "never" if contact is None else f"{contact * 1000:.3f}ms"
    return {
        "applied_index": str(applied),
        "commit_index": str(core.commit_index),
        "fsm_pending": str(max(0, core.commit_index - applied)),
        "last_contact": last_contact,
        "last_log_index": str(core.log.last),
        "last_log_term": str(core.log.last_term),
        "last_snapshot_index": str(snapshot.index),
        "last_snapshot_term": str(snapshot.term),
        "latest_configuration": f"[{members}]",
        "latest_configuration_index": str(core.members.latest_index),
        "num_peers": str(sum(server.id != core.id and server.suffrage == Suffrage.VOTER for server in servers)),
        "protocol_version": "3",
        "protocol_version_max": "3",
        "protocol_version_min": "0",
        "snapshot_version_max": "1",
        "snapshot_version_min": "0",
        "state": "Shutdown" if core.role is Role.STOPPED else core.role.name.title(),
        "term": str(core.term),
    }
