"""The first byte of a connection."""

from typing import Any

from twisted.internet.address import IPv4Address
from twisted.internet.interfaces import IHalfCloseableProtocol
from twisted.internet.protocol import Protocol, connectionDone
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import implementer

from txconsul.rpc.server_port_protocols import FirstByte, ServerPort, ServerPortConnection


@implementer(IHalfCloseableProtocol)
class Inner(Protocol):
    """Records its calls."""

    def __init__(self, address: Any) -> None:
        self.address = address
        self.received = b""
        self.happened: list[str] = []

    def dataReceived(self, data: bytes) -> None:
        """See L{Protocol}."""
        self.received += data

    def readConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}."""
        self.happened.append("read ended")

    def writeConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}."""
        self.happened.append("lost")


class _TLS:
    """A port that requires TLS, has no certificate, and accepts others as servers unless a problem is given."""

    required = True
    incoming = insecure = None

    def __init__(self, problem: str = "") -> None:
        self.problem = problem

    def server_problem(self, connection: Any) -> str:
        """See L{PortTLS<txconsul.rpc.server_port_protocols.PortTLS>}."""
        return self.problem


class _Secure(StringTransport):
    """A transport inside TLS."""

    certificate: object = None

    def __init__(self) -> None:
        super().__init__(peerAddress=IPv4Address("TCP", "10.0.0.1", 4000))

    def getHandle(self) -> _Secure:
        """See L{twisted.protocols.tls.TLSMemoryBIOProtocol}."""
        return self

    def get_peer_certificate(self) -> object:
        """See L{OpenSSL.SSL.Connection}."""
        return self.certificate


class ServerPortTests(SynchronousTestCase):
    """The server port."""

    def setUp(self) -> None:
        """Create a port that serves byte 1."""
        self.clock = Clock()
        self.made: list[Inner] = []
        self.port = ServerPort(self.clock)
        self.port.protocols[FirstByte.RAFT] = self.make

    def make(self, address: Any) -> Inner:
        """Return an inner protocol."""
        self.made.append(Inner(address))
        return self.made[-1]

    def connect(self, host: str = "10.0.0.1") -> tuple[Any, StringTransport]:
        """Return a new connection."""
        address = IPv4Address("TCP", host, 4000)
        protocol: Any = self.port.buildProtocol(address)
        transport = StringTransport(peerAddress=address)
        if protocol is not None:
            protocol.makeConnection(transport)
        return protocol, transport

    def test_byteLeadsOn(self) -> None:
        """Everything after the first byte is passed to its protocol, including all events."""
        protocol, transport = self.connect()
        protocol.dataReceived(b"\x01ab")
        protocol.dataReceived(b"c")
        inner = self.made[0]
        self.assertEqual(inner.received, b"abc")
        self.assertIs(inner.transport, transport)
        self.assertEqual(inner.address.host, "10.0.0.1")
        protocol.readConnectionLost()
        protocol.connectionLost(connectionDone)
        self.assertEqual(inner.happened, ["read ended", "lost"])
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.assertFalse(self.port.connections)

    def test_unservedBytes(self) -> None:
        """An unknown or unsupported byte closes the connection; others continue."""
        for byte in (0, 2, 3, 6, 9, 10, 22, 71, 255):
            protocol, transport = self.connect()
            protocol.dataReceived(bytes([byte]) + b"rest")
            self.assertTrue(transport.disconnecting)
            protocol.dataReceived(b"\x01")
        self.assertEqual(self.made, [])
        self.connect()[0].dataReceived(b"\x01")
        self.assertEqual(len(self.made), 1)

    def test_refusedPeerDoesNotClose(self) -> None:
        """A refused connection is aborted if it is still open at the handshake's timeout."""
        protocol, transport = self.connect()
        protocol.dataReceived(b"\xff")
        self.clock.advance(5)
        self.assertTrue(transport.disconnected)

    def test_silence(self) -> None:
        """A connection without a first byte is closed after 5 seconds; after the byte, it may be idle for ever."""
        _, silent = self.connect()
        protocol, speaking = self.connect()
        protocol.dataReceived(b"\x01")
        self.clock.advance(4.9)
        self.assertFalse(silent.disconnecting)
        self.clock.advance(0.2)
        self.assertTrue(silent.disconnected)
        self.clock.advance(1000)
        self.assertFalse(speaking.disconnected)

    def test_silenceIsLogged(self) -> None:
        """Only a connection that has sent nothing is logged as silent."""
        self.connect("10.0.0.1")[0].dataReceived(b"\xff")
        self.connect("10.0.0.2")
        logged: list[str] = []
        self.patch(self.port.warnings, "warn", lambda key, text, peer: logged.append(peer))
        self.clock.advance(5)
        self.assertEqual(logged, ["10.0.0.2:4000"])

    def test_withoutHost(self) -> None:
        """Connections without a host, as over Unix sockets, do not share one limit."""
        self.port.connections_per_client_max = 1
        self.connect("")
        self.assertIsNotNone(self.connect("")[0])

    def test_connectionsPerClient(self) -> None:
        """
        The number of connections from one address is limited; other addresses are not affected, and a closed connection
        makes room.
        """
        self.port.connections_per_client_max = 2
        first, _ = self.connect()
        self.connect()
        self.assertIsNone(self.connect()[0])
        self.assertIsNotNone(self.connect("10.0.0.2")[0])
        first.connectionLost(connectionDone)
        self.assertIsNotNone(self.connect()[0])

    def inside(self, tls: _TLS) -> tuple[Any, _Secure]:
        """Return a new connection inside TLS."""
        self.port.tls = tls
        protocol, transport = ServerPortConnection(self.port, "", FirstByte.TLS, is_wan_port=False), _Secure()
        protocol.makeConnection(transport)
        return protocol, transport

    def test_tlsInsideTls(self) -> None:
        """TLS inside TLS is refused."""
        for kind in (b"\x03", b"\x07"):
            protocol, transport = self.inside(_TLS())
            protocol.dataReceived(kind)
            self.assertTrue(transport.disconnecting)
        self.assertEqual(self.made, [])

    def test_tlsRequired(self) -> None:
        """If TLS is required, all other protocols are refused outside it."""
        self.port.tls = _TLS()
        protocol, transport = self.connect()
        protocol.dataReceived(b"\x01")
        self.assertTrue(transport.disconnecting)
        self.assertEqual(self.made, [])
        self.inside(_TLS())[0].dataReceived(b"\x01")
        self.assertEqual(len(self.made), 1)

    def test_noCertificate(self) -> None:
        """Without a certificate, TLS is refused."""
        for kind in (b"\x03", b"\x07"):
            protocol, transport = self.connect()
            protocol.dataReceived(kind)
            self.assertTrue(transport.disconnecting)

    def test_serversOnly(self) -> None:
        """Inside TLS, a peer that is not verified as a server is refused for Raft, but accepted for RPC."""
        self.port.protocols[FirstByte.RPC] = self.make
        protocol, transport = self.inside(_TLS("for reasons"))
        protocol.dataReceived(b"\x01")
        self.assertTrue(transport.disconnecting)
        self.assertEqual(self.made, [])
        self.inside(_TLS("for reasons"))[0].dataReceived(b"\x00")
        self.assertEqual(len(self.made), 1)

    def test_insists(self) -> None:
        """
        C{close_anonymous_connections} closes plain connections in use and TLS connections without a client certificate.
        Those with a certificate, and those that have sent nothing yet, stay open.
        """
        served, silent = self.connect(), self.connect()
        served[0].dataReceived(b"\x01")
        known, anonymous = self.inside(_TLS()), self.inside(_TLS())
        known[1].certificate = object()
        for protocol, _ in (known, anonymous):
            protocol.dataReceived(b"\x01")
        self.port.close_anonymous_connections()
        self.assertEqual(
            [one[1].disconnected for one in (served, silent, known, anonymous)], [True, False, False, True]
        )

    def test_stop(self) -> None:
        """Stopping aborts all connections."""
        _, transport = self.connect()
        self.port.stop()
        self.assertTrue(transport.disconnected)
