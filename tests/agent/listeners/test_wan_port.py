"""The WAN port with unusual transports. L{tests.transports.test_single_port} uses whole agents."""

from unittest.mock import Mock

from twisted.internet.address import IPv4Address, UNIXAddress
from twisted.internet.protocol import Factory
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.listeners.wan_port import SinglePort
from txconsul.rpc.server_port_protocols import FirstByte

RPC = bytes([FirstByte.RPC])
ALLOWED = IPv4Address("TCP", "10.0.0.2", 1)


class FirstByteTests(SynchronousTestCase):
    def setUp(self):
        self.below, self.server_port = Mock(clock=Clock()), Mock(handshake_timeout=5)
        port = SinglePort(self.below, ["10.0.0.0/24"])
        port.server = Mock(port=self.server_port)
        port.listen("tcp:8302", Factory())

    def connect(self, peer):
        _, factory = self.below.listen.call_args.args
        connection = factory.buildProtocol(peer)
        connection.makeConnection(StringTransport(peerAddress=peer))
        return connection

    def test_emptyRead(self):
        """
        The shared WAN port ignores an empty read, and hands the connection to the RPC server when the first real byte
        arrives.
        """
        connection = self.connect(ALLOWED)
        connection.dataReceived(b"")
        connection.dataReceived(RPC)
        self.server_port.accept.assert_called_once()

    def test_dataAfterAbort(self):
        """
        The shared WAN port does not hand a connection to the RPC server if its first byte arrives after the handshake
        timeout.
        """
        connection = self.connect(ALLOWED)
        self.below.clock.advance(5)
        connection.dataReceived(RPC)
        self.server_port.accept.assert_not_called()

    def test_peerWithoutIPAddress(self):
        """A peer without an IP address is in none of the allowed networks, and is disconnected."""
        connection = self.connect(UNIXAddress("tunnel"))
        connection.dataReceived(RPC)
        self.assertEqual((connection.transport.disconnecting, self.server_port.accept.called), (True, False))
