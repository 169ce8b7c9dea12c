"""
The timeouts of health checks. After a pause of the process, they wait until it has read what arrived meanwhile.

Only health checks may use this. Other hosts count the time of sessions, leases and Raft too.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from twisted.internet.error import AlreadyCalled
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.components import proxyForInterface
from zope.interface import implementer

from txconsul.interfaces import INetwork

#: A timeout that is so many seconds late gets the grace.
LATE_SECONDS = 0.02
#: The grace has so many steps of so many seconds. Sockets are read between two steps, however slowly the process runs.
#: A request on a new connection with TLS needs several reads.
GRACE_STEPS, GRACE_STEP_SECONDS = 10, 0.025


@implementer(IDelayedCall)
class CheckTimeout:
    """A delayed call that gets one grace if it is late."""

    __slots__ = ("_call", "_clock", "_due")

    def __init__(self, clock: IReactorTime, seconds: float, expire: Callable[[], object]) -> None:
        self._clock = clock
        self._due = clock.seconds() + seconds
        self._call = clock.callLater(seconds, self._on_due, expire, GRACE_STEPS)

    def _on_due(self, expire: Callable[[], object], steps: int) -> None:
        if steps and self._clock.seconds() - self._due >= LATE_SECONDS:
            self._call = self._clock.callLater(GRACE_STEP_SECONDS, self._on_due, expire, steps - 1)
        else:
            del self._call  # it may still refer to this object
            expire()

    def getTime(self) -> float:
        return self._due

    def active(self) -> bool:
        return hasattr(self, "_call") and self._call.active()

    def cancel(self) -> None:
        if not hasattr(self, "_call"):
            raise AlreadyCalled
        self._call.cancel()

    def reset(self, secondsFromNow: float) -> None:
        self._call.reset(secondsFromNow)
        self._due = self._call.getTime()

    def delay(self, secondsLater: float) -> None:
        self._call.delay(secondsLater)
        self._due = self._call.getTime()


@implementer(IReactorTime)
class CheckClock:
    """A clock whose delayed calls are L{CheckTimeout}s."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock

    def seconds(self) -> float:
        return self._clock.seconds()

    def callLater(self, delay: float, callable: Callable[..., object], *args: object, **kwargs: object) -> IDelayedCall:
        return CheckTimeout(self._clock, delay, partial(callable, *args, **kwargs))

    def getDelayedCalls(self) -> Sequence[IDelayedCall]:
        return self._clock.getDelayedCalls()


class CheckNetwork(proxyForInterface(INetwork)):  # type: ignore[misc]
    """A network with a L{CheckClock}."""

    clock: IReactorTime | None = None  # hides the proxy's attribute, which would set the clock of the original

    def __init__(self, network: INetwork) -> None:
        super().__init__(network)
        self.clock = CheckClock(network.clock)
