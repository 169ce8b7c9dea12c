"""What the contracts of plugins that use the network have in common."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from random import Random
from typing import TYPE_CHECKING

from txconsul.net.memory import Wire
from txconsul.testing.clock import SimulatedClock

if TYPE_CHECKING:
    from twisted.trial.unittest import TestCase as _TestCase
else:
    _TestCase = object

#: Simulated seconds after which anything must have happened.
PATIENCE_SECONDS = 120.0


class SimulatedHosts(_TestCase):
    """A simulated network and clock, new for each test."""

    @cached_property
    def clock(self) -> SimulatedClock:
        """The simulated time."""
        return SimulatedClock(1000.0)

    @cached_property
    def wire(self) -> Wire:
        """The simulated network. C{wire.host(name, address)} adds a host, and returns its C{INetwork}."""
        return Wire(self.clock, Random(1))

    def advance_until(self, condition: Callable[[], object], what: str, seconds: float = PATIENCE_SECONDS) -> None:
        """Advance the time until a condition is true. The test fails if that takes longer than C{seconds}."""
        end = self.clock.now + seconds
        while not condition():
            due = self.clock.next_time()
            if due is None or due > end:
                self.fail(f"this did not happen within {seconds:g} s: {what}")
            self.clock.step()

    def assert_released(self) -> None:
        """Fail unless all connections end within a second, and no timer remains."""
        self.clock.advance(1.0)
        self.assertEqual([host.name for host in self.wire.hosts.values() if host.streams], [], "open connections")
        self.assertEqual(self.clock.getDelayedCalls(), [], "pending timers")
