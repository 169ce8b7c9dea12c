"""What the contract tests of certificate authorities, auth methods and metric exporters share."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import cached_property, wraps
from typing import TYPE_CHECKING, TypeVar

from twisted.internet.defer import Deferred

from txconsul.interfaces import INetwork

if TYPE_CHECKING:
    from twisted.trial.unittest import TestCase as _TestCase

    from txconsul.testing.memory_cluster import MemoryCluster
else:
    _TestCase = object


class PluginCase(_TestCase):
    """By default, a plugin gets a simulated network, whose time advances while a test waits."""

    def make_network(self) -> INetwork:
        """Return the plugin's network. Override this for a plugin that needs real sockets or threads."""
        return self._cluster.client

    @cached_property
    def network(self) -> INetwork:
        """The plugin's network. A test case can listen on it in C{setUp}, as the server that the plugin needs."""
        return self.make_network()

    @cached_property
    def _cluster(self) -> MemoryCluster:
        from txconsul.testing.memory_cluster import MemoryCluster

        return MemoryCluster(0)


Case = TypeVar("Case", bound=PluginCase)


def advancing_time(
    test: Callable[[Case], Coroutine[Deferred[None], object, None]],
) -> Callable[[Case], Deferred[None] | None]:
    """Run a test that is a coroutine, on the simulated network or on a real one."""

    @wraps(test)
    def run(case: Case) -> Deferred[None] | None:
        running = Deferred.fromCoroutine(test(case))
        return case._cluster.result(running) if case.network.clock is case._cluster.clock else running

    return run
