"""The WebSocket transport: txconsul's contract, and handshakes with other programs."""

from twisted.internet.error import ConnectError
from twisted.internet.protocol import Factory, connectionDone
from twisted.internet.task import Clock
from twisted.internet.testing import AccumulatingProtocol, StringTransport
from twisted.plugins.txconsul_example_websocket import WebSocketTransport
from twisted.trial.unittest import TestCase
from txconsul_example.websocket import HANDSHAKE_BYTES_MAX, ClientFactory, ServerFactory

from txconsul.testing.contracts import TransportContract

HEADERS = (
    b"GET / HTTP/1.1\r\nHost: one\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
)


class WANTests(TransportContract, TestCase):
    links = ["wan"]
    options = {"path": "/txconsul"}
    bad_options = [{"path": "txconsul"}]

    def make_provider(self):
        return WebSocketTransport()


class AllLinksTests(WANTests):
    links = ["lan", "rpc", "wan"]


class HandshakeTests(TestCase):
    def setUp(self):
        self.tcp, self.inner = StringTransport(lenient=True), AccumulatingProtocol()
        self.tcp.unregisterProducer = lambda: None  # Autobahn calls it without a producer

    def serve(self, data):
        inner = Factory()
        inner.buildProtocol = lambda address: self.inner
        server = ServerFactory(inner, Clock()).buildProtocol(None)
        server.makeConnection(self.tcp)
        server.dataReceived(data)

    def test_messageIsNotCollected(self):
        self.serve(HEADERS + b"\r\n" + b"\x82\xfe\xff\xff\0\0\0\0" + b"start")
        self.assertEqual(self.inner.data, b"start")

    def test_browserIsRefused(self):
        self.serve(HEADERS + b"Origin: https://page.example\r\n\r\n")
        self.assertIn(b"HTTP/1.1 403", self.tcp.value())

    def test_longHandshakeIsRefused(self):
        self.serve(HEADERS + b"x" * HANDSHAKE_BYTES_MAX)
        self.assertTrue(self.tcp.disconnecting)

    def test_innerProtocolCanEndAHandshake(self):
        self.serve(HEADERS)
        self.assertFalse(self.tcp.disconnecting)
        self.inner.transport.abortConnection()
        self.assertTrue(self.tcp.disconnecting)

    def test_errorHasTheStatusOfAProxy(self):
        client = ClientFactory("ws://one/", reactor=Clock()).buildProtocol(None)
        client.makeConnection(self.tcp)
        client.dataReceived(b"HTTP/1.1 502 Bad Gateway\r\n\r\n")
        client.connectionLost(connectionDone)
        self.assertIn("502", self.failureResultOf(client.opened, ConnectError).getErrorMessage())
