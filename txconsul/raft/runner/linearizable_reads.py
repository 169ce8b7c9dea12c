"""Linearizable reads: they wait until they see every earlier write (Raft 8)."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import NoLeader
from txconsul.raft.messages import ReadFailed, ReadReady
from txconsul.raft.runner.applier import Applier
from txconsul.system.scheduling.time_slices import FairQueue


class ReadBarriers:
    """Reads wait until leadership is confirmed, then until the committed entries are applied."""

    def __init__(self, applier: Applier, clock: IReactorTime) -> None:
        self._applier = applier
        self._queue = FairQueue(clock)
        self._unconfirmed: dict[int, Deferred[None]] = {}
        self._confirmed: list[tuple[int, Deferred[None]]] = []

    def add(self, ticket: int) -> Deferred[None]:
        """
        Add a read with its ticket from the core.

        @return: a Deferred firing when it may be served, or failing with L{NoLeader}.
        """
        waiting: Deferred[None] = Deferred()
        self._unconfirmed[ticket] = waiting
        return waiting

    def ready(self, output: ReadReady) -> None:
        """Leadership is confirmed for a read: release it as soon as its index is applied."""
        waiting = self._unconfirmed.pop(output.ticket)
        if self._applier.keeps_state:
            self._release(waiting)
        else:
            self._release_when_applied(output.index, waiting)

    def when_applied(self, index: int) -> Deferred[None]:
        """
        @return: a Deferred firing when this entry is applied, on any server; or failing with L{NoLeader} when the
            server stops.
        """
        waiting: Deferred[None] = Deferred()
        self._release_when_applied(index, waiting)
        return waiting

    def _release_when_applied(self, index: int, waiting: Deferred[None]) -> None:
        if self._applier.applied >= index:
            self._release(waiting)
        else:
            self._confirmed.append((index, waiting))

    def _release(self, waiting: Deferred[None]) -> None:
        """A read may be served in a later turn: it then sees a state that is at least as new."""
        self._queue.run(None, waiting.callback, None)

    def failed(self, output: ReadFailed) -> None:
        """Fail a read, because leadership was lost before it was confirmed."""
        self._unconfirmed.pop(output.ticket).errback(NoLeader())

    def applied(self) -> None:
        """More entries are applied: release the reads that waited for them."""
        if self._confirmed:
            applied = self._applier.applied
            ready_waiters = [waiter for index, waiter in self._confirmed if index <= applied]
            self._confirmed = [read for read in self._confirmed if read[0] > applied]
            for waiter in ready_waiters:
                self._release(waiter)

    def stop(self) -> None:
        """Fail all waiting reads."""
        waiting = [*self._unconfirmed.values(), *(read for _, read in self._confirmed)]
        self._unconfirmed.clear()
        self._confirmed.clear()
        for read in waiting:
            read.errback(NoLeader())
