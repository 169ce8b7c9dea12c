"""A caller sends its data and closes before the proxy has connected to the program."""

from functools import partial
from unittest import mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.proxy.relay import AcceptedTLSRelay
from txconsul.errors import PermissionDenied
from txconsul.net.relay import RelayProtocol


class _Transport(StringTransport):
    """Ignores data after its close, and stops a new producer then, as TLS does."""

    def write(self, data: bytes) -> None:
        if not self.disconnecting:
            super().write(data)

    def registerProducer(self, producer, streaming) -> None:
        super().registerProducer(producer, streaming)
        if self.disconnecting:
            producer.stopProducing()

    def stopProducing(self) -> None:
        self.loseConnection()


class EarlyCloseTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.connecting: Deferred[RelayProtocol] = Deferred()
        self.released: list[object] = []
        self.caller, self.program = _Transport(lenient=True), _Transport(lenient=True)
        self.onward = RelayProtocol()
        self.onward.makeConnection(self.program)

        async def connect(transport: object) -> RelayProtocol:
            return await self.connecting

        timeout = partial(Clock().callLater, 10)
        self.relay = AcceptedTLSRelay("inbound", mock.MagicMock(), connect, mock.Mock(), timeout, self.released.append)
        self.relay.makeConnection(self.caller)
        self.relay.handshakeCompleted()

    def test_closing(self) -> None:
        """
        If the caller's connection is closing when the proxy reaches the program, the program still gets the caller's
        data, and its connection is then closed.
        """
        self.relay.dataReceived(b"hello")
        self.caller.loseConnection()
        self.connecting.callback(self.onward)
        self.assertEqual((self.program.value(), self.program.disconnecting), (b"hello", True))

    def test_closed(self) -> None:
        """
        If the caller's connection has ended before the proxy reaches the program, the program still gets the caller's
        data, and its connection is then closed.
        """
        self.relay.dataReceived(b"hello")
        self.relay.connectionLost()
        self.connecting.callback(self.onward)
        self.assertEqual((self.program.value(), self.program.disconnecting), (b"hello", True))

    def test_releasedAfterAttempt(self) -> None:
        """A connection that ends early is released only after the attempt to connect, which may still admit it."""
        self.relay.dataReceived(b"hello")
        self.relay.connectionLost()
        self.assertEqual(self.released, [])
        self.connecting.errback(PermissionDenied("web may not come in"))
        self.assertEqual(self.released, [self.caller])

    def test_withoutData(self) -> None:
        """
        If the caller disconnects without sending data, the attempt to connect to the program is cancelled, and the
        caller's connection is released.
        """
        self.relay.connectionLost()
        self.assertEqual((self.connecting.called, self.released), (True, [self.caller]))
