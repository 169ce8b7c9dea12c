"""What the contracts of plugins that use the network have in common."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cached_property
from random import Random
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater
from twisted.protocols.policies import TimeoutProtocol
from twisted.python.failure import Failure
from twisted.web.http import HTTPChannel, HTTPFactory

from txconsul.net.memory import Wire
from txconsul.testing.clock import ProcessClock, SimulatedClock

if TYPE_CHECKING:
    from twisted.trial.unittest import TestCase as _TestCase
else:
    _TestCase = object


#: Seconds after which anything must have happened.
PATIENCE_SECONDS = 120.0


class SimulatedHosts(_TestCase):
    """A simulated network and clock, new for each test."""

    _plugin_hosts: tuple[str, ...] = ("test",)

    @cached_property
    def clock(self) -> SimulatedClock:
        """The simulated time."""
        return SimulatedClock(1000.0)

    @cached_property
    def wire(self) -> Wire:
        """The simulated network. C{wire.host(name, address)} adds a host, and returns its C{INetwork}."""
        self.addCleanup(_cancel_global_timers, _global_timers())  # the hosts end with the test
        return Wire(self.clock, Random(1))

    @cached_property
    def _plugin_clock(self) -> ProcessClock:
        return ProcessClock(self.clock)

    def advance_until(self, condition: Callable[[], object], what: str, seconds: float = PATIENCE_SECONDS) -> None:
        """Advance the time until a condition is true. The test fails if that takes longer than C{seconds}."""
        end = self.clock.now + seconds
        while not condition():
            due = self.clock.next_time()
            if due is None or due > end:
                self.fail(f"this did not happen within {seconds:g} s: {what}")
            self.clock.step()

    @property
    def _real_clock(self) -> IReactorTime | None:
        """The reactor, if the tests do not run in simulated time."""
        return None

    async def _sleep(self, seconds: float) -> None:
        if self._real_clock is None:
            self.clock.advance(seconds)
        else:
            await deferLater(self._real_clock, seconds)

    async def _until(self, condition: Callable[[], object], what: str, seconds: float = PATIENCE_SECONDS) -> None:
        """Wait for a condition. In real time, C{seconds} is not the limit, because the machine may be busy."""
        if (reactor := self._real_clock) is None:
            self.advance_until(condition, what, seconds)
            return
        end = reactor.seconds() + PATIENCE_SECONDS / 2
        while not condition():
            self.assertLess(reactor.seconds(), end, f"this did not happen: {what}")
            await self._sleep(0.001)

    async def _result_or_failure[T](self, deferred: Deferred[T], what: str) -> T | Failure:
        self.assertIsInstance(deferred, Deferred)
        outcomes: list[T | Failure] = []
        deferred.addBoth(outcomes.append)
        await self._until(lambda: outcomes, what)
        return outcomes[0]

    async def _result[T](self, deferred: Deferred[T], what: str) -> T:
        if isinstance(outcome := await self._result_or_failure(deferred, what), Failure):
            outcome.raiseException()
        return outcome

    def assert_released(self) -> None:
        """Fail unless the plugin's connections and timers end within a second. Those of other hosts may remain."""
        self.clock.advance(1.0)
        connected = [name for name, host in self.wire.hosts.items() if host.streams and name in self._plugin_hosts]
        self.assertEqual(connected, [], "open connections")
        self.assertEqual(self._plugin_clock.getDelayedCalls(), [], "pending timers")


def _global_timers() -> set[IDelayedCall]:
    """Return the timers of each C{Site} and C{TimeoutFactory} in the global reactor, which they use by default."""
    reactor = sys.modules.get("twisted.internet.reactor")
    calls = [] if reactor is None else reactor.getDelayedCalls()
    owners = HTTPFactory, HTTPChannel, TimeoutProtocol
    return {call for call in calls if isinstance(getattr(call.func, "__self__", None), owners)}


def _cancel_global_timers(keep: set[IDelayedCall]) -> None:
    for call in _global_timers() - keep:
        call.cancel()
