"""The cluster of L{benchmarks.calls}: agents in memory, and an asyncio loop on their simulated time."""

import asyncio
import selectors
from collections.abc import Awaitable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import replace
from typing import Any

from twisted.internet.protocol import DatagramProtocol, Factory, Protocol

from benchmarks.agents import DNS_PORT
from benchmarks.routes_cluster import Cluster, Exchange, Writer, agent_settings
from benchmarks.xds_streams import GRPC_PORT
from txconsul.api.methods.all_methods import METHODS
from txconsul.net.memory import PERFECT
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk
from txconsul.testing.clock import SimulatedClock

MANAGEMENT = "5ec2e700-0000-4000-8000-000000000001"


class _AgentRunner(selectors.SelectSelector):
    """Runs the agents where a real selector would wait."""

    def __init__(self, clock: SimulatedClock) -> None:
        super().__init__()
        self.clock = clock
        self.profiler: AbstractContextManager[object] = nullcontext()

    def select(self, timeout: float | None = None) -> list[Any]:
        if timeout != 0:
            due = self.clock.next_time()
            with self.profiler:
                self.clock.run_until(due if timeout is None else min(due, self.clock.now + timeout))
        return []


class _SimulatedLoop(asyncio.SelectorEventLoop):
    def __init__(self, runner: _AgentRunner) -> None:
        super().__init__(runner)
        self._simulated_clock = runner.clock

    def time(self) -> float:
        return self._simulated_clock.now


class _Connection(Protocol):
    def __init__(self) -> None:
        self.reader = asyncio.StreamReader(1 << 20)

    def dataReceived(self, data: bytes) -> None:
        self.reader.feed_data(data)

    def connectionLost(self, reason: object = None) -> None:
        self.reader.feed_eof()

    def write(self, data: bytes) -> None:
        self.transport.write(data)

    def close(self) -> None:
        self.transport.loseConnection()


class _DNSClient(DatagramProtocol):
    def __init__(self, agent: str) -> None:
        self._agent = agent
        self._responses: asyncio.Queue[bytes] = asyncio.Queue()

    def datagramReceived(self, datagram: bytes, addr: object) -> None:
        self._responses.put_nowait(datagram)

    def exchange(self, query: bytes) -> Awaitable[bytes]:
        self.transport.write(query, (self._agent, DNS_PORT))
        return self._responses.get()


def _remove_read_checks() -> None:
    """Undo L{simulation.reads.read_check.check_reads}, which the import of the tests' samples has called."""
    for name, method in METHODS.items():
        if hasattr(getattr(method, "function", None), "is_checked"):
            METHODS[name] = replace(method, function=method.function.__wrapped__)


class SimulatedCluster(Cluster):
    """
    A cluster in memory, without TLS. Its coroutines need the loop of L{new_loop}.

    The network has no delay. With random delays, any change of the code would change which writes share a sync.
    """

    def __init__(self, keys: int, services: int, copies: int) -> None:
        _remove_read_checks()
        common, of_servers = agent_settings(MANAGEMENT)
        common["ports"] = {"grpc": GRPC_PORT, "grpc_tls": GRPC_PORT + 1}
        cluster = MemoryCluster(datacenters=("dc1", "dc2"), conditions=PERFECT, configuration=common)
        (server, far_server), client = cluster.servers, cluster.add(server=False)
        server.configuration |= of_servers
        far_server.configuration |= {**of_servers, "node_name": "server2"}
        client.configuration["acl"] = {"enabled": True, "default_policy": "deny", "tokens": {"agent": MANAGEMENT}}
        client.cache_disk = CacheDisk()
        cluster.start().advance(60)
        super().__init__((server.address, client.address, far_server.address), MANAGEMENT, keys, services, copies)
        self._network = cluster.client
        self._runner = _AgentRunner(cluster.clock)

    def new_loop(self) -> asyncio.AbstractEventLoop:
        """Return a loop that runs the agents while its tasks wait."""
        return _SimulatedLoop(self._runner)

    @contextmanager
    def profiled(self, profiler: AbstractContextManager[object]) -> Iterator[None]:
        """Enable a profiler whenever the agents run during this block."""
        self._runner.profiler = profiler
        try:
            yield
        finally:
            self._runner.profiler = nullcontext()

    async def open_connection(self, agent: str, port: int) -> tuple[asyncio.StreamReader, Writer]:
        connecting = self._network.connect(f"tcp:{agent}:{port}", Factory.forProtocol(_Connection))
        connection = await connecting.asFuture(asyncio.get_running_loop())
        return connection.reader, connection

    @contextmanager
    def dns_client(self) -> Iterator[Exchange]:
        client = _DNSClient(self.client)
        self._network.datagrams("udp:0", client)
        try:
            yield client.exchange
        finally:
            client.transport.stopListening()
