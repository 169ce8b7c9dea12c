"""Connections through gateways that are slow, closed or wrong, and the limits of packets."""

from typing import Any

from twisted.internet.defer import CancelledError
from twisted.internet.protocol import Protocol

from tests.agent.certificates.issued import CA, MESH, shown
from tests.transports.tls.hosts import HostsTestCase, issue
from txconsul.metrics.metrics import Metrics
from txconsul.net.dialing import factory_for
from txconsul.net.tls.certificates import Identity
from txconsul.net.tls.contexts import server_options, wrap
from txconsul.transports import ServerName, TransportContext
from txconsul.transports.mesh_gateway import packets
from txconsul.transports.mesh_gateway.dialing import DIAL_SECONDS, NEXT_GATEWAY_SECONDS, GatewayDialer, NoRoute
from txconsul.transports.mesh_gateway.packets import PACKETS, PacketReceiver, PacketSender
from txconsul.transports.mesh_gateway.provider import MeshGatewayTransport

ONE = ServerName("one", "dc2")


class DialingTestCase(HostsTestCase):
    """Each gateway is the server itself."""

    def setUp(self) -> None:
        super().setUp()
        self.gateways: list[tuple[str, int]] = []
        self.received: list[bytes] = []
        self.below = self.wire.host("own", "10.0.0.1")
        self.context = TransportContext(
            link="wan",
            traffic="calls",
            datacenter="dc1",
            node_name="own",
            is_server=True,
            tls=self.tls(issue(CA, ["server.dc1.consul"])),
            metrics=Metrics(),
            gateways_to=lambda datacenter: self.gateways,
        )
        self.dialer = GatewayDialer(self.below, self.context)

    def gateway(self, identity: Identity | None = None, alpn: bytes = PACKETS) -> Any:
        """Add a gateway to the list, and return its host."""
        address = f"10.9.0.{len(self.gateways) + 1}"
        host = self.wire.host(address, address)
        identity = identity or shown(issue(CA, ["server.dc2.consul", "*.server.dc2.consul"]))
        factory = factory_for(lambda: PacketReceiver(self.clock, self.received.append, self.fail))
        host.listen(
            "tcp:8443", wrap(server_options(identity, verify_incoming=False, protocols=[alpn]), factory, self.clock)
        )
        self.gateways.append((address, 8443))
        return host


class DialingTests(DialingTestCase):
    """L{GatewayDialer}."""

    def dial(self, seconds: float = 0.5, server: ServerName = ONE) -> Any:
        """Start a connection, and advance the time."""
        dialing = self.dialer.dial(server, PACKETS, factory_for(Protocol))
        self.clock.advance(seconds)
        return dialing

    def test_failedGateways(self) -> None:
        """The next gateway is tried at once after a refusal, and soon after silence."""
        self.gateway().kill()
        self.gateway().kill(silent=True)
        self.gateway()
        unused = self.gateway()
        dialing = self.dial(NEXT_GATEWAY_SECONDS - 0.1)
        self.assertNoResult(dialing)
        self.clock.advance(0.5)
        self.assertEqual(self.successResultOf(dialing).transport.getPeer().host, "10.9.0.3")
        self.clock.advance(DIAL_SECONDS)
        self.assertEqual((len(self.below.streams), len(unused.streams)), (1, 0))

    def test_reasons(self) -> None:
        """Each gateway that leads to a wrong server, or to none, is in the error."""
        names = ["server.dc2.consul", "one.server.dc2.consul"]
        self.gateway(shown(issue(CA, ["server.dc2.consul", "two.server.dc2.consul"])))
        self.gateway(shown(issue(MESH, names)))
        self.gateway(alpn=b"h2")
        self.gateway().kill()
        self.gateway().kill(silent=True)
        error = self.failureResultOf(self.dial(DIAL_SECONDS + 1), NoRoute).getErrorMessage()
        invalid = "tls: failed to verify certificate: x509: certificate"
        self.assertEqual(
            error.removeprefix("no mesh gateway leads to one.server.dc2.consul: ").split("; "),
            [
                f"tcp 10.9.0.1:8443: {invalid} is not valid for one.server.dc2.consul",
                f"tcp 10.9.0.2:8443: {invalid} signed by unknown authority",
                "tcp 10.9.0.3:8443: the server does not accept consul/wan-gossip/packet",
                "dial tcp 10.9.0.4:8443: connect: connection refused",
                "dial tcp 10.9.0.5:8443: i/o timeout",
            ],
        )
        self.assertEqual(self.below.streams, {})

    def test_noGateway(self) -> None:
        """Dialing without any known gateway fails with an error that names the metadata C{consul-wan-federation=1}."""
        self.assertIn("consul-wan-federation=1", self.failureResultOf(self.dial(), NoRoute).getErrorMessage())

    def test_invalidName(self) -> None:
        """Dialing a node whose name is not a valid TLS server name fails with L{NoRoute}."""
        self.gateway()
        for node in ("caf\udce9", "a\0b", "x" * 300):
            self.failureResultOf(self.dial(server=ServerName(node, "dc2")), NoRoute)

    def test_cancel(self) -> None:
        """
        Cancelling a dial while the first gateway is silent fails it with L{CancelledError}, and the second gateway gets
        no connection.
        """
        self.gateway().kill(silent=True)
        other = self.gateway()
        dialing = self.dial(NEXT_GATEWAY_SECONDS - 0.1)
        dialing.cancel()
        self.failureResultOf(dialing, CancelledError)
        self.clock.advance(DIAL_SECONDS)
        self.assertEqual(other.streams, {})

    def test_noAddresses(self) -> None:
        """Connecting to a plain address through the mesh gateway transport fails with L{NoRoute}."""
        self.gateway()
        network = MeshGatewayTransport().network({}, self.below, self.context)
        self.failureResultOf(network.connect("tcp:10.9.0.1:8443", factory_for(Protocol)), NoRoute)


class PacketTests(DialingTestCase):
    """L{PacketSender}."""

    def setUp(self) -> None:
        super().setUp()
        self.sender = PacketSender(self.dialer)

    def test_waiting(self) -> None:
        """
        While a connection is being opened, only the newest C{WAITING_MAX} packets are kept and then delivered. The
        connection is closed once it is idle.
        """
        host = self.gateway()
        sent = [b"%d" % number for number in range(packets.WAITING_MAX + 5)]
        for data in sent:
            self.sender.send(ONE, data)
        self.clock.advance(1)
        self.assertEqual((self.received, len(host.streams)), (sent[5:], 1))
        self.clock.advance(packets.SENDER_IDLE_SECONDS)
        self.assertEqual((self.sender.connections, host.streams), ({}, {}))

    def test_stale(self) -> None:
        """
        If silent gateways delay the connection by 7 seconds, a packet from the start is dropped, and one sent 5 seconds
        later is delivered.
        """
        for _ in range(round(7 / NEXT_GATEWAY_SECONDS)):
            self.gateway().kill(silent=True)
        self.gateway()
        self.sender.send(ONE, b"old")
        self.clock.advance(5)
        self.sender.send(ONE, b"new")
        self.clock.advance(5)
        self.assertEqual(self.received, [b"new"])

    def test_manyServers(self) -> None:
        """When the limit of connections is reached, the least recently used one is closed for a new server."""
        self.patch(packets, "CONNECTIONS_MAX", 2)
        host = self.gateway()
        for node in "abac":
            self.sender.send(ServerName(node, "dc2"), b"x")
            self.clock.advance(1)
        self.assertEqual(([server.node for server in self.sender.connections], len(host.streams)), (["a", "c"], 2))

    def test_receiverDoesNotRead(self) -> None:
        """If a gateway stops reading while many large packets are sent, the sender gives up that connection."""
        host = self.gateway()
        self.sender.send(ONE, b"x")
        self.clock.advance(1)
        first = self.sender.connections[ONE]
        host.kill(silent=True)
        for _ in range(100):
            self.sender.send(ONE, bytes(60000))
        self.assertIsNot(self.sender.connections.get(ONE), first)
