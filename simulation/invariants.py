"""
The invariants: the safety properties of Raft (figure 3 of the paper) and the promises to clients.

Each invariant is a small function of L{Facts}, the observations so far, and a new observation. It raises
L{InvariantViolated}.
"""

from collections.abc import Iterable, Mapping

from simulation.state_machine import ListMachine, Place
from txconsul.errors import TxconsulError
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    OtherClusterReply,
    PreVoteReply,
    RequestVote,
    VoteReply,
)
from txconsul.records.raft.log import Entry, EntryType
from txconsul.storage.memory import MemoryDisk, MemoryLogStore

#: Messages that contain the sender's own term, which must be durable before it is sent.
_OF_OWN_TERM = (
    AppendEntries,
    AppendEntriesReply,
    RequestVote,
    VoteReply,
    InstallSnapshot,
    InstallSnapshotReply,
)


class InvariantViolated(TxconsulError):
    """
    An invariant was violated.

    @ivar invariant: the name of its function.
    @ivar servers: the servers concerned, whose messages the report shows.
    """

    def __init__(self, invariant: str, text: str, servers: Iterable[str] = ()) -> None:
        super().__init__(text)
        self.invariant = invariant
        self.servers = tuple(servers)


class Facts:
    """
    The observations of one run.

    @ivar leaders: for each term, its leader and since when.
    @ivar votes: for each voter and term, the candidate.
    @ivar pre_votes: for each candidate and term, the servers that would vote for it.
    @ivar entries: for each index and term, the entry's data and the previous term.
    @ivar sent: for each index and term, the entry that a leader has sent.
    @ivar applied: for each index, the data that was applied there, and the first server that did so.
    @ivar newest: the newest known committed entry: index and term.
    @ivar places: for each key, epoch and length, the checksum and the value that was appended there.
    @ivar values: where each value was appended.
    @ivar refused: values whose writes were refused.
    @ivar floors: for each key, the longest list that any response has confirmed.
    """

    def __init__(self) -> None:
        self.leaders: dict[int, tuple[str, float]] = {}
        self.votes: dict[tuple[str, int], tuple[str, float]] = {}
        self.pre_votes: dict[tuple[str, int], set[str]] = {}
        self.entries: dict[tuple[int, int], tuple[int, bytes | None, int]] = {}
        self.sent: dict[tuple[int, int], Entry] = {}
        self.applied: dict[int, tuple[bytes, str]] = {}
        self.newest: tuple[int, int] = (0, 0)
        self.places: dict[tuple[str, int, int], tuple[int, int]] = {}
        self.values: dict[int, tuple[str, int, int]] = {}
        self.refused: set[int] = set()
        self.floors: dict[str, tuple[int, int]] = {}

    def forget(self, after: int, term: int) -> None:
        """Forget the entries of this term after this index: they were only in one server's memory."""
        for place in [place for place in self.entries if place[0] > after and place[1] == term]:
            del self.entries[place]

    def floor(self, key: str) -> tuple[int, int]:
        """The minimum length of a list for a request that starts now."""
        return self.floors.get(key, (0, 0))

    def record_response(self, key: str, place: Place) -> None:
        """Record the position that a client received: later responses must not be older."""
        self.floors[key] = max(self.floor(key), place[:2])


# ---- elections (Raft 5.2, 5.4.1) ----


def one_leader_a_term(facts: Facts, server: str, term: int, now: float) -> None:
    """Election safety: at most one leader is elected in a term."""
    other, since = facts.leaders.setdefault(term, (server, now))
    if other != server:
        raise InvariantViolated(
            "one_leader_a_term",
            f"two leaders in term {term}: {other} (since {since:.3f} s) and {server} (since {now:.3f} s)",
            (other, server),
        )


def one_vote_a_term(facts: Facts, voter: str, candidate: str, message: VoteReply, now: float) -> None:
    """A server votes for one candidate in a term, before and after any crash."""
    if not message.granted:
        return
    other, since = facts.votes.setdefault((voter, message.term), (candidate, now))
    if other != candidate:
        raise InvariantViolated(
            "one_vote_a_term",
            f"{voter} votes for {candidate} in term {message.term}, had voted for {other} at {since:.3f} s",
            (voter, candidate, other),
        )


def elections_are_wanted(facts: Facts, candidate: str, message: RequestVote, voters: frozenset[str]) -> None:
    """A server starts an election only after a majority has granted its pre-vote (dissertation 9.6)."""
    if message.leadership_transfer or len(voters) < 2:
        return
    supporters = facts.pre_votes.get((candidate, message.term), set()) | {candidate}
    if len(supporters & voters) <= len(voters) // 2:
        raise InvariantViolated(
            "elections_are_wanted",
            f"{candidate} stands in term {message.term} though only {', '.join(sorted(supporters))} would vote for it",
            (candidate,),
        )


def note_pre_vote(facts: Facts, voter: str, candidate: str, message: PreVoteReply) -> None:
    """Record a pre-vote."""
    if message.granted:
        facts.pre_votes.setdefault((candidate, message.term), set()).add(voter)


def leader_completeness(facts: Facts, server: str, term: int, log: MemoryLogStore, snapshot_index: int) -> None:
    """Leader completeness: a leader's log has every entry that was committed in an earlier term."""
    index, committed_in = facts.newest
    if not index or committed_in >= term or index <= snapshot_index:
        return
    try:
        entry_term = log.term(index)
    except KeyError:
        entry_term = 0
    if entry_term != committed_in:
        what = f"entry {entry_term}/{index}" if entry_term else "no such entry"
        raise InvariantViolated(
            "leader_completeness",
            f"{server} leads term {term} without the committed entry {committed_in}/{index}: it has {what}",
            (server,),
        )


def leases_are_exclusive(server: str, term: int, others: Mapping[str, tuple[int, bool]]) -> None:
    """No other server is elected during a leader's lease (dissertation 6.4.1)."""
    for other, (its_term, lease) in others.items():
        if lease and its_term < term:
            raise InvariantViolated(
                "leases_are_exclusive",
                f"{server} leads term {term} while the lease of {other} of term {its_term} lasts",
                (server, other),
            )


# ---- durability (Raft figure 2: "updated on stable storage before responding") ----


def sent_terms_are_stored(server: str, message: Message, disk: MemoryDisk) -> None:
    """A server sends its term only after storing it."""
    if isinstance(message, _OF_OWN_TERM) and message.term > disk.stable[0]:
        raise InvariantViolated(
            "said_terms_are_stored",
            f"{server} speaks of term {message.term}, and has stored only {disk.stable[0]}",
            (server,),
        )


def votes_are_stored(server: str, candidate: str, message: Message, disk: MemoryDisk) -> None:
    """A vote is durable before it is sent."""
    if isinstance(message, VoteReply) and message.granted and disk.stable != (message.term, candidate):
        raise InvariantViolated(
            "votes_are_stored",
            f"{server} votes for {candidate} in term {message.term}, and has stored {disk.stable}",
            (server, candidate),
        )


def claims_are_durable(server: str, message: Message, disk: MemoryDisk) -> None:
    """A follower confirms only entries that would survive a crash."""
    if not isinstance(message, AppendEntriesReply) or not message.success:
        return
    durable = max(disk.log.base + len(disk.log.entries), disk.snapshots[0][0].index if disk.snapshots else 0)
    if message.match_index > durable:
        raise InvariantViolated(
            "claims_are_durable",
            f"{server} claims entries up to {message.match_index}, of which {durable} are durable",
            (server,),
        )


# ---- the log (Raft 5.3, 5.4) ----


def log_matching(facts: Facts, server: str, entries: Iterable[Entry], previous: int | None) -> None:
    """
    Log matching: entries with the same index and term are equal, and so are all entries before them.

    @param previous: the term of the entry before the first, or None if that is not kept.
    """
    for entry in entries:
        name = f"{entry.term}/{entry.index}"
        kind, data, before = facts.entries.setdefault(
            (entry.index, entry.term), (entry.type, entry.data, -1 if previous is None else previous)
        )
        if (kind, data) != (entry.type, entry.data):
            raise InvariantViolated(
                "log_matching", f"{server} has another entry {name} than was seen before", (server,)
            )
        if previous is not None and before not in (-1, previous):
            raise InvariantViolated(
                "log_matching", f"{server} has {name} after term {previous}; elsewhere it is after {before}", (server,)
            )
        previous = entry.term


def sent_entries_stay(facts: Facts, server: str, entries: Iterable[Entry]) -> None:
    """Leader append-only: a leader never replaces an entry that it has sent, even if no disk has stored it."""
    for entry in entries:
        if facts.sent.setdefault((entry.index, entry.term), entry) != entry:
            raise InvariantViolated(
                "sent_entries_stay",
                f"{server} sends another entry {entry.term}/{entry.index} than was sent before",
                (server,),
            )


def committed_is_on_a_majority(
    server: str, index: int, term: int | None, voters: frozenset[str], disks: Mapping[str, MemoryDisk]
) -> None:
    """What a leader applies is durable on a majority (Raft 5.3)."""
    if term is None:
        return
    holders = [voter for voter in voters if _disk_has_entry(disks[voter], index, term)]
    if len(holders) <= len(voters) // 2:
        raise InvariantViolated(
            "committed_is_on_a_majority",
            f"{server} applies {term}/{index}, which is durable on {', '.join(sorted(holders)) or 'none'} only",
            (server,),
        )


def _disk_has_entry(disk: MemoryDisk, index: int, term: int) -> bool:
    place = index - disk.log.base - 1
    if 0 <= place < len(disk.log.entries):
        return disk.log.entries[place].term == term
    return bool(disk.snapshots) and disk.snapshots[0][0].index >= index


def commits_by_own_term(server: str, term: int, index: int, entry_term: int, since: int) -> None:
    """
    A leader commits by counting only entries of its own term; earlier ones are then committed too (Raft 5.4.2, figure
    8).

    @param since: its commit index when it was elected.
    """
    if index > since and entry_term != term:
        raise InvariantViolated(
            "commits_by_own_term",
            f"{server}, leading term {term}, takes {entry_term}/{index} for committed by counting",
            (server,),
        )


def state_machine_safety(facts: Facts, server: str, index: int, term: int | None, data: bytes) -> None:
    """State machine safety: no two servers apply different commands at the same index."""
    first, other = facts.applied.setdefault(index, (data, server))
    if first != data:
        raise InvariantViolated(
            "state_machine_safety",
            f"{server} applies another command at {index} than {other} did",
            (server, other),
        )
    if term is not None and index > facts.newest[0]:
        facts.newest = (index, term)


def one_change_at_a_time(server: str, entries: Iterable[Entry], changing: int, committed: int) -> None:
    """A leader changes the configuration only when the previous change is committed (Raft 6, dissertation 4.1)."""
    for entry in entries:
        if entry.type == EntryType.CONFIGURATION:
            if changing > committed:
                raise InvariantViolated(
                    "one_change_at_a_time",
                    f"{server} changes the group by entry {entry.index} while {changing} is not committed",
                    (server,),
                )
            changing = entry.index


def configuration_is_the_newest(server: str, in_force: int, in_log: int) -> None:
    """A configuration takes effect as soon as it is in the log (Raft 6)."""
    if in_log and in_force != in_log:
        raise InvariantViolated(
            "configuration_is_the_newest",
            f"{server} goes by the configuration of entry {in_force}, but its log has a newer one, {in_log}",
            (server,),
        )


# ---- clients ----


def no_double_apply(facts: Facts, key: str, value: int, place: Place) -> None:
    """A command takes effect once, at the same position on all servers."""
    epoch, length, checksum = place
    where = (key, epoch, length)
    if facts.values.setdefault(value, where) != where:
        raise InvariantViolated("no_double_apply", f"value {value} is at {where} and at {facts.values[value]}")
    if facts.places.setdefault(where, (checksum, value)) != (checksum, value):
        raise InvariantViolated("no_double_apply", f"{where} holds {value} and {facts.places[where][1]}")


def refused_means_refused(facts: Facts, value: int) -> None:
    """A write that was refused (no leader, disk full) may be retried elsewhere, so it must never take effect."""
    if value in facts.refused and value in facts.values:
        raise InvariantViolated("refused_means_refused", f"value {value} was refused, and is at {facts.values[value]}")


def writes_are_ordered(server: str, key: str, floor: tuple[int, int], place: Place) -> None:
    """Linearizability of writes: a write comes after everything that got its response before it started."""
    if place[:2] <= floor:
        raise InvariantViolated(
            "writes_are_ordered",
            f"a write of {key} at {server} got place {place[:2]}, but {floor} was known before it started",
            (server,),
        )


def reads_are_linearizable(facts: Facts, server: str, how: str, key: str, floor: tuple[int, int], place: Place) -> None:
    """A read returns everything that got its response before it started, and only values that were written."""
    epoch, length, checksum = place
    if (epoch, length) < floor:
        raise InvariantViolated(
            "reads_are_linearizable",
            f"a {how} read of {key} at {server} saw {(epoch, length)}, but {floor} was known before it started",
            (server,),
        )
    if length and facts.places.get((key, epoch, length), (checksum, 0))[0] != checksum:
        raise InvariantViolated(
            "reads_are_linearizable", f"a {how} read of {key} at {server} saw what was never written", (server,)
        )


def no_response_from_before(server: str, target: str, previous_index: int, index: int) -> None:
    """A restarted server does not respond from an older state than it had before, or from an empty one."""
    if index < previous_index:
        raise InvariantViolated(
            "no_response_from_before",
            f"{server} responds to {target} with index {index}, but had index {previous_index} before it was started",
            (server,),
        )


def no_lost_write(facts: Facts, server: str, machine: ListMachine) -> None:
    """After the recovery, every acknowledged write is in the state of every server."""
    for key, floor in facts.floors.items():
        place = machine.place(key)
        if place[:2] < floor:
            raise InvariantViolated(
                "no_lost_write", f"{server} has {place[:2]} of {key}, but {floor} was acknowledged", (server,)
            )


def alive_after_healing(written: bool, laggards: Iterable[str], seconds: float) -> None:
    """Liveness: after the faults have ended, the group accepts writes, and every member receives them."""
    if not written:
        raise InvariantViolated(
            "alive_after_healing", f"no write succeeded for {seconds:g} s after all faults had ended"
        )
    laggards = sorted(laggards)
    if laggards:
        raise InvariantViolated(
            "alive_after_healing",
            f"{', '.join(laggards)} did not catch up within {seconds:g} s after all faults had ended",
            laggards,
        )


def reads_continue_with_full_disks(leader: str, serving: str) -> None:
    """
    While most disks are full, one leader serves reads and keeps the timers of the sessions, without a gap.

    @param leader: the server that did so at first; C{serving} does so now. Empty if none does.
    """
    if not serving or serving != leader:
        raise InvariantViolated(
            "reads_continue_with_full_disks",
            f"most disks are full, and {leader or 'any new leader'} does not serve reads and renewals",
            (leader,) if leader else (),
        )


def histories_never_merge(founder: str, leader: str) -> None:
    """A server that has founded a cluster alone continues to lead it when another cluster adds it."""
    if leader != founder:
        raise InvariantViolated(
            "histories_never_merge", f"{founder} has founded a cluster, and now follows {leader or 'nobody'}"
        )


def own_leaders_are_accepted(server: str, to: str, message: Message) -> None:
    """No server takes a leader of its own group for that of another cluster."""
    if type(message) is OtherClusterReply:
        raise InvariantViolated("own_leaders_are_accepted", f"{server} refuses {to}", (server, to))


def returning_server_disturbs_nobody(server: str, before: tuple[str, int], after: tuple[str, int]) -> None:
    """A server that was disconnected and returns does not depose a leader that is connected to all others (Raft 6)."""
    if before != after:
        raise InvariantViolated(
            "returning_server_disturbs_nobody",
            f"{server} came back, and {before[0]} leading term {before[1]} gave way to "
            f"{after[0] or 'no leader'} in term {after[1]}",
            (server, before[0]),
        )
