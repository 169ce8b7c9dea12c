"""Every port of an agent has its own connection limit."""

from __future__ import annotations

from typing import Any

from twisted.internet.protocol import Factory

from tests import slow
from tests.agent.certificates.issued import SERVER, Files
from tests.net.protocols import Idle
from txconsul.http.server import LINGER_SECONDS
from txconsul.net.connection_limit import connections_allowed
from txconsul.testing import MemoryCluster, memory_agent

FILES = 256
PORTS = {"http": 8500, "https": 8501, "grpc": 8502, "grpc_tls": 8503, "dns": 8600, "server": 8300, "serf_lan": 8301}


class LimitTests(Files):
    """A server with all ports, and few file descriptors."""

    def start(self, **keys: Any) -> None:
        """Start it."""
        self.patch(memory_agent, "FILES", FILES)
        files = self.files(SERVER)
        configuration = {"ports": PORTS, "tls": {"https": files, "grpc": files}, **keys}
        self.cluster = MemoryCluster(configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(1)

    def connect(self, port: int, count: int) -> list[Idle]:
        """Open idle connections."""
        clients: list[Idle] = []
        for _ in range(count):
            address = f"tcp:{self.cluster['server1'].address}:{port}"
            self.cluster.client.connect(address, Factory.forProtocol(Idle)).addCallback(clients.append)
        self.cluster.advance(0.1)
        return clients

    @slow
    def test_allPorts(self) -> None:
        """With all ports full, descriptors remain, and each port has got its share. Closed connections make room."""
        self.start(limits={"http_max_conns_per_client": 0})
        clients = {name: self.connect(port, FILES) for name, port in PORTS.items()}
        counts = {name: sum(client.is_open for client in clients[name]) for name in PORTS}
        self.assertGreater(counts["http"], connections_allowed(FILES) // 2)
        self.assertLessEqual(sum(counts.values()), connections_allowed(FILES))
        self.assertEqual({client.received[:12] for client in clients["http"] if not client.is_open}, {b"HTTP/1.1 503"})
        for name, port in PORTS.items():
            self.assertGreater(counts[name], 1, name)
            next(client for client in clients[name] if client.is_open).transport.loseConnection()
            self.cluster.advance(0.1)
            self.assertEqual(sum(client.is_open for client in self.connect(port, 2)), 1, name)

    def test_refusedWithoutHandshake(self) -> None:
        """A connection above the limit for its address is closed, also if its TLS handshake never begins."""
        self.start(limits={"http_max_conns_per_client": 1})
        clients = self.connect(PORTS["https"], 3)
        self.cluster.advance(LINGER_SECONDS)
        self.assertEqual(sum(client.is_open for client in clients), 1)

    def test_grpcPerClient(self) -> None:
        """The gRPC ports share a limit for each address, which counts unfinished handshakes, and can be reloaded."""
        self.start(limits={"grpc_max_conns_per_client": 3})
        clients = [*self.connect(PORTS["grpc"], 2), *self.connect(PORTS["grpc_tls"], 2)]
        self.assertEqual([client.is_open for client in clients], [True, True, True, False])
        clients[2].transport.loseConnection()
        self.cluster.advance(0.1)
        self.assertEqual([client.is_open for client in self.connect(PORTS["grpc"], 2)], [True, False])
        server = self.cluster["server1"]
        server.configuration |= {"limits": {"grpc_max_conns_per_client": 0}}
        self.assertEqual(server.ask("PUT", "/v1/agent/reload").status, 200)
        self.assertEqual([client.is_open for client in self.connect(PORTS["grpc"], 2)], [True, True])
