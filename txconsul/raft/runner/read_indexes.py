"""
Linearizable reads at a follower (Raft dissertation 6.4): it asks the leader for a read index, applies the log up to
there, and reads its own state.

One request is in flight at a time. It serves only the reads that arrived before it was sent: the index of an earlier
request may lack a write that was acknowledged since. A request costs the leader as much as several forwarded reads,
so a busy server waits a moment until its clients have sent their next reads.
"""

from __future__ import annotations

import typing
from collections.abc import Callable
from functools import partial

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred, TimeoutError, maybeDeferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure

from txconsul.errors import TxconsulError
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Metrics
from txconsul.raft.runner.consensus import Consensus
from txconsul.raft.runner.observers import Observer
from txconsul.records.raft.status import ReadIndex
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.throttled_log import ThrottledLog

#: A server that needs longer to apply a read index is behind. It forwards all reads until it has applied that index.
BEHIND_SECONDS = 0.25
#: While blocking queries wait, a read index verifies this often that changes still arrive.
CHECK_SECONDS = 1.0
#: A server that is behind for this long forwards its blocking queries too.
WATCH_BEHIND_SECONDS = 3.0
#: If at least this many reads were waiting when a read index arrived, the next request waits for as many: at most
#: some seconds for each of them, and some seconds in all.
GATHER_READS_MIN = 8
GATHER_SECONDS_PER_READ = 0.0001
GATHER_SECONDS_MAX = 0.005


class Leaders(typing.Protocol):
    """The other servers, by their Raft addresses."""

    def supports_replicas(self, address: str) -> bool:
        """Whether a server announces that it returns read indexes, and promotes no read replica."""

    def read_index(self, address: str, consistent: bool) -> Deferred[ReadIndex]:
        """Request a read index, once."""


class ReadIndexes(Service, Observer):
    """Lets reads wait until this server's state is as new as the leader's was when they arrived."""

    jobs = NoJob("it works for requests, which get its errors")

    def __init__(
        self, consensus: Consensus, leaders: Leaders, clock: IReactorTime, timeout: float, metrics: Metrics
    ) -> None:
        """@param timeout: seconds for the leader's response, and that blocking queries stay here without a leader."""
        self._consensus = consensus
        self._leaders = leaders
        self._clock = clock
        self._timeout = timeout
        self._slices = TimeSlicer(clock)
        self._log = ThrottledLog(clock)
        self._served = metrics.counter("rpc.follower_read.served")
        self._forwarded = metrics.counter("rpc.follower_read.forwarded")
        self._request_time = metrics.sample("rpc.follower_read.index")
        #: The reads for the next request, and whether any of them is consistent.
        self._next: list[Deferred[bool]] = []
        self._consistent = False
        #: How many reads the next request waits for.
        self._expected = 0
        self._sending: IDelayedCall | None = None
        self._request: Deferred[ReadIndex] | None = None
        #: The last read index that was not applied in time.
        self._missed = 0
        #: When a read index was last applied in time.
        self._current_at = 0.0
        self._watchers: dict[Callable[[], object], None] = {}
        self._checking: IDelayedCall | None = None
        self._probe: Deferred[bool] | None = None
        consensus.observe(self)

    def stopService(self) -> None:
        """Request no more read indexes."""
        super().stopService()
        if self._checking is not None:
            self._checking.cancel()
            self._checking = None
        self._cancel()

    def leader_changed(self, leader: str, address: str) -> None:
        """Stop waiting for the old leader."""
        self._missed = 0
        self._cancel()

    def _cancel(self) -> None:
        if self._sending is not None:
            self._sending.cancel()
            self._sending = None
        if self._request is not None:
            self._request.cancel()
        self._release(self._take_next(), None)

    # ---- reads ----

    def wait(self, consistent: bool) -> Deferred[bool] | None:
        """
        Wait until the state has every write that was acknowledged before this call.

        @param consistent: do not rely on the leader's lease.
        @return: a Deferred firing with True then, or with False if the read must be forwarded. None if that is known
            already.
        """
        if not self._next and not self._may_request():
            self._forwarded.count += 1
            return None
        self._consistent |= consistent
        return self._add()

    def _may_request(self) -> bool:
        consensus = self._consensus
        return (
            bool(self.running)
            and not consensus.is_leader
            and not self._is_behind()
            and self._leaders.supports_replicas(consensus.leader_address)
        )

    def _is_behind(self) -> bool:
        return self._consensus.applied_index < self._missed

    def _add(self) -> Deferred[bool]:
        read: Deferred[bool] = Deferred()
        self._next.append(read)
        if self._sending is None:
            self._schedule_request()
        elif len(self._next) == self._expected:
            self._sending.reset(0)
        return read

    def _schedule_request(self) -> None:
        if self._next and self._request is None and self._sending is None:
            seconds = min(self._expected * GATHER_SECONDS_PER_READ, GATHER_SECONDS_MAX)
            self._sending = self._clock.callLater(seconds if len(self._next) < self._expected else 0, self._send)

    def _take_next(self) -> list[Deferred[bool]]:
        reads, self._next, self._consistent = self._next, [], False
        return reads

    def _send(self) -> None:
        self._sending = None
        consistent, reads, started = self._consistent, self._take_next(), self._clock.seconds()
        self._request = request = maybeDeferred(self._leaders.read_index, self._consensus.leader_address, consistent)
        request.addTimeout(self._timeout, self._clock)
        request.addCallbacks(self._on_index, self._on_failure, callbackArgs=(reads, started), errbackArgs=(reads,))

    def _on_failure(self, reason: Failure, reads: list[Deferred[bool]]) -> None:
        self._request = None
        self._release(reads + self._take_next(), None)
        reason.trap(TxconsulError, CancelledError, TimeoutError)

    def _on_index(self, index: ReadIndex, reads: list[Deferred[bool]], started: float) -> None:
        self._request = None
        self._request_time.add((self._clock.seconds() - started) * 1000)
        read_count = len(reads) + len(self._next)
        self._expected = read_count if read_count >= GATHER_READS_MIN else 0
        if self._consensus.applied_index >= index.index:
            self._release(reads, index)
        else:
            applied = self._consensus.reach(index.index, index.term).addTimeout(BEHIND_SECONDS, self._clock)
            applied.addCallbacks(lambda _: self._release(reads, index), lambda _: self._on_behind(reads, index))
        self._schedule_request()

    def _on_behind(self, reads: list[Deferred[bool]], index: ReadIndex) -> None:
        if index.term == self._consensus.term:
            self._missed = index.index
            self._log.info("behind", "This server is behind, and forwards reads to the leader until it has caught up")
        self._release(reads, None)

    def _release(self, reads: list[Deferred[bool]], index: ReadIndex | None) -> None:
        """@param index: the applied read index; None if there is none."""
        self._slices.run(map(partial(self._finish, index), reads))

    def _finish(self, index: ReadIndex | None, read: Deferred[bool]) -> None:
        if read.called:  # it was cancelled
            return
        # This is verified for each read, because a snapshot may replace the state between two turns.
        is_current = index is not None and self._consensus.has_applied(index.index, index.term)
        if read is not self._probe:
            (self._served if is_current else self._forwarded).count += 1
        read.callback(is_current)

    # ---- blocking queries ----

    def watch(self, forward: Callable[[], object]) -> None:
        """
        Call C{forward} once if changes no longer arrive here: a blocking query would not notice that. Call this right
        after a read that L{wait} has allowed.
        """
        self._watchers[forward] = None
        if self._checking is None and self.running:
            self._current_at = self._clock.seconds()
            self._checking = self._clock.callLater(CHECK_SECONDS, self._check)

    def unwatch(self, forward: Callable[[], object]) -> None:
        """Undo L{watch}."""
        self._watchers.pop(forward, None)

    def _check(self) -> None:
        self._checking = None
        max_lag_seconds = WATCH_BEHIND_SECONDS if self._is_behind() else self._timeout + CHECK_SECONDS
        if self._clock.seconds() - self._current_at > max_lag_seconds:
            watchers, self._watchers = self._watchers, {}
            self._slices.run(forward() for forward in watchers)
        elif self._watchers:
            self._checking = self._clock.callLater(CHECK_SECONDS, self._check)
            if self._probe is None and self._may_request():
                self._probe = self._add()
                self._probe.addCallback(self._on_probe)

    def _on_probe(self, is_current: bool) -> None:
        self._probe = None
        if is_current:
            self._current_at = self._clock.seconds()
