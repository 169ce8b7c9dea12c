"""Leadership transfer (Raft dissertation, 3.10)."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from twisted.internet.defer import Deferred, fail
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import LeadershipLost, TxconsulError, Unavailable
from txconsul.raft.core import RaftCore
from txconsul.raft.messages import Role, TransferFailed
from txconsul.system.scheduling.alarm import Alarm

#: A leader that cannot apply its log transfers leadership at once, and tries again after this many seconds.
RETRY_SECONDS = 10.0


class LeadershipTransfer:
    """Transfers leadership at an operator's request, or because this server cannot lead."""

    def __init__(self, core: RaftCore, clock: IReactorTime, schedule_drain: Callable[[], object]) -> None:
        """@param schedule_drain: called after a call of the core, so that it is drained soon."""
        self._core = core
        self._clock = clock
        self._schedule_drain = schedule_drain
        self._requested: Deferred[None] | None = None
        self._retry = Alarm(clock, self._hand_over)
        self._term = 0

    def start(self, to: str | None) -> Deferred[None]:
        """Transfer leadership at an operator's request; see C{Consensus.transfer_leadership}."""
        if self._requested is not None:
            return fail(Unavailable("a leadership transfer is in progress"))
        try:
            self._core.transfer_leadership(to, self._clock.seconds())
        except TxconsulError as error:
            return fail(error)
        self._schedule_drain()
        self._requested = Deferred()
        return self._requested

    def succeeded(self) -> None:
        """This server no longer leads: fire the Deferred of a requested transfer."""
        requested, self._requested = self._requested, None
        if requested is not None:
            requested.callback(None)

    def failed(self, output: TransferFailed) -> None:
        """The transfer failed; this server continues to lead."""
        problem = "did not take over leadership in time"
        if output.has_refused:
            problem = "has refused the leadership; it may be stopping"
        self._fail(Unavailable(f"server {output.to} {problem}"))

    def hand_over(self) -> None:
        """
        Transfer leadership, because this server cannot apply its log. Repeat this until another server takes over or
        the term ends.
        """
        self._term = self._core.term
        self._hand_over()

    def _hand_over(self) -> None:
        core = self._core
        if core.role is Role.LEADER and core.term == self._term:
            with suppress(TxconsulError):  # there is no other server, or a transfer is in progress
                core.transfer_leadership(None, self._clock.seconds())
                self._schedule_drain()
            self._retry.start(RETRY_SECONDS)

    def stop(self) -> None:
        """Stop retrying, and fail a waiting transfer."""
        self._retry.cancel()
        self._fail(LeadershipLost())

    def _fail(self, error: TxconsulError) -> None:
        requested, self._requested = self._requested, None
        if requested is not None:
            requested.errback(error)
