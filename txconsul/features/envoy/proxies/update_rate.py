"""Decides when the configuration of each proxy is updated."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from math import inf

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import cancel

#: Seconds in which changes are collected before they are sent, since several often come together.
GATHER_SECONDS = 0.1
#: The same before a stream's first configuration, for which its Envoy waits.
FIRST_GATHER_SECONDS = 0.005
_STARTS_PER_TURN = 50
#: Against the rounding of times.
_EPSILON = 1e-6


class UpdateRate:
    """
    Limits how often any proxy gets a new configuration, so that a change that affects all proxies leaves CPU time for
    other work. It is a token bucket that holds the updates of one second. Proxies are updated in the order of their
    requests.

    @ivar per_second: 0 or infinite for no limit.
    @ivar slices: runs the updates of all proxies, one slice in each turn.
    """

    def __init__(self, per_second: float, clock: IReactorTime, gather_seconds: float = GATHER_SECONDS) -> None:
        self.per_second = per_second
        self._gather_seconds = gather_seconds
        self.slices = TimeSlicer(clock)
        self._clock = clock
        #: The requested updates, with their earliest times.
        self._waiting: OrderedDict[Callable[[], object], float] = OrderedDict()
        #: The tokens that the bucket lacked at a time.
        self._spent, self._spent_at = 0.0, 0.0
        self._timer: IDelayedCall | None = None

    def request(self, update: Callable[[], object]) -> None:
        """Call C{update} when it is its turn, and changes have been collected."""
        self._waiting.setdefault(update, self._clock.seconds() + self._gather_seconds)
        if self._timer is None:
            self._schedule()

    def withdraw(self, update: Callable[[], object]) -> None:
        """Cancel a request, if there is one."""
        if self._waiting.pop(update, None) is not None:
            self._schedule()

    def refund(self) -> None:
        """An update has sent nothing, so it does not count."""
        self._spent = max(self._spent - 1, 0.0)
        self._schedule()

    def _delay(self) -> float:
        """Return the seconds until the first request may start."""
        now: float = self._clock.seconds()
        rate = self.per_second or inf
        self._spent = 0.0 if rate == inf else max(self._spent - (now - self._spent_at) * rate, 0.0)
        self._spent_at = now
        lacking = max(self._spent + 1 - max(rate, 1.0), 0.0)
        return max(next(iter(self._waiting.values())) - now, lacking / rate, 0.0)

    def _schedule(self) -> None:
        cancel(self._timer)
        self._timer = self._clock.callLater(self._delay(), self._start_updates) if self._waiting else None

    def _start_updates(self) -> None:
        try:
            for _ in range(_STARTS_PER_TURN):
                if not self._waiting or self._delay() > _EPSILON:
                    break
                self._spent += 1
                self._waiting.popitem(last=False)[0]()
        finally:
            self._schedule()
