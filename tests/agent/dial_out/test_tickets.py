"""Connections that bring a ticket to a server port."""

from twisted.internet.address import IPv4Address
from twisted.internet.defer import CancelledError
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests.net.protocols import Side
from txconsul.agent.dial_out.targets import NoWay
from txconsul.agent.dial_out.tickets import ArrivingTicket, ExpectedTickets
from txconsul.rpc.server_port_protocols import HANDSHAKE_TIMEOUT, FirstByte, ServerPort

SITE = IPv4Address("TCP", "192.0.2.1", 40000)
TICKET = "a" * 32
FIRST_BYTE = bytes([FirstByte.TICKET])


class ArrivingTicketTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.tickets, self.side = Clock(), ExpectedTickets(), Side()
        self.port = port = ServerPort(self.clock, connections_per_client_max=2)
        port.dial_out = lambda one: ArrivingTicket(self.tickets, self.clock, lambda: port.stop_counting(one))
        port.expected_from = self.tickets.count_from

    def expect(self, ticket=TICKET):
        return self.tickets.expect(ticket, SITE.host, self.side, {})

    def arrive(self, *pieces):
        """Return the transport of a new connection that sends some data; None if it is refused."""
        if (protocol := self.port.buildProtocol(SITE)) is None:
            return None
        protocol.makeConnection(transport := StringTransport(peerAddress=SITE))
        for piece in pieces:
            protocol.dataReceived(piece)
        return transport

    def test_anyCut(self):
        """The protocol gets exactly what follows the ticket, wherever the bytes are cut."""
        data = FIRST_BYTE + TICKET.encode() + b"hello"
        for cut in range(len(data)):
            self.side = Side()
            arrived = self.expect()
            self.arrive(data[:cut], data[cut:])
            self.successResultOf(arrived)
            self.assertEqual(self.side.data, b"hello")

    def test_invalid(self):
        """A used, a cancelled and an unknown ticket are closed without a byte."""
        self.expect()
        self.arrive(FIRST_BYTE + TICKET.encode())
        cancelled = self.expect("b" * 32)
        cancelled.cancel()
        self.failureResultOf(cancelled, CancelledError)
        self.port.connections_per_client_max = 0
        for ticket in (TICKET.encode(), b"b" * 32, b"\xff" * 32):
            transport = self.arrive(FIRST_BYTE + ticket)
            self.assertEqual((transport.disconnecting, transport.value()), (True, b""))

    def test_incomplete(self):
        """A connection with a part of a ticket is closed after five seconds."""
        transport = self.arrive(FIRST_BYTE, b"aaaa")
        self.clock.advance(HANDSHAKE_TIMEOUT)
        self.assertTrue(transport.disconnecting)

    def test_expectedTwice(self):
        """A second control connection cannot take over a ticket."""
        self.expect()
        self.assertRaises(NoWay, self.expect)

    def test_raisesLimit(self):
        """Each expected ticket raises the limit of its address by one."""
        for digit in "abc":
            self.expect(digit * 32)
        self.assertEqual([self.arrive() is not None for _ in range(6)], [True] * 5 + [False])

    def test_leavesLimit(self):
        """A connection with a valid ticket no longer counts for its address."""
        for digit in "abc":
            self.expect(digit * 32)
            self.arrive(FIRST_BYTE + digit.encode() * 32)
        self.assertEqual([self.arrive() is not None for _ in range(3)], [True, True, False])
