"""What a server port accepts from other datacenters, and which servers are trusted there."""

from typing import Any

from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from tests import slow
from tests.agent.certificates.issued import CA, MESH, shown
from tests.transports.mesh_gateway.datacenters import FederationTestCase
from tests.transports.tls.hosts import issue
from txconsul.net.dialing import factory_for
from txconsul.net.grpc.client import CallFailed, SingleCall
from txconsul.net.grpc.server import StatusCode
from txconsul.net.tls.certificates import Identity
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.transport import TLSTransport
from txconsul.transports.mesh_gateway.packets import LENGTH, PACKET_BYTES_MAX, PACKETS, RECEIVER_IDLE_SECONDS

SERVER = ["server.dc3.consul", "one.server.dc3.consul"]
MULTIPLEX = b"consul/rpc-multi"
SERVICE_ID = "spiffe://11111111-2222-3333-4444-555555555555.consul/ns/default/dc/dc1/svc/web"


class Client(Protocol):
    """Knows whether it is still connected."""

    transport: Any

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = False


@slow
class ServerPortTests(FederationTestCase):
    """The server does not verify its own agents, and has no gateways configured."""

    def setUp(self) -> None:
        super().setUp()
        self.prepare(servers=1)
        del self.cluster.agents["dc2-server1"]
        self.server = self.cluster["server1"]
        self.server.configuration |= {"connect": {}, "limits": {"rpc_max_conns_per_client": 3}}
        self.server.configuration["tls"]["internal_rpc"] |= {"verify_incoming": False, "verify_server_hostname": False}
        self.cluster.start()

    def connect(self, alpn: bytes | None, identity: Identity | None = None, protocol: Any = None) -> Any:
        """Connect to the server port as a gateway's client does."""
        identity = identity or shown(issue(CA, SERVER), CA)
        creator = ClientTLS(identity, protocols=[alpn] if alpn else []).creator("server1.server.dc1.consul")
        protocol = protocol or Client()
        self.open(TLSTransport(creator, protocol, is_client=True))
        return protocol

    def open(self, protocol: Any) -> None:
        """Connect without TLS."""
        self.cluster.client.connect(f"tcp:{self.server.address}:8300", factory_for(lambda: protocol))
        self.cluster.advance(0.5)

    def assertClosed(self, client: Client, why: str) -> None:
        """The connection is closed, and the log says why."""
        self.cluster.advance(0.5)
        self.assertFalse(client.connected)
        self.assertTrue(self.logged(why), self.logged("WAN federation"))

    def test_certificates(self) -> None:
        """
        The server port accepts a connection with a server's certificate. A connection with none, with a client agent's,
        with one of an unknown CA or with one of the mesh is closed, and the log says why.
        """
        self.assertTrue(self.connect(MULTIPLEX).connected)
        for identity, why in (
            (shown(issue(CA, SERVER), CA)._replace(chain=(), key=None), "peer did not return a certificate"),
            (shown(issue(CA, ["client.dc3.consul"]), CA), "not valid for server.<datacenter>.consul"),
            (shown(issue(MESH, SERVER), CA), "signed by unknown authority"),
            (shown(issue(CA, SERVER, SERVICE_ID), CA), "certificate is of the service mesh"),
        ):
            self.assertClosed(self.connect(MULTIPLEX, identity), why)

    def test_protocols(self) -> None:
        """Raft is not served, not even to a server of this datacenter."""
        own = shown(issue(CA, ["server.dc1.consul"]), CA)
        for alpn in (b"consul/raft", b"consul/raft-forwarding", None):
            self.assertClosed(self.connect(alpn, own), "it asks for no protocol that is served here")

    def test_grpc(self) -> None:
        """
        A connection with the ALPN protocol C{consul/rpc-grpc} is served as gRPC: an unknown method gets the status
        C{UNIMPLEMENTED}.
        """
        call = SingleCall("/unknown.Service/Method", "server", lambda call: None)
        self.connect(b"consul/rpc-grpc", protocol=call)
        self.assertEqual(self.failureResultOf(call.ended, CallFailed).value.status, StatusCode.UNIMPLEMENTED)

    def test_connectionLimit(self) -> None:
        """
        The limit of three connections applies to each remote server by its certificate's name, although all come from
        one address. Closing a connection makes room for a new one.
        """
        first = [self.connect(MULTIPLEX) for _ in range(3)]
        self.assertClosed(self.connect(MULTIPLEX), "one.server.dc3.consul through 10.255.0.1")
        other = self.connect(MULTIPLEX, shown(issue(CA, ["server.dc3.consul", "two.server.dc3.consul"]), CA))
        self.assertTrue(all(client.connected for client in (*first, other)))
        first[0].transport.abortConnection()
        self.cluster.advance(0.5)
        self.assertTrue(self.connect(MULTIPLEX).connected)

    def test_slowHandshake(self) -> None:
        """A connection that does not finish its TLS handshake within 5 seconds is closed, and the log says why."""
        client = Client()
        self.open(client)
        client.transport.write(b"\x16\x03\x01")
        self.cluster.advance(5)
        self.assertClosed(client, "the TLS handshake takes too long")

    def test_packets(self) -> None:
        """Packets are delivered however their bytes arrive. A connection without packets is closed."""
        client = self.connect(PACKETS)
        for byte in 2 * (LENGTH.pack(3) + b"abc"):
            client.transport.write(bytes([byte]))
            self.cluster.advance(0.01)
        self.assertEqual(self.server.agent.pools.wan.counts["udp.received"], 6)  # type: ignore[union-attr]
        self.cluster.advance(RECEIVER_IDLE_SECONDS - 1)
        self.assertTrue(client.connected)
        self.cluster.advance(2)
        self.assertFalse(client.connected)

    def test_packetSize(self) -> None:
        """
        A connection that announces a gossip packet of 0 bytes, or of more than C{PACKET_BYTES_MAX}, is closed before
        any content arrives.
        """
        for size in (0, PACKET_BYTES_MAX + 1):
            client = self.connect(PACKETS)
            client.transport.write(LENGTH.pack(size))
            self.assertClosed(client, f"a gossip packet has {size} bytes")

    def test_withoutWANPool(self) -> None:
        """A server whose WAN gossip port is disabled closes a connection for gossip packets, and logs why."""
        self.server.kill()
        self.server.configuration["ports"] = {"serf_wan": -1}
        self.cluster.start()
        self.assertClosed(self.connect(PACKETS), "the WAN pool is not open")

    def test_withoutCertificate(self) -> None:
        """
        A server without TLS settings closes a TLS connection from another datacenter, and logs that it has no
        certificate or no CA.
        """
        self.server.kill()
        del self.server.configuration["tls"]
        self.cluster.start()
        self.assertClosed(self.connect(MULTIPLEX), "this server has no certificate or no CA")
