"""A recursor with a link-local address, behind a fake socket."""

import socket
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.net.fake_pollers import Reactor
from txconsul.agent.listeners.dns import recursor_address
from txconsul.api.dns.exchanges import Exchanges
from txconsul.api.dns.message import A, Question
from txconsul.net.datagrams import UDPPort

QUERY = b"\0\0\1\0\0\1\0\0\0\0\0\0\1a\0\0\1\0\1"


class LinkLocalTests(SynchronousTestCase):
    def ask(self, recursor):
        self.socket, clock = Mock(family=socket.AF_INET6), Reactor()

        def datagrams(description, receiver):
            self.port = UDPPort(self.socket, receiver, clock)
            self.port.startListening()
            return succeed(self.port)

        exchanges = Exchanges(SimpleNamespace(clock=clock, datagrams=datagrams), Random(1))
        return exchanges.start(QUERY, Question((b"a",), A), recursor_address(recursor), True, 2)

    def test_interface(self):
        """The socket gets the number of the interface, which the zone has as a name or a number."""
        number, name = socket.if_nameindex()[0]
        for zone in name, number:
            self.ask(f"[fe80::1%{zone}]:5353")
            self.socket.connect.assert_called_once_with(("fe80::1", 5353, 0, number))

    def test_response(self):
        """A response is accepted, although its sender has no zone."""
        exchange = self.ask("fe80::1%1")
        response = exchange.packet[:2] + b"\x81" + exchange.packet[3:]
        self.socket.recvfrom.return_value = response, ("fe80::1", 53, 0, 1)
        self.port.doRead()
        self.assertEqual(self.successResultOf(exchange.result)[0], response)

    def test_missingInterface(self):
        """A query fails at once if the interface does not exist."""
        self.assertEqual(self.successResultOf(self.ask("fe80::1%missing0").result), "ConnectionRefusedError")
