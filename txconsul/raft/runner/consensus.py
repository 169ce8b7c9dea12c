"""What the rest of a server asks of Raft: writes, changes of the group, consistent reads and snapshots."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import cached_property
from typing import Any, BinaryIO

from twisted.internet.defer import Deferred, fail
from twisted.python.failure import Failure

from txconsul.errors import (
    ACLWriteDuringRestore,
    DiskFull,
    LeadershipLost,
    NoLeader,
    NoSpaceAtOthers,
    TxconsulError,
    Unavailable,
)
from txconsul.raft.runner.runner import RaftRunner
from txconsul.raft.runner.snapshots import SnapshotPolicy
from txconsul.raft.runner.user_snapshot_restore import UserRestore
from txconsul.records.command import Command
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import EntryType
from txconsul.system.scheduling.core_driver import Waiter

#: The commands that change ACL objects. A restore refuses them, since it may drop the token that has permitted them.
_ACL_WRITES = frozenset(
    (
        *(Command.ACL_TOKEN_SET, Command.ACL_POLICY_SET, Command.ACL_ROLE_SET),
        *(Command.ACL_TOKEN_DELETE, Command.ACL_POLICY_DELETE, Command.ACL_ROLE_DELETE),
        *(Command.ACL_AUTH_METHOD_SET, Command.ACL_BINDING_RULE_SET, Command.ACL_BOOTSTRAP),
        *(Command.ACL_AUTH_METHOD_DELETE, Command.ACL_BINDING_RULE_DELETE),
    )
)


class Consensus(RaftRunner):
    """One server of a Raft group. Its base classes run the core, and report its state."""

    @cached_property
    def _restoring(self) -> UserRestore:
        return UserRestore(self.submit, self.barrier)

    # ---- writes ----

    def propose(self, data: bytes, record: object = None) -> Deferred[Any]:
        """
        Replicate a command and apply it. All proposals of one turn are written with one append and one sync.

        @param data: type byte and body.
        @param record: the decoded command, which the state machine receives as it is. It must not be changed
            afterwards.
        @return: a Deferred firing with the state machine's result; if that is an exception, the Deferred fails with it.
            It also fails with L{NoLeader} or L{Unavailable} (not proposed), L{DiskFull} (will not be
            applied), L{LeadershipLost} (may or may not be applied).
        """
        done: Deferred[Any] = Deferred()
        self.submit(data, record, done)
        return done

    def submit(self, data: bytes, record: object, waiter: Waiter) -> None:
        """Like L{propose}, but C{waiter} gets the outcome. A refusal may come before this returns."""
        if data[0] in _ACL_WRITES and self.is_restoring:
            waiter.errback(ACLWriteDuringRestore())
        elif self._restoring.holds_writes:
            self._restoring.write(data, record, waiter)
        elif self.is_leader:
            self._proposals.add(data, record, waiter)
        else:
            waiter.errback(NoLeader())

    def unapplied(self) -> list[object] | None:
        """
        The records of this leader's proposals that are not applied yet, in order; None while a user's snapshot is being
        restored.
        """
        if self._restoring.holds_writes:
            return None
        return self._applier.unapplied() + (self._proposals.records() if self.is_leader else [])

    @property
    def holds_writes(self) -> bool:
        """Whether a user's snapshot is being restored. Nothing may be appended meanwhile, not even a barrier."""
        return self._restoring.holds_writes

    @property
    def is_restoring(self) -> bool:
        """Whether a restore has begun, so that a proposal may be applied to another state than the present one."""
        return self._restoring.holds_writes or self._applier.keeps_state

    def recent_syncs(self, seconds: float) -> list[float]:
        """How long each sync of the log took that ended in the last C{seconds}, in seconds; at most the last 16."""
        since = self._seconds() - seconds
        return [sync.seconds for sync in self._measures.syncs if sync.ended_at >= since]

    def barrier(self) -> Deferred[int]:
        """Append a barrier. The Deferred fires when all earlier proposals are applied here; it fails as L{propose}."""
        self._measures.barriers += 1
        return self._propose_entry(EntryType.BARRIER, lambda now: self.core.barrier(now, appended_at=self._wall()))

    def establish(self) -> Deferred[object]:
        """
        Wait until this new leader has applied the entries of earlier terms, and may serve reads.

        A barrier does that, and also shows whether the disks have space before a client's write gets into the log. If
        they have none, a read barrier follows.
        """

        def without_space(failure: Failure) -> Deferred[None] | None:
            failure.trap(DiskFull, NoSpaceAtOthers)
            return self.verify()

        return self.barrier().addErrback(without_space)  # type: ignore[return-value]

    def add_voter(self, id: str, address: str) -> Deferred[int]:
        """
        Add a voter, promote a non-voter, or change a server's address.

        @return: a Deferred firing with the entry's index when it is committed. It fails with L{NoLeader},
            L{LeadershipLost}, L{RequestRefused} (invalid configuration), or L{Unavailable} (another change is not
            committed yet).
        """
        return self._propose_entry(EntryType.CONFIGURATION, lambda now: self.core.add_voter(id, address, now))

    def add_nonvoter(self, id: str, address: str) -> Deferred[int]:
        """Add a server that receives the log but has no vote. As L{add_voter}."""
        return self._propose_entry(EntryType.CONFIGURATION, lambda now: self.core.add_nonvoter(id, address, now))

    def demote(self, id: str) -> Deferred[int]:
        """Make a voter a non-voter. As L{add_voter}."""
        return self._propose_entry(EntryType.CONFIGURATION, lambda now: self.core.demote(id, now))

    def remove(self, id: str) -> Deferred[int]:
        """Remove a server; a leader that removes itself steps down. As L{add_voter}."""
        return self._propose_entry(EntryType.CONFIGURATION, lambda now: self.core.remove_server(id, now))

    def _propose_entry(self, kind: EntryType, append: Callable[[float], int]) -> Deferred[int]:
        if self._restoring.holds_writes and kind is EntryType.CONFIGURATION:
            return fail(Unavailable("a snapshot is being restored"))
        if not self.is_leader:
            return fail(NoLeader())
        self._append_proposals()
        try:
            index = append(self._seconds())
        except TxconsulError as error:
            return fail(error)
        done: Deferred[Any] = Deferred()
        self._applier.add_proposals(index, kind, [None], [None], [done])
        return done

    def _append_proposals(self) -> None:
        """Append the queued commands now, because what follows must come after them."""
        self._proposals.append()
        self._schedule_drain()

    def transfer_leadership(self, to: str | None = None) -> Deferred[None]:
        """
        Transfer leadership to another voter.

        @param to: its id; None for the one whose log is closest to this one's.
        @return: a Deferred firing when this server no longer leads. It fails with L{NoLeader}, L{RequestRefused} (no
            such voter) or L{Unavailable} (it did not take over in time).
        """
        if not self.is_leader:
            return fail(NoLeader())
        self._append_proposals()
        return self._transfer.start(to)

    # ---- reads ----

    def verify(self) -> Deferred[None] | None:
        """
        Make sure that a read sees every write acknowledged before this call.

        @return: None if the state is already up to date; otherwise a Deferred firing when it is, or failing with
            L{NoLeader}.
        """
        self._measures.verifications += 1
        if not self.is_leader:
            return fail(NoLeader())
        if self.core.members.is_alone(self.id) and self.has_newest_state():
            return None
        try:
            ticket = self.core.read(self._seconds())
        except NoLeader as error:
            return fail(error)
        self._schedule_drain()
        return self._reads.add(ticket)

    def reach(self, index: int, term: int) -> Deferred[None]:
        """Apply the entries up to a leader's read index. The Deferred fails with L{NoLeader} if the server stops."""
        if index > self.commit_index:
            self.core.note_read_index(index, term, self._seconds())
            self._schedule_drain()
        return self._reads.when_applied(index)

    # ---- snapshots ----

    def snapshot(self) -> Deferred[SnapshotMeta]:
        """
        Write a snapshot of the present state, then delete the log before it, except for the trailing entries.

        @return: a Deferred firing when it is durable. If a snapshot is already being written, that one is used, unless
            entries were applied since it was started. It fails with L{DiskFull}, or L{Unavailable} if the state is
            being replaced.
        """
        if self._driver is None:
            return fail(Unavailable("the server is still starting"))
        return self._snapshot_transfer.take()

    def open_snapshot(self) -> Deferred[tuple[SnapshotMeta, BinaryIO]]:
        """Like L{snapshot}, but the result also has the state's bytes as a file, which the caller closes."""
        if self._driver is None:
            return fail(Unavailable("the server is still starting"))
        return Deferred.fromCoroutine(self._snapshot_transfer.open_current())

    def change_policy(self, policy: SnapshotPolicy) -> None:
        """Change when snapshots are written."""
        self._policy = policy
        if self._driver is not None:
            self._snapshot_transfer.change_policy(policy)

    def restore(
        self, prepare: Callable[[], Awaitable[tuple[SnapshotMeta, BinaryIO]]], late: Callable[[], object] = lambda: None
    ) -> Deferred[None]:
        """
        Replace the group's state with a user's snapshot. Proposals wait until that is done.

        @param prepare: returns the snapshot's metadata, and its FSM stream, which must be seekable and is left open.
            New entries will have a higher index. It is called when all earlier proposals are applied, so that it sees
            the last state before the restore.
        @param late: called if the Deferred has failed and this leader commits the snapshot all the same, as when the
            other servers' disks have space again.
        @return: a Deferred firing when the new state is committed. It fails with L{Corrupt} or L{DiskFull} (the old
            state remains), L{NoLeader}, or L{LeadershipLost}.
        """
        if not self.is_leader:
            return fail(NoLeader())
        if self._restoring.holds_writes:
            return fail(Unavailable("a snapshot is being restored"))
        if self.core.no_space:
            return fail(DiskFull())

        index, term = 0, self.term

        async def take_over() -> None:
            nonlocal index
            meta, stream = await prepare()
            if self.term != term:  # another leader may have changed the state
                raise LeadershipLost()
            await self._snapshot_transfer.take_over(meta, stream)
            index = self._snapshot_transfer.meta.index
            self._drain()

        started_at = self._seconds()
        self._measures.user_restores.add()

        def on_late(_: None) -> None:
            if self.is_leader and self.term == term:
                late()

        def on_done(result: object) -> object:
            self._measures.restoring_for_user.add((self._seconds() - started_at) * 1000)
            if isinstance(result, Failure) and index and self.is_leader:
                self._reads.when_applied(index).addCallbacks(on_late, lambda _: None)  # it fails when the server stops
            return result

        return self._restoring.run(lambda: Deferred.fromCoroutine(take_over())).addBoth(on_done)
