"""
The network for a program's event loop: Twisted's reactor if it runs, else a reactor on the running asyncio loop.

The second one is used by programs that call C{asyncio.run}. It is not installed as Twisted's global reactor, and needs
neither a thread nor a shutdown. Only C{Client.network} and C{ServiceEndpoint} need this; requests do not.
"""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import Sequence

from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.asyncioreactor import AsyncioSelectorReactor
from twisted.internet.interfaces import IAddress, IHostnameResolver, IHostResolution, IResolutionReceiver
from twisted.python.threadable import isInIOThread
from zope.interface import implementer

from txconsul.client.runtime.async_results import running_loop
from txconsul.interfaces import INetwork
from txconsul.net.reactor import ReactorNetwork
from txconsul.system.clock import seconds_with_sleep


def current_network() -> INetwork:
    """
    The network for the event loop that calls this, or of Twisted's reactor if the program has one that will run later.

    @raise RuntimeError: there is neither, so nothing would ever happen.
    """
    loop = running_loop()
    installed = sys.modules.get("twisted.internet.reactor")
    if loop is None and installed is None:
        raise RuntimeError("no event loop is running: call the client's methods inside a coroutine")
    if loop is None or (installed is not None and installed.running and isInIOThread()):
        from twisted.internet import reactor

        return ReactorNetwork(reactor)
    return ReactorNetwork(_LoopReactor(loop))


class _LoopReactor(AsyncioSelectorReactor):
    """A reactor on a loop that others run."""

    seconds = staticmethod(seconds_with_sleep)  # type: ignore[assignment]

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop)
        self.installNameResolver(_LoopResolver(loop))

    def installWaker(self) -> None:
        """Nothing to do: asyncio wakes its loop itself."""


@implementer(IHostResolution)
class _Resolution:
    def __init__(self, name: str) -> None:
        self.name = name
        self.task: asyncio.Task[None] | None = None

    def cancel(self) -> None:
        if self.task is not None:
            self.task.cancel()


@implementer(IHostnameResolver)
class _LoopResolver:
    """Resolves names as asyncio does, in the threads of its loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._tasks: set[asyncio.Task[None]] = set()

    def resolveHostName(
        self,
        resolutionReceiver: IResolutionReceiver,
        hostName: str,
        portNumber: int = 0,
        addressTypes: Sequence[type[IAddress]] | None = None,
        transportSemantics: str = "TCP",
    ) -> IHostResolution:
        types = {socket.AF_INET: IPv4Address, socket.AF_INET6: IPv6Address}
        kind = socket.SOCK_STREAM if transportSemantics == "TCP" else socket.SOCK_DGRAM

        async def resolve() -> None:
            try:
                addresses = await self._loop.getaddrinfo(hostName, portNumber, type=kind)
            except OSError, UnicodeError:
                addresses = []
            for family, _, _, _, address in addresses:
                if family in types and (addressTypes is None or types[family] in addressTypes):
                    resolutionReceiver.addressResolved(types[family](transportSemantics, *address[:2]))
            resolutionReceiver.resolutionComplete()

        resolution = _Resolution(hostName)
        resolutionReceiver.resolutionBegan(resolution)
        task = resolution.task = self._loop.create_task(resolve())
        self._tasks.add(task)  # the loop itself keeps no reference
        task.add_done_callback(self._tasks.discard)
        return resolution  # type: ignore[no-any-return]
