"""
Ends the registrations and locks of a Twisted program that is stopped.

Twisted cancels no coroutine when its reactor stops, so none leaves its C{async with}. Registrations end as soon as the
reactor begins to stop, while the program's ports are still open. Locks end only with the process, since the program may
finish its work in a shutdown trigger or a thread.
"""

from __future__ import annotations

import atexit
import signal
import sys
import typing
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from txconsul.client.runtime.call import BlockingCall, ExternalTask
from txconsul.client.runtime.tasks import Runtime
from txconsul.client.runtime.thread import ThreadRuntime

if TYPE_CHECKING:
    from txconsul.interfaces import INetwork

#: The modules of C{twistd} and C{twist}. After a signal, they kill their process with it, which skips C{atexit}.
_RUNNERS = {"twisted.scripts.twistd", "twisted.application.twist._twist"}


class Stoppable(typing.Protocol):
    """What is held at an agent. Both coroutines run in its runtime, for a limited time."""

    @property
    def _runtime(self) -> Runtime: ...

    async def _on_reactor_stop(self) -> None: ...

    async def _on_process_exit(self) -> None: ...


class _ReactorStop:
    """@ivar blocks: those that were opened in the loop of one reactor."""

    def __init__(self, reactor: Any) -> None:
        self.blocks: WeakSet[Stoppable] = WeakSet()
        self._reactor = reactor
        reactor.addSystemEventTrigger("before", "shutdown", self._on_stop)

    def _on_stop(self) -> object:
        from twisted.internet.defer import DeferredList

        from txconsul.client.runtime.async_results import AwaitableResult

        if getattr(self._reactor, "_exitSignal", None) and _RUNNERS & sys.modules.keys():
            self._reactor.addSystemEventTrigger("after", "shutdown", self.on_exit)  # behind the program's triggers
        for number in signal.SIGINT, signal.SIGTERM:  # at a second signal, Twisted would log ReactorNotRunning
            if getattr(signal.getsignal(number), "__self__", None) is self._reactor:
                signal.signal(number, lambda number, frame: None)
        tasks = [ExternalTask(block._runtime, block._on_reactor_stop()) for block in self.blocks]
        return DeferredList([AwaitableResult(task) for task in tasks])

    def on_exit(self) -> None:
        """End all blocks and wait for that, unless the reactor still runs in another thread."""
        if not self._reactor.running:
            # A client with a network of its own can send nothing without the reactor.
            blocks = [block for block in self.blocks if isinstance(block._runtime, ThreadRuntime)]
            for call in [BlockingCall(block._runtime, block._on_process_exit()) for block in blocks]:
                call.wait()


_stops: dict[object, _ReactorStop] = {}


def end_with_reactor(block: Stoppable, network: INetwork | None) -> None:
    """Let a block end when the caller's reactor stops. In a loop of asyncio alone or a simulation, do nothing."""
    if (reactor := _callers_reactor(network)) is not None:
        if reactor not in _stops:
            _stops[reactor] = _ReactorStop(reactor)
        _stops[reactor].blocks.add(block)


def _callers_reactor(network: INetwork | None) -> object:
    from twisted.internet.interfaces import IReactorCore

    from txconsul.client.runtime.async_results import running_loop

    if network is not None:
        return IReactorCore(network.clock, None)
    reactor = sys.modules.get("twisted.internet.reactor")
    return reactor if running_loop() in (None, getattr(reactor, "_asyncioEventloop", None)) else None


@atexit.register  # at the import, so that it runs after the functions that the program registers
def _on_exit() -> None:
    for stop in _stops.values():
        stop.on_exit()
