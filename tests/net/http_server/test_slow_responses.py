"""The time limits for the arrival of a request never cut its response."""

from itertools import product

from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import INegotiated
from zope.interface import implementer

from tests import slow
from tests.net.http_server.connected import Case, Transport, get


@implementer(INegotiated)
class SecureTransport(Transport):
    negotiatedProtocol = None


@slow
class SlowResponseTests(Case):
    def test_firstRequest(self):
        """
        The first request of a connection gets its response even if that takes 400 seconds. The test covers TLS and
        plain connections, keep-alive and close, and requests that arrive in two pieces.
        """
        endings = ((b"1.1", b"keep-alive"), (b"1.1", b"close"), (b"1.0", b"close"))
        wrong = []
        for case in product((Transport, SecureTransport), (b"/wait", b"/stream"), endings, (0, 9, -1)):
            make_transport, target, (version, connection), cut = case
            request = get(target, b"Connection: " + connection, b"Content-Length: 2", version=version) + b"{}"
            self.application.pieces = iter([late := Deferred()])
            protocol = self.factory.buildProtocol(IPv4Address("TCP", "10.0.0.1", 5))
            protocol.makeConnection(transport := make_transport())
            for piece in filter(None, (request[:cut], request[cut:])):
                protocol.dataReceived(piece)
            self.clock.pump([1] * 400)
            self.application.answer(target) if target == b"/wait" else late.callback(target)
            self.clock.advance(0)
            if transport.aborted or target not in transport.value() or b" 408 " in transport.value():
                wrong.append(case)
            self.close(protocol)
        self.assertEqual(wrong, [])
