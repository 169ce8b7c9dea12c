"""A timer whose deadline is cheap to move."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

#: A timer that fires more than this late waits for another turn.
LATE_SECONDS = 0.05


class Alarm:
    """
    One delayed call that follows a deadline.

    Moving the deadline to a later time is cheap: the delayed call stays, and is set again when it fires too early. If
    it fires late, because the process was suspended or had a long turn, it first waits for one turn in which received
    data is read. Otherwise another server would count as failed although its messages have arrived.
    """

    def __init__(self, clock: IReactorTime, ring: Callable[[], object]) -> None:
        """@param ring: called once for each deadline, at or after it."""
        self._clock = clock
        self._ring = ring
        self._deadline: float | None = None
        self._call: IDelayedCall | None = None
        self._call_at = 0.0
        self._is_late = False

    def set(self, deadline: float | None) -> None:
        """Set the deadline to C{deadline} (the clock's seconds), or to None for no call."""
        self._deadline = deadline
        if deadline is None or (self._call is not None and self._call_at <= deadline):
            return
        if self._call is not None:
            self._call.cancel()
        self._schedule_call(deadline)

    def start(self, seconds: float) -> None:
        """Set the deadline to C{seconds} from now."""
        self.set(self._clock.seconds() + seconds)

    def cancel(self) -> None:
        """Cancel the delayed call."""
        self._deadline = None
        if self._call is not None:
            self._call.cancel()
            self._call = None

    def close(self) -> None:
        """Cancel it for good. This ends the reference cycle with its owner, which a frozen object would keep."""
        self.cancel()
        self._ring = lambda: None

    def _schedule_call(self, deadline: float) -> None:
        self._call_at = deadline
        self._call = self._clock.callLater(max(0.0, deadline - self._clock.seconds()), self._on_timer)

    def _on_timer(self) -> None:
        self._call = None
        deadline = self._deadline
        if deadline is None:
            return
        now = self._clock.seconds()
        if now < deadline or (now > deadline + LATE_SECONDS and not self._is_late):
            self._is_late = now > deadline
            self._schedule_call(deadline)
            return
        self._is_late = False
        self._deadline = None
        self._ring()
