"""One failed C{epoll_ctl} costs at most one connection."""

import contextlib
import errno
import os
import select
import socket
from itertools import count
from unittest import skipUnless

from twisted.internet.error import CannotListenError, ConnectError
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from txconsul.net import poller
from txconsul.net.connecting import ConnectionAttempt
from txconsul.net.connection_limit import ConnectionLimit
from txconsul.net.direct import ACCEPT_PAUSE_SECONDS, DirectNetwork
from txconsul.testing.contracts.streams import Collector


class _Pausing(Protocol):
    """An echo that makes the poller change what it waits for."""

    def dataReceived(self, data):
        self.transport.pauseProducing()
        self.transport.resumeProducing()
        self.transport.write(data)


class _Epoll:
    """A real epoll that calls C{before} ahead of each C{epoll_ctl}."""

    def __init__(self, epoll, before):
        self._epoll, self._before = epoll, before

    def __getattr__(self, name):
        if name in ("register", "modify", "unregister"):
            self._before()
        return getattr(self._epoll, name)


@skipUnless(hasattr(select, "epoll"), "this system has no epoll")
class FailedPollTests(SynchronousTestCase):
    """The agent's reactor and network, which every listener of an agent uses."""

    def setUp(self):
        from txconsul.system.epoll_reactor import AgentReactor

        self.now, self.calls_left = 100.0, -1
        self.reactor = AgentReactor(lambda: self.now)
        self.addCleanup(self.reactor._poller.close)
        self.addCleanup(self.reactor.waker.connectionLost, None)
        self.addCleanup(os.close, self.reactor._wake_ups)
        self.reactor._poller = _Epoll(self.reactor._poller, self.count_call)
        self.patch(poller, "open_epoll", lambda: _Epoll(select.epoll(), self.count_call))
        self.network = DirectNetwork(self.reactor)
        self.limit = ConnectionLimit("test", self.reactor, has_spare=lambda: True)
        self.readers = set(self.reactor.getReaders())

    def count_call(self):
        self.calls_left -= 1
        if self.calls_left == -1:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def run_until(self, is_done):
        for _ in range(1000):
            self.now += ACCEPT_PAUSE_SECONDS
            self.reactor.runUntilCurrent()
            if is_done():
                return
            self.reactor.doIteration(0.005)
        self.fail("it never happened")

    def listen(self):
        factory = self.limit.apply_to(Factory.forProtocol(_Pausing))
        port = self.successResultOf(self.network.listen("tcp:0:interface=127.0.0.1", factory))
        self.addCleanup(port.stopListening)
        return port

    def connect(self, port):
        return socket.create_connection(("127.0.0.1", port.getHost().port), 5)

    def echoes(self, client):
        client.send(b"a")
        self.run_until(lambda: select.select([client], [], [], 0)[0])
        with contextlib.suppress(ConnectionError):
            return client.recv(1) == b"a"
        return False

    def check_each_call(self):
        """Fail each call in turn, from the opening of a port to the end of its first connection."""
        for number in count():
            self.calls_left = number
            port = self.listen()
            with self.connect(port) as client:
                self.echoes(client)
            self.run_until(lambda: self.limit.count == 0)
            has_failed, self.calls_left = self.calls_left < 0, -1
            with self.connect(port) as client:
                self.assertTrue(self.echoes(client), number)
            self.run_until(lambda: self.limit.count == 0)
            port.stopListening()
            self.assertEqual(set(self.reactor.getReaders()), self.readers, number)
            if not has_failed:
                break
        self.assertGreater(number, 4)

    def test_ownEpoll(self):
        """
        Whichever call of C{epoll_ctl} fails, the port serves the next client, and its limit counts no ended connection.
        """
        self.check_each_call()

    def test_reactorsEpoll(self):
        """After a failed poll, the port serves the next client, also if the reactor watches each connection."""
        self.network = DirectNetwork(self.reactor, poller.ReactorPoller(self.reactor))
        self.check_each_call()

    def test_otherConnections(self):
        """An established connection keeps working when C{epoll_ctl} fails for another connection of its port."""
        port = self.listen()
        with self.connect(port) as first:
            self.assertTrue(self.echoes(first))
            for number in range(4):
                self.calls_left = number
                with self.connect(port) as second:
                    self.echoes(second)
                self.run_until(lambda: self.limit.count == 1)
                self.assertLess(self.calls_left, 0)
                self.assertTrue(self.echoes(first), number)
        self.run_until(lambda: self.limit.count == 0)

    def connect_with_failure(self):
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        self.calls_left, factory = 0, Factory.forProtocol(Collector)
        connected = self.network.connect(f"tcp:127.0.0.1:{listener.getsockname()[1]}", factory)
        self.run_until(lambda: connected.called and factory.numPorts == 0)
        return connected

    def test_outgoing(self):
        """
        If C{epoll_ctl} fails for a new outgoing connection, the caller gets its protocol, with a closed transport.
        """
        self.assertEqual(self.successResultOf(self.connect_with_failure()).transport.fileno(), -1)

    def test_attempt(self):
        """If C{epoll_ctl} fails for a connection attempt that has to wait, the attempt fails with C{ConnectError}."""
        connect = ConnectionAttempt._connect
        self.patch(ConnectionAttempt, "_connect", lambda attempt: connect(attempt) and False)
        self.failureResultOf(self.connect_with_failure(), ConnectError)

    def test_datagrams(self):
        """
        If C{epoll_ctl} fails for a new UDP socket, the caller gets C{CannotListenError} and the protocol is not left
        started.
        """
        self.calls_left, receiver = 0, DatagramProtocol()
        self.failureResultOf(self.network.datagrams("udp:0:interface=127.0.0.1", receiver), CannotListenError)
        self.assertEqual(receiver.numPorts, 0)
