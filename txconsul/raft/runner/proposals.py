"""
Queues the commands that a leader has accepted, and appends them to the Raft log in batches (group commit).

A batch is appended at the end of the reactor's turn or, while the disk is syncing, after that sync. So each sync has
one append, one message to each follower, and one commit.

After a sync, the next append waits until the sockets have been polled once more, because clients that get their
responses often write again at once. Otherwise the clients would form two groups that wait for each other's syncs.
Clients behind another agent need longer than one poll. So after a sync of several commands, the next append waits
briefly for the same number of new commands.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from twisted.internet.interfaces import IReactorTime

from txconsul.errors import DiskFull, NoLeader
from txconsul.raft.core import RaftCore
from txconsul.raft.runner.applier import Applier
from txconsul.raft.runner.raft_metrics import RaftMetrics
from txconsul.records.raft.log import EntryType
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.core_driver import Waiter

#: A batch of this size is appended without waiting for the running sync, since a larger one would make a long turn.
BATCH_BYTES = 128 * 1024
#: The longest time after a sync for which commands wait for others.
GROUP_SECONDS = 0.001
#: Commands wait for others only after a sync of at least this many commands.
GROUP_MIN = 4
#: A batch with this many commands does not wait for more.
GROUP_MAX = 16
#: After a shorter sync, as of a log in memory, waiting costs more than it saves.
_CHEAP_SYNC_SECONDS = 0.0001


class Proposals:
    """
    Collects commands, and appends them to the Raft log in their order.

    The I{driver} carries out the Raft core's outputs, such as "store these entries", at the end of a reactor turn. That
    is called a I{drain}.

    @ivar _applier: applies committed entries to the state, and reports each result to the command's waiter.
    @ivar _metrics: Raft's metrics, which include the durations of the recent syncs.
    @ivar _queued: for each queued command its encoded data, its record, and the waiter that gets its outcome.
    @ivar _queued_bytes: the size of the data of the queued commands.
    @ivar _first_queued_at: when the oldest queued command arrived. The metrics count a batch's commit time from then.
    @ivar _appended_since_sync: how many commands were appended since the last sync ended.
    @ivar _is_waiting: whether the next append is delayed after a sync, so that more commands can join it.
        C{_wait_alarm} is the timer that ends this wait.
    @ivar _group_size: the number of queued commands at which that wait ends early; 0 if it lasts only one poll.
    """

    def __init__(
        self,
        core: RaftCore,
        applier: Applier,
        metrics: RaftMetrics,
        clock: IReactorTime,
        wall: Callable[[], bytes],
        schedule_drain: Callable[[], object],
    ) -> None:
        """
        Start with an empty queue.

        @param wall: returns the time of day, encoded for the log entries.
        @param schedule_drain: asks the driver to carry out the core's outputs at the end of the turn. The driver first
            calls L{append_if_due}.
        """
        self._core = core
        self._applier = applier
        self._metrics = metrics
        self._seconds = clock.seconds
        self._wall = wall
        self._schedule_drain = schedule_drain
        self._queued: list[tuple[bytes, object, Waiter]] = []
        self._queued_bytes = 0
        self._first_queued_at = 0.0
        self._appended_since_sync = 0
        self._group_size = 0
        self._is_waiting = False
        self._wait_alarm = Alarm(clock, self._end_wait)

    def add(self, data: bytes, record: object, waiter: Waiter) -> None:
        """
        Queue a command, and schedule an append if the batch need not wait any longer.

        @param data: the encoded command, for the log entry.
        @param record: the same command before it was encoded, so that this server need not decode it to apply it.
        @param waiter: gets the command's result by C{callback}, or its error by C{errback}.
        """
        is_first = not self._queued
        self._queued.append((data, record, waiter))
        self._queued_bytes += len(data)
        if is_first:
            self._first_queued_at = self._seconds()
        if len(self._queued) == self._group_size:  # all commands that were expected after the last sync have arrived
            self._end_wait()
        elif (is_first or self._queued_bytes >= BATCH_BYTES) and self._is_due():
            # Other commands need not schedule anything: they are appended together with the first.
            self._schedule_drain()

    def records(self) -> list[object]:
        """The records of the queued commands."""
        return [record for _, record, _ in self._queued]

    def synced(self) -> None:
        """
        Decide how long the next batch waits, now that a sync has ended with or without success.

        After a sync of several commands, it waits up to L{GROUP_SECONDS} for their clients to write again. Otherwise,
        queued commands wait only for one more poll of the sockets.
        """
        synced, self._appended_since_sync = self._appended_since_sync, 0
        queued, syncs = len(self._queued), self._metrics.syncs
        if synced >= GROUP_MIN and queued < GROUP_MAX and syncs and syncs[-1].seconds > _CHEAP_SYNC_SECONDS:
            # Expect one new command for each synced one, in addition to those that are queued already.
            self._is_waiting, self._group_size = True, min(synced + queued, GROUP_MAX)
            self._wait_alarm.start(GROUP_SECONDS)
        elif queued:
            self._is_waiting, self._group_size = True, 0
            self._wait_alarm.start(0)  # no delay: the wait lasts only for one more poll of the sockets

    def _end_wait(self) -> None:
        """Stop waiting for more commands, and schedule the append of the queued ones."""
        self._is_waiting, self._group_size = False, 0
        self._wait_alarm.cancel()
        if self._queued:
            # If a timer has ended the wait, the append runs in the reactor's next turn, after the sockets were polled.
            self._schedule_drain()

    def append_if_due(self) -> None:
        """
        Append the queued commands, unless they must wait. The driver calls this before it takes the core's outputs.
        """
        if self._queued and self._is_due():
            self.append()

    def _is_due(self) -> bool:
        """
        Return whether to append the queued commands now.

        Normally they wait until the log is synced and no more commands are expected. A large batch does not wait. On a
        full disk no batch waits, since the log may stay unsynced for long; the core then refuses the commands at once.
        """
        log = self._core.log
        # log.durable is the index of the newest synced entry. log.refused_from is 0 unless the disk is full.
        is_synced = log.durable == log.last and not self._is_waiting
        return is_synced or self._queued_bytes >= BATCH_BYTES or log.refused_from > 0

    def append(self) -> None:
        """
        Pass all queued commands to the Raft core, or fail them if it refuses. The applier takes over their waiters, and
        reports the results after the commit. The caller must then have the driver carry out the core's outputs.
        """
        if not self._queued:
            return
        commands, records, waiters = zip(*self._queued, strict=True)
        try:
            first_index = self._core.propose_all(commands, self._seconds(), appended_at=self._wall())
        except (NoLeader, DiskFull) as error:
            self.refuse(partial(type(error), *error.args))  # each waiter gets its own copy of the error
            return
        self._queued, self._queued_bytes = [], 0
        self._appended_since_sync += len(commands)
        self._metrics.record_dispatch(first_index, len(commands), self._first_queued_at)
        self._applier.add_proposals(first_index, EntryType.COMMAND, commands, records, waiters)

    def refuse(self, error: Callable[[], Exception]) -> None:
        """
        Fail the queued commands. None of them will be applied.

        @param error: creates the exception, once for each command.
        """
        queued, self._queued, self._queued_bytes = self._queued, [], 0
        self._end_wait()
        for _, _, waiter in queued:
            waiter.errback(error())
