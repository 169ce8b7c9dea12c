"""
Connects a core without I/O to the reactor: it collects the core's outputs at the end of each reactor turn, carries them
out in order, and sets one timer.

A core has C{wake(now)}, C{next_deadline()} and C{take_output()}. All inputs of one reactor turn
are handled together at its end. This gives batches (group commit, several messages in one packet) without extra code.
"""

from __future__ import annotations

import typing
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure

from txconsul.system.scheduling.alarm import Alarm

#: The return value of an output function that cannot carry out its output yet. This output and all later ones wait for
#: L{Driver.resume}.
HOLD = sentinel("HOLD")


class Core(typing.Protocol):
    """The methods that a driver calls on a core."""

    def wake(self, now: float) -> None:
        """Do what is due at C{now}."""

    def next_deadline(self) -> float | None:
        """Return the time of the next call to L{wake}, in the clock's seconds."""

    def take_output(self) -> Iterable[object]:
        """Return all outputs since the last call, in the order in which they must be carried out."""


class Waiter(typing.Protocol):
    """Gets the outcome of some work, once. A Deferred is one; a plain object costs less than a callback on it."""

    def callback(self, result: object, /) -> None:
        """The work has succeeded. This must not raise."""

    def errback(self, error: Exception, /) -> None:
        """The work has failed. This must not raise."""


class Driver:
    """
    Carries out a core's outputs at the end of each turn in which it had input.

    @ivar core: the core. After each input to it, L{schedule_drain} must be called.
    """

    def __init__(
        self,
        core: Core,
        clock: IReactorTime,
        carry_out: Mapping[type, Callable[[Any], object]],
        drained: Callable[[], object] = lambda: None,
        failed: Callable[[Failure], object] | None = None,
        feed: Callable[[], object] = lambda: None,
    ) -> None:
        """
        @param carry_out: a function for each output type; see L{HOLD}.
        @param drained: called after all outputs were carried out.
        @param failed: called with an exception of any of these functions or of the core. The driver has stopped then.
            Without it, the exception goes to the reactor.
        @param feed: called before the outputs are collected, for inputs that the core gets in batches.
        """
        self.core = core
        self._clock = clock
        self._carry_out = carry_out
        self._drained = drained
        self._failed = failed
        self._feed = feed
        self._alarm = Alarm(clock, self._on_alarm)
        self._soon: IDelayedCall | None = None
        self._draining = False
        self._stopped = False
        self._held: deque[object] = deque()
        self._holding = False

    def schedule_drain(self) -> None:
        """The core had input: handle its outputs at the end of this turn."""
        if self._soon is None and not self._stopped:
            self._soon = self._clock.callLater(0, self._on_turn_end)

    def drain(self) -> None:
        """
        Handle the outputs now, for callers that are themselves at the end of a turn (a completed sync). Inputs during
        this call wait for the next turn.
        """
        if self._draining:
            self.schedule_drain()
            return
        if self._stopped or self._holding:
            return
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None
        self._draining = True
        try:
            self._feed()
            self._carry_out_all()
            if not self._stopped:
                self._drained()
            if not self._stopped:
                self._alarm.set(self.core.next_deadline())
        except Exception:
            self._handle_error()
        finally:
            self._draining = False

    def resume(self) -> None:
        """Retry the output that returned L{HOLD}, and continue."""
        self._holding = False
        self.drain()

    def stop(self) -> None:
        """Carry out no more outputs."""
        self._stopped = True
        self._alarm.cancel()
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None

    def _carry_out_all(self) -> None:
        outputs = self._held
        outputs.extend(self.core.take_output())
        handlers = self._carry_out
        while outputs and not self._stopped:
            if handlers[type(outputs[0])](outputs[0]) is HOLD:
                self._holding = True
                return
            outputs.popleft()

    def _on_turn_end(self) -> None:
        self._soon = None
        self.drain()

    def _on_alarm(self) -> None:
        try:
            self.core.wake(self._clock.seconds())
        except Exception:
            self._handle_error()
        self.drain()

    def _handle_error(self) -> None:
        """Handle the current exception: stop, since the core's state may be inconsistent."""
        self.stop()
        if self._failed is None:
            raise
        self._failed(Failure())
