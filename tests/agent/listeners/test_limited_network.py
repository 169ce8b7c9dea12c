"""Connection limits around a transport."""

from types import SimpleNamespace
from typing import Any

from twisted.internet.protocol import Factory, Protocol
from twisted.protocols.policies import WrappingFactory

from tests.agent.configuring import ConfigurationTestCase
from tests.net.protocols import Idle
from txconsul.agent.listeners.limited_network import LOCAL_PORTS, RELAYS, LimitedNetwork
from txconsul.testing import MemoryCluster


class TransportTests(ConfigurationTestCase):
    """A transport gets as many connections as the default network."""

    def count_accepted(self, port: int, wrap: Any) -> int:
        """Listen for HTTP by a transport that uses this port and wraps the factory, and fill the port."""
        cluster = MemoryCluster(0)
        below = LimitedNetwork(cluster.wire.host("agent", "10.0.0.1"), self.load("-client=10.0.0.1"))
        transport: Any = SimpleNamespace(listen=lambda _, factory: below.listen(f"tcp:{port}", wrap(factory)))
        below.divide(64)
        below.with_same_limits(transport).listen("tcp:8500:interface=10.0.0.1", Factory.forProtocol(Protocol))
        clients: list[Idle] = []
        for _ in range(64):
            cluster.client.connect(f"tcp:10.0.0.1:{port}", Factory.forProtocol(Idle)).addCallback(clients.append)
        cluster.advance(1)
        return sum(client.is_open for client in clients)

    def test_countedOnce(self) -> None:
        """
        An HTTP port behind a transport accepts 28 of 64 connections, also if the transport wraps the factory and uses
        another port. Of 32 connections in all, 16 are spare and 12 are reserved for HTTP.
        """
        self.assertEqual(self.count_accepted(8500, lambda factory: factory), 28)
        self.assertEqual(self.count_accepted(9500, WrappingFactory), 28)


class LaterShareTests(ConfigurationTestCase):
    """The shares for relays and local ports. Of 896 files, 448 are spare."""

    def setUp(self) -> None:
        super().setUp()
        self.network = LimitedNetwork(MemoryCluster(0).client, self.load("-client=10.0.0.1"))
        self.network.divide(1024)

    def test_takenAtFirstUse(self) -> None:
        """HTTP gives up a part of its reserved files only when the local ports need their share."""
        http = self.network._limits["HTTP"]
        before = http.maximum
        self.network.share(LOCAL_PORTS)
        self.assertEqual((before, http.maximum), (358, 199))

    def test_separate(self) -> None:
        """When the relays have taken all files that they may, each other share keeps its own."""
        relays, ports = self.network.share(RELAYS), self.network.share(LOCAL_PORTS)
        relays.add(self.network.files_left(relays))
        reached = [name for name, limit in self.network._limits.items() if limit.is_reached()]
        self.assertEqual((reached, self.network.files_left(ports)), ([RELAYS], ports.maximum))
