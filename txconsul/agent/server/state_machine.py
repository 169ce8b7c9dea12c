"""
A server's state machine. It measures how long each type of command takes, and tells other parts what a batch of log
entries has changed.

Source: Consul's "Agent telemetry reference": C{fsm.*}.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, BinaryIO

from twisted.logger import Logger

from txconsul.acl.token_uses import TokenUses
from txconsul.door.leader_context import LockDelays
from txconsul.door.server_context import ServerContext
from txconsul.language.duration import SECOND
from txconsul.leader.catalog.ended_checks import warn_of_ended_checks
from txconsul.metrics.instruments import Sample
from txconsul.metrics.metrics import Metrics
from txconsul.raft.runner.entry_times import EntryTimes
from txconsul.records.command import Command
from txconsul.state.history.recorder import ChangeHistory
from txconsul.state.machine import StateMachine

#: The timers of commands. Those with operations have one for each.
_NAMES = {
    Command.REGISTER: "fsm.register",
    Command.DEREGISTER: "fsm.deregister",
    Command.COORDINATE_BATCH_UPDATE: "fsm.coordinate.batch-update",
    Command.TXN: "fsm.txn",
    Command.AUTOPILOT: "fsm.autopilot",
}
_NAMES_WITH_OPERATIONS = {
    Command.KVS: "fsm.kvs",
    Command.SESSION: "fsm.session",
    Command.TOMBSTONE: "fsm.tombstone",
    Command.PREPARED_QUERY: "fsm.prepared-query",
    Command.SYSTEM_METADATA: "fsm.system_metadata",
    Command.CONNECT_CA: "fsm.ca",
    Command.CONNECT_CA_LEAF: "fsm.ca.leaf",
    Command.INTENTION: "fsm.intention",
}
#: Commands that have one operation each.
_OPERATIONS = {
    Command.ACL_BOOTSTRAP: ("fsm.acl.token", "bootstrap"),
    Command.ACL_TOKEN_SET: ("fsm.acl.token", "upsert"),
    Command.ACL_TOKEN_DELETE: ("fsm.acl.token", "delete"),
    Command.ACL_POLICY_SET: ("fsm.acl.policy", "upsert"),
    Command.ACL_POLICY_DELETE: ("fsm.acl.policy", "delete"),
    Command.ACL_ROLE_SET: ("fsm.acl.role", "upsert"),
    Command.ACL_ROLE_DELETE: ("fsm.acl.role", "delete"),
    Command.ACL_BINDING_RULE_SET: ("fsm.acl.bindingrule", "upsert"),
    Command.ACL_BINDING_RULE_DELETE: ("fsm.acl.bindingrule", "delete"),
    Command.ACL_AUTH_METHOD_SET: ("fsm.acl.authmethod", "upsert"),
    Command.ACL_AUTH_METHOD_DELETE: ("fsm.acl.authmethod", "delete"),
}
#: The most operations of one command with a timer of their own: a log could have any text there.
_OPERATIONS_MAX = 32
#: Seconds between two searches for contents of the history that are too old. Reads and snapshots search too.
_EXPIRY_SECONDS = 60.0


class MeasuredMachine(StateMachine):
    """
    @ivar restored_seconds: how long the last restore took; 0.0 before the first.
    """

    def __init__(self, metrics: Metrics, seconds: Callable[[], float], history: ChangeHistory | None = None) -> None:
        """@param seconds: monotonic."""
        super().__init__(history=history)
        self._metrics = metrics
        self._seconds = seconds
        self._timers: dict[int, Sample | dict[str, Sample]] = {
            **{code: metrics.sample(name) for code, name in _NAMES.items()},
            **{code: metrics.sample(name, op=operation) for code, (name, operation) in _OPERATIONS.items()},
            **{code: {} for code in _NAMES_WITH_OPERATIONS},
        }
        for name in _NAMES_WITH_OPERATIONS.values():
            metrics.sample(name)  # as in Consul, there is a series without an operation from the start
        self._other = metrics.sample("fsm.other")
        self._all = [self._other, *[timer for timer in self._timers.values() if isinstance(timer, Sample)]]
        metrics.together("raft.fsm.apply", self._all)
        self._persist = metrics.sample("fsm.persist")
        self.restored_seconds = 0.0

    @property
    def applying_seconds(self) -> float:
        """How long all commands have taken."""
        return sum([timer.total_sum + timer.sum for timer in self._all]) / 1000

    def apply_decoded(self, index: int, type_: int, record: Any) -> object:
        seconds = self._seconds
        started = seconds()
        result = StateMachine.apply_decoded(self, index, type_, record)  # super() would add a tenth
        timer = self._timers.get(type_)
        if timer.__class__ is dict:
            timer = timer.get(record.op) or self._new_timer(type_, record.op, timer)
        (timer or self._other).add((seconds() - started) * 1000)  # type: ignore[union-attr]
        return result

    def _new_timer(self, code: int, operation: str, timers: dict[str, Sample]) -> Sample:
        if len(timers) >= _OPERATIONS_MAX:
            return self._other
        name = _NAMES_WITH_OPERATIONS[Command(code)]
        timer = timers[operation] = self._metrics.sample(name, op=str(operation))
        self._all.append(timer)
        return timer

    def freeze(self) -> Iterator[bytes]:
        """See L{StateMachine.freeze}. The time is that of the whole writing, with what else was done meanwhile."""
        return self._timed_pieces(super().freeze())

    def _timed_pieces(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        started = self._seconds()
        yield from pieces
        self._persist.add((self._seconds() - started) * 1000)

    def restore(self, stream: BinaryIO) -> Iterator[float]:
        started = self._seconds()
        yield from super().restore(stream)
        self.restored_seconds = self._seconds() - started


class ServerMachine(MeasuredMachine):
    """
    The state machine, which also passes lock delays to the leader, and notes when checks start to fail.

    @ivar token_uses: is told which tokens come and go; None while ACLs are disabled.
    @ivar server: while it leads, it warns of writes that end the checks of an external node.
    """

    token_uses: TokenUses | None = None
    server: ServerContext | None = None
    history: ChangeHistory

    def __init__(
        self, metrics: Metrics, seconds: Callable[[], float], lock_delays: LockDelays, times: EntryTimes
    ) -> None:
        log_error = partial(Logger("txconsul.server").failure, "Cannot record a change in the history")
        super().__init__(metrics, seconds, ChangeHistory(times.time_of, log_error))
        self._next_expiry = 0.0
        self._time_of = times.time_of
        self._lock_delays = lock_delays
        self._now = seconds

    def applied(self, index: int) -> None:
        """Add the lock delays of a batch before any client is woken that could take the lock."""
        if delays := self.store.take_lock_delays():
            add, now = self._lock_delays.add, self._now()
            for key, delay in delays:
                add(key, delay / SECOND, now)
        self.store.failure_times.note(index, self._time_of, now := self._now())
        if now >= self._next_expiry:
            self._next_expiry = now + _EXPIRY_SECONDS
            self.history.expire(index)
        if (server := self.server) is not None and server.status.is_leader:
            warn_of_ended_checks(self.store.tables, server.leader.log)
        if (uses := self.token_uses) is not None:
            tokens = self.store.tables.acl.tokens
            for table, _, before, after in self.store.tables.journal:
                if table is tokens:
                    if after is None:
                        uses.token_deleted(before)
                    elif before is None:
                        uses.token_added(after, self._now())
        super().applied(index)

    def restore(self, stream: BinaryIO) -> Iterator[float]:
        """Replace the state with that of a snapshot, which may have tokens that were deleted."""
        yield from super().restore(stream)
        if self.token_uses is not None:
            self.token_uses.state_replaced(self._now())
