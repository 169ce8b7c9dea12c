"""What the contract tests of all plugins but transports and stores share."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import cached_property, wraps

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.interfaces import INetwork
from txconsul.testing.contracts.hosts import PATIENCE_SECONDS, SimulatedHosts


class PluginCase(SimulatedHosts):
    """By default, a plugin gets a simulated network, whose time advances while a test waits."""

    def make_network(self) -> INetwork:
        """Return the plugin's network. Override this for a plugin that needs real sockets or threads."""
        return self.wire.host("test", "10.0.0.1")

    @cached_property
    def network(self) -> INetwork:
        """The plugin's network. A test case can listen on it in C{setUp}, as the server that the plugin needs."""
        return self.make_network()

    @property
    def _real_clock(self) -> IReactorTime | None:
        clock: IReactorTime = self.network.clock
        return None if clock is self.clock else clock


def advancing_time[Case: PluginCase](
    test: Callable[[Case], Coroutine[Deferred[None], object, None]],
) -> Callable[[Case], Deferred[None] | None]:
    """Run a test that is a coroutine, on the simulated network or on a real one. Only that needs C{TestCase}."""

    @wraps(test)
    def run(case: Case) -> Deferred[None] | None:
        running = Deferred.fromCoroutine(test(case))
        if case._real_clock is not None:
            return running
        outcomes: list[Failure | None] = []
        running.addBoth(outcomes.append)
        what = "the plugin responds; if it needs threads or sockets, see make_network"
        case.advance_until(lambda: outcomes, what, 10 * PATIENCE_SECONDS)  # a test makes many calls
        if outcomes[0] is not None:
            outcomes[0].raiseException()
        return None

    return run
