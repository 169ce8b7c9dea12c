"""Outgoing TCP connections of the default network."""

import errno
import socket
from typing import Any
from unittest import mock

from twisted.internet.error import (
    ConnectBindError,
    ConnectingCancelledError,
    ConnectionRefusedError,
    NoProtocol,
    TimeoutError,
)
from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from tests.net.fake_pollers import Reactor
from tests.net.protocols import Nobody
from txconsul.net.connecting import ConnectionAttempt, parse_destination
from txconsul.net.direct import DirectNetwork


class ConnectingTests(SynchronousTestCase):
    """Real sockets, on a reactor that the test drives."""

    def setUp(self) -> None:
        self.reactor = Reactor()
        self.network = DirectNetwork(self.reactor)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(self.listener.close)
        self.description = f"tcp:127.0.0.1:{self.listener.getsockname()[1]}"

    def connect(self, factory: Any, options: str = "") -> Any:
        connected = self.network.connect(self.description + options, factory)
        self.assertNoResult(connected)
        return connected

    def finish(self) -> None:
        self.reactor.advance(0)
        for attempt in list(self.reactor.writers):
            attempt.doWrite()

    def assert_nothing_left(self, factory: Nobody) -> None:
        self.assertEqual((self.reactor.getDelayedCalls(), self.reactor.writers, factory.running), ([], set(), 0))

    def be_slow(self) -> None:
        """Let attempts wait for the socket, as those to other machines do."""
        connect = ConnectionAttempt._connect
        self.patch(ConnectionAttempt, "_connect", lambda attempt: connect(attempt) and False)

    def test_connected(self) -> None:
        """
        A new connection has C{TCP_NODELAY} and keeps its factory started until it ends, whether it connects at once or
        later.
        """
        for _ in "at once", "after a wait":
            factory = Factory.forProtocol(Protocol)
            connected = self.connect(factory, ":bindAddress=127.0.0.1")
            self.finish()
            transport = self.successResultOf(connected).transport
            self.assertTrue(transport.getTcpNoDelay())
            self.assertEqual((transport.getPeer().port, factory.numPorts), (self.listener.getsockname()[1], 1))
            transport.loseConnection()
            self.reactor.advance(0)
            self.assertEqual((factory.numPorts, self.reactor.readers, self.reactor.getDelayedCalls()), (0, set(), []))
            self.be_slow()

    def test_connectedToItself(self) -> None:
        """A socket that has got the port of its destination as its own is replaced."""
        looped, replacement = mock.MagicMock(), mock.MagicMock()
        looped.connect_ex.return_value, looped.getsockname.return_value = 0, self.listener.getsockname()
        replacement.connect_ex.return_value = replacement.getsockopt.return_value = errno.ECONNREFUSED
        with mock.patch("socket.socket", side_effect=[looped, replacement]):
            connected = self.connect(Nobody())
        self.finish()
        self.failureResultOf(connected, ConnectionRefusedError)

    def test_errors(self) -> None:
        """
        A missing protocol, a source address that cannot be bound and a closed port fail with Twisted's errors, and
        leave no timer or descriptor behind.
        """
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            for description, error in (
                (self.description, NoProtocol),
                (f"{self.description}:bindAddress=192.0.2.1", ConnectBindError),
                (f"tcp:127.0.0.1:{closed.getsockname()[1]}", ConnectionRefusedError),
            ):
                self.description, factory = description, Nobody()
                connected = self.connect(factory)
                self.finish()
                self.failureResultOf(connected, error)
                self.assert_nothing_left(factory)

    def test_laterResult(self) -> None:
        """
        An attempt keeps waiting while its socket says that connecting is in progress, and fails when it reports a
        refusal.
        """
        results = iter([errno.EINPROGRESS, errno.EALREADY, errno.EALREADY, errno.ECONNREFUSED])
        with mock.patch.object(socket.socket, "connect_ex", lambda *_: next(results)):
            connected = self.connect(factory := Nobody())
            self.finish()
            self.assertNoResult(connected)
            self.finish()
        self.failureResultOf(connected, ConnectionRefusedError)
        self.assert_nothing_left(factory)

    def test_timeout(self) -> None:
        """An attempt ends after the timeout of the endpoint string."""
        self.be_slow()
        connected = self.connect(factory := Nobody(), ":timeout=7")
        self.reactor.advance(7)
        self.failureResultOf(connected, TimeoutError)
        self.assert_nothing_left(factory)

    def test_cancelled(self) -> None:
        """A cancelled attempt builds no protocol."""
        for _ in "at once", "after a wait":
            connected = self.connect(factory := Nobody())
            connected.cancel()
            self.failureResultOf(connected, ConnectingCancelledError)
            self.assert_nothing_left(factory)
            self.be_slow()

    def test_others(self) -> None:
        """
        C{parse_destination} returns C{None} for a host name, an IPv6 zone, an unknown argument, an invalid string and
        TLS.
        """
        for description in (
            "tcp:localhost:80",
            r"tcp:fe80\:\:1%lo:80",
            "tcp:127.0.0.1:80:other=1",
            "tcp:127.0.0.1:65536",
            "tcp:127.0.0.1",
            r"tcp:127.0.0.1:80:bindAddress=\:\:1",
            "tls:127.0.0.1:80",
        ):
            self.assertIsNone(parse_destination(description), description)
