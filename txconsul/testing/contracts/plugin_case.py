"""What the contract tests of certificate authorities, auth methods and metric exporters share."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import cached_property, wraps
from typing import TypeVar

from twisted.internet.defer import Deferred

from txconsul.interfaces import INetwork
from txconsul.testing.contracts.hosts import SimulatedHosts


class PluginCase(SimulatedHosts):
    """By default, a plugin gets a simulated network, whose time advances while a test waits."""

    def make_network(self) -> INetwork:
        """Return the plugin's network. Override this for a plugin that needs real sockets or threads."""
        return self.wire.host("test", "10.0.0.1")

    @cached_property
    def network(self) -> INetwork:
        """The plugin's network. A test case can listen on it in C{setUp}, as the server that the plugin needs."""
        return self.make_network()


Case = TypeVar("Case", bound=PluginCase)


def advancing_time(
    test: Callable[[Case], Coroutine[Deferred[None], object, None]],
) -> Callable[[Case], Deferred[None]]:
    """Run a test that is a coroutine, on the simulated network or on a real one."""

    @wraps(test)
    def run(case: Case) -> Deferred[None]:
        running = Deferred.fromCoroutine(test(case))
        if case.network.clock is case.clock:
            case.advance_until(lambda: running.called, "the plugin responds")
        return running

    return run
