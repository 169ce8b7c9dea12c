"""Handshakes take turns, because thousands of clients may connect at once, and each takes about a millisecond."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.basics.steps import SLICE_SECONDS


class HandshakeQueue:
    """
    Runs the steps of handshakes, for a limited time in each turn of the reactor. Those that have begun come first, so
    that under overload some end in time instead of none.
    """

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._first_steps: deque[Callable[[], object]] = deque()
        self._later_steps: deque[Callable[[], object]] = deque()
        #: It adds up over turns until it is too much, which costs less than a call after each turn.
        self._spent = 0.0
        self._next_turn: IDelayedCall | None = None

    @property
    def is_busy(self) -> bool:
        """Whether a new step would have to wait."""
        return self._spent >= SLICE_SECONDS or bool(self._first_steps or self._later_steps)

    def run(self, step: Callable[[], object], *, is_first: bool = True) -> None:
        """Run a step now, or in a later turn. @param is_first: whether it begins a handshake."""
        if not self.is_busy:
            self._measure(step)
        else:
            (self._first_steps if is_first else self._later_steps).append(step)

    def _measure(self, step: Callable[[], object]) -> None:
        started_at = self._clock.seconds()
        try:
            step()
        finally:
            self._spent += self._clock.seconds() - started_at
            if self.is_busy and self._next_turn is None:
                self._next_turn = self._clock.callLater(0, self._start_turn)

    def _start_turn(self) -> None:
        self._next_turn, self._spent = None, 0.0
        while (steps := self._later_steps or self._first_steps) and self._spent < SLICE_SECONDS:
            self._measure(steps.popleft())
