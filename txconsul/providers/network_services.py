"""Starts and stops the networks of transports that provide C{IService}."""

from __future__ import annotations

from collections.abc import Callable

from twisted.application.service import IService
from twisted.internet.defer import CancelledError, Deferred, DeferredList
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.interfaces import INetwork
from txconsul.providers.plugin_calls import PluginCaller
from txconsul.system.scheduling.flat_lock import FlatLock

START_SECONDS = 30.0
STOP_SECONDS = 5.0

_log = Logger("txconsul.plugins")


def _log_failed_stop(reason: Failure) -> None:
    if not reason.check(CancelledError):
        _log.warn("Cannot stop a network: {error}", error=reason.value)


class NetworkServices:
    """Starts and stops each service once, even if a transport has returned it for several links."""

    def __init__(self, clock: IReactorTime, stop_failed: Callable[[Failure], object] = _log_failed_stop) -> None:
        self._clock = clock
        self._stop_failed = stop_failed
        self._known: list[tuple[INetwork, object, PluginCaller]] = []
        self._started: dict[int, tuple[object, PluginCaller]] = {}
        self._stopping = FlatLock()

    def add(self, network: INetwork, original: object, caller: PluginCaller) -> None:
        """Remember a network if it is a service. @param original: the transport's result, which C{network} may wrap."""
        if IService.providedBy(original):
            self._known.append((network, original, caller))

    async def start(self, *used: INetwork) -> None:
        """Start the services among these networks, one after the other. After an error, all begin to stop."""
        for network, service, caller in self._known:
            if id(service) not in self._started and any(network is one for one in used):
                self._started[id(service)] = service, caller
                try:
                    await caller.wait(self._clock, START_SECONDS, service, "startService")
                except Exception:
                    self.stop()
                    raise

    def stop(self) -> Deferred[None]:
        """Stop all started services at once. A second call waits for the first."""
        return self._stopping.run(self._stop)

    async def _stop(self) -> None:
        started, self._started = self._started.values(), {}
        stops = [caller.wait(self._clock, STOP_SECONDS, service, "stopService") for service, caller in started]
        await DeferredList([stop.addErrback(self._stop_failed) for stop in stops])
