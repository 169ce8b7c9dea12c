"""Programs that use the client, in a cluster in memory."""

from collections.abc import Awaitable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client import Client
from txconsul.testing import MemoryCluster
from txconsul.testing.clock import ProcessClock


class Program:
    """
    A process on a host of its own.

    @ivar name: of the host, for cut links.
    """

    def __init__(self, cluster: MemoryCluster, name: str, agent: str = "server1", **options: Any) -> None:
        """@param options: of the client."""
        self.name = name
        self._clock = clock = ProcessClock(cluster.clock)
        number = len(cluster.wire.hosts)
        self.network = cluster.wire.host(name, f"10.9.0.{number}", clock=clock, paused=lambda: clock.paused)
        address = f"{cluster[agent].address}:8500"
        self.client = Client(address, timeout=5, network=self.network, environment={}, **options)

    def pause(self, seconds: float) -> None:
        """Suspend the process. Its host still receives data."""
        self._clock.pause(seconds)


class ClientTestCase(SynchronousTestCase):
    """
    A cluster, and one program.

    @cvar servers: their number.
    @cvar configuration: of all agents.
    """

    servers = 1
    configuration: dict[str, Any] = {}

    def setUp(self) -> None:
        self.cluster = MemoryCluster(servers=self.servers, configuration=self.configuration).start()
        self.addCleanup(self.cluster.stop)
        self.program = Program(self.cluster, "program")
        self.client = self.program.client

    def result[T](self, started: Awaitable[T], seconds: float = 600.0) -> T:
        """Advance the time until a coroutine or Deferred has a result."""
        return self.cluster.result(self.start(started), seconds)  # type: ignore[no-any-return]

    def start(self, started: Any) -> Deferred[Any]:
        """Run a coroutine while the time advances."""
        return started if isinstance(started, Deferred) else Deferred.fromCoroutine(started)
