"""Every port of an agent has its own connection limit."""

import re
from typing import Any

from twisted.internet.protocol import Factory

from tests import slow
from tests.agent.certificates.issued import SERVER, Files
from tests.net.protocols import Idle
from txconsul.net.connection_limit import connections_allowed
from txconsul.net.dialing import DialTarget, OutgoingTLS, TLSOptions, dial
from txconsul.net.http_server import reserve
from txconsul.net.http_server.reserve import RESERVED_CONNECTIONS, RESERVED_SECONDS
from txconsul.testing import MemoryCluster, memory_agent

FILES = 256
PROBE = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"
PORTS = {"http": 8500, "https": 8501, "grpc": 8502, "grpc_tls": 8503, "dns": 8600, "server": 8300, "serf_lan": 8301}


@slow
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
        """Open idle connections, and return those first that stay open. They arrive in any order."""
        clients: list[Idle] = []
        for _ in range(count):
            address = f"tcp:{self.cluster['server1'].address}:{port}"
            self.cluster.client.connect(address, Factory.forProtocol(Idle)).addCallback(clients.append)
        self.cluster.advance(0.1)
        return sorted(clients, key=lambda client: not client.is_open)

    @slow
    def test_allPorts(self) -> None:
        """With all ports full, descriptors remain, and each port has got its share. Closed connections make room."""
        self.start(limits={"http_max_conns_per_client": 0})
        self.patch(reserve, "RESERVED_CONNECTIONS", 0)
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
        self.cluster.advance(2 * RESERVED_SECONDS)
        self.assertEqual(sum(client.is_open for client in clients), 1)

    def statuses(self, *pieces: bytes) -> list[bytes]:
        """Send bytes on a new connection, which must then be closed. Return the statuses of the responses."""
        [client] = self.connect(PORTS["http"], 1)
        for piece in pieces:
            client.transport.write(piece)
            self.cluster.advance(0.01)
        self.assertFalse(client.is_open)
        return re.findall(rb"HTTP/1.1 (\d+)", client.received)

    def test_livez(self) -> None:
        """
        When the HTTP port is at its limit per client or in total, C{/livez} is still served, even though idle
        connections fill the reserve. Other requests are refused, and the idle reserved connections are closed later.
        """
        other = b"GET /v1/agent/self HTTP/1.1\r\nHost: a\r\n\r\n"
        for limit, refusal in ((3, b"429"), (0, b"503")):
            self.start(limits={"http_max_conns_per_client": limit})
            clients = self.connect(PORTS["http"], FILES)
            with_reserve = sum(client.is_open for client in clients)
            self.assertEqual(self.statuses(PROBE[:7], PROBE[7:] + other), [b"200"])
            for request in (other, PROBE.replace(b"z", b"z/../v1/agent/self"), b"GET /livez?" + b"a" * 9000):
                self.assertEqual(self.statuses(request), [refusal])
            self.cluster.advance(RESERVED_SECONDS)
            self.assertEqual(with_reserve - sum(client.is_open for client in clients), RESERVED_CONNECTIONS)

    def test_livezWithTLS(self) -> None:
        """A probe also passes with TLS, and unfinished handshakes take no more files than the reserve has."""
        self.start(limits={"http_max_conns_per_client": 0})
        clients = self.connect(PORTS["https"], FILES)
        with_reserve = sum(client.is_open for client in clients)
        target = DialTarget(self.cluster["server1"].address, PORTS["https"], TLSOptions(OutgoingTLS(), verify=False))
        probe = self.cluster.result(dial(self.cluster.client, target, Factory.forProtocol(Idle), 1))
        probe.transport.write(PROBE)
        self.cluster.advance(2 * RESERVED_SECONDS)
        self.assertEqual(probe.received[:12], b"HTTP/1.1 200")
        self.assertEqual(with_reserve - sum(client.is_open for client in clients), RESERVED_CONNECTIONS)

    def test_blockedLivez(self) -> None:
        """The reserve does not serve a path that is blocked."""
        self.start(limits={"http_max_conns_per_client": 1}, http_config={"block_endpoints": ["/livez"]})
        self.connect(PORTS["http"], 1)
        self.assertEqual(self.statuses(PROBE), [b"403"])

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
