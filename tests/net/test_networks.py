"""The behaviour of every INetwork, for each provider."""

import errno
import os
import socket
from random import Random
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.error import CannotListenError, ConnectionDone, ConnectionLost
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.net.protocols import Nobody
from txconsul.errors import CallLost
from txconsul.language.endpoint_strings import parse_description
from txconsul.metrics.entrances import Entrances
from txconsul.net.connection_limit import ConnectionLimit
from txconsul.net.direct import ACCEPT_PAUSE_SECONDS, TURN_ACCEPTS_MAX, DirectNetwork, DirectPort
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import HTTPFactory
from txconsul.net.listeners import open_listener
from txconsul.net.memory import Wire
from txconsul.net.poller import ReactorPoller
from txconsul.net.reactor import ReactorNetwork
from txconsul.records.operator.entrances import CONNECTIONS
from txconsul.testing.contracts.networks import NetworkContract, SocketContract
from txconsul.testing.contracts.streams import Collector, Echo


class MemoryNetworkTests(NetworkContract, TestCase):
    """In memory, here on the reactor's time."""

    def make_network(self) -> Any:
        return Wire(reactor, Random(1)).host("a", "10.0.0.1", "fd00::1")


class DirectNetworkTests(SocketContract, TestCase):
    """By descriptors of our own, below an epoll of our own."""

    def make_network(self) -> Any:
        return DirectNetwork(reactor)

    async def test_ipv6(self) -> None:
        """IPv6 addresses are listened on, too."""
        if not socket.has_ipv6:
            self.skipTest("no IPv6")
        network = self.make_network()
        try:
            port = await self.listen(network, r"tcp6:0:interface=\:\:1", Factory.forProtocol(Echo))
        except CannotListenError:
            self.skipTest("no IPv6 here")
        client = await network.connect(rf"tcp:\:\:1:{port.getHost().port}", Factory.forProtocol(Collector))
        client.transport.write(b"bye")
        data = await client.ended
        self.assertEqual(data, b"bye")

    async def test_cutResponse(self):
        """A body that only the end of the connection delimits ends with a reset if it is cut, and only then."""

        def body(is_cut):
            yield b"begin"
            if is_cut:
                raise CallLost()

        network = self.make_network()
        factory = HTTPFactory(lambda request: HTTPResponse(200, b"", body(request.target == b"/cut")), network.clock)
        port = await self.listen(network, "tcp:0:interface=127.0.0.1", factory)
        for target, reason in ((b"/cut", ConnectionLost), (b"/whole", ConnectionDone)):
            client = await network.connect(f"tcp:127.0.0.1:{port.getHost().port}", Factory.forProtocol(Protocol))
            lost = Deferred()
            client.connectionLost = lost.errback
            client.transport.write(b"GET %b HTTP/1.0\r\n\r\n" % target)
            await self.assertFailure(lost, reason)
        await factory.stop(5.0)

    async def test_pollerPerPort(self) -> None:
        """Each port has its own poller, so the connections of one do not wait behind those of another."""
        network = self.make_network()
        first = await self.listen(network, "tcp:0:interface=127.0.0.1", Factory.forProtocol(Echo))
        second = await self.listen(network, "tcp:0:interface=127.0.0.1", Factory.forProtocol(Echo))
        self.assertIsNot(first._poller, second._poller)

    async def test_early(self) -> None:
        """
        A client that connects to an already open socket before the network exists is served once the network listens.
        """
        listener = open_listener("127.0.0.1", 0)
        number = listener.getsockname()[1]
        client = await ReactorNetwork(reactor).connect(f"tcp:127.0.0.1:{number}", Factory.forProtocol(Collector))
        client.transport.write(b"bye")
        description = f"tcp:{number}:interface=127.0.0.1"
        network = DirectNetwork(reactor, early={description: listener})
        await self.listen(network, description, Factory.forProtocol(Echo))
        data = await client.ended
        self.assertEqual(data, b"bye")

    async def test_staleSocket(self) -> None:
        """A unix socket that a killed process left behind is replaced; a file is not."""
        path = os.path.relpath(self.mktemp())
        with socket.socket(socket.AF_UNIX) as left:
            left.bind(path)
        await self.listen(self.make_network(), f"unix:{path}", Factory.forProtocol(Echo))
        other = os.path.relpath(self.mktemp())
        with open(other, "w"):
            pass
        await self.assertFailure(
            self.make_network().listen(f"unix:{other}", Factory.forProtocol(Echo)), CannotListenError
        )
        self.assertTrue(os.path.exists(other))

    async def test_others(self) -> None:
        """Listening with an unknown or malformed endpoint string fails with C{ValueError}."""
        await self.assertFailure(self.make_network().listen("nonsense:1", Factory.forProtocol(Echo)), ValueError)
        await self.assertFailure(self.make_network().listen("tcp:x", Factory.forProtocol(Echo)), ValueError)
        await self.assertFailure(self.make_network().listen("tcp", Factory.forProtocol(Echo)), ValueError)


class DirectOnReactorTests(SocketContract, TestCase):
    """By descriptors of our own, each on the reactor."""

    def make_network(self) -> Any:
        return DirectNetwork(reactor, ReactorPoller(reactor))


class ReactorNetworkTests(SocketContract, TestCase):
    """By Twisted's endpoints."""

    def make_network(self) -> Any:
        return ReactorNetwork(reactor)


class Listener:
    """A listening socket with given results of accept."""

    family = socket.AF_INET

    def __init__(self, outcomes: list[Any]) -> None:
        self.outcomes = outcomes
        self.closed = False

    def accept(self) -> Any:
        if not self.outcomes:
            raise BlockingIOError
        outcome = self.outcomes.pop(0)
        if isinstance(outcome, OSError):
            raise outcome
        return outcome

    def fileno(self) -> int:
        return -1 if self.closed else 99

    def close(self) -> None:
        self.closed = True


class AcceptTests(SynchronousTestCase):
    """Accepting, without a reactor."""

    def setUp(self) -> None:
        self.readers: set[Any] = set()
        self.clock: Any = Clock()
        self.clock.addReader = self.readers.add
        self.clock.removeReader = self.readers.discard
        self.factory = Nobody()

    def port(self, outcomes: list[Any]) -> DirectPort:
        listener: Any = Listener(outcomes)
        port = DirectPort(listener, self.factory, self.clock, ReactorPoller(self.clock))
        port.startListening()
        return port

    def connected(self) -> tuple[socket.socket, tuple[str, int]]:
        listener = socket.create_server(("127.0.0.1", 0))
        client = socket.create_connection(listener.getsockname())
        self.addCleanup(client.close)
        accepted = listener.accept()
        listener.close()
        return accepted

    def test_many(self) -> None:
        """The number of connections that are accepted in a turn is limited."""
        port = self.port([self.connected() for _ in range(TURN_ACCEPTS_MAX + 3)])
        port.doRead()
        self.assertEqual(self.factory.offered, TURN_ACCEPTS_MAX)
        port.doRead()
        self.assertEqual(self.factory.offered, TURN_ACCEPTS_MAX + 3)

    def test_exhausted(self) -> None:
        """Without free file descriptors, the port logs this, waits for a while, and continues."""
        port = self.port([OSError(errno.EMFILE, "Too many open files"), self.connected()])
        port.doRead()
        self.assertEqual(self.readers, set())
        self.assertEqual(self.factory.offered, 0)
        self.clock.advance(ACCEPT_PAUSE_SECONDS)
        self.assertEqual(self.readers, {port})
        port.doRead()
        self.assertEqual(self.factory.offered, 1)

    def test_exhaustedForLong(self) -> None:
        """
        A lack of file descriptors is reported as a failure of the entrance after six failed accepts, and not before.
        """
        entrances = Entrances(self.clock.seconds)
        limit = ConnectionLimit("HTTP", self.clock, has_spare=lambda: True, entrance=entrances[CONNECTIONS])
        self.factory = limit.apply_to(self.factory)  # type: ignore[assignment]
        port = self.port([OSError(errno.EMFILE, "Too many open files")] * 6)
        for _ in range(6):
            self.assertEqual(entrances.failures(), [])
            port.doRead()
            self.clock.advance(ACCEPT_PAUSE_SECONDS)
        [failure] = entrances.failures()
        self.assertEqual((failure.kind, failure.subjects, failure.percentage), ("connections.files", ("HTTP",), 100))

    def test_goneBefore(self) -> None:
        """A port accepts the next connection after one that was aborted before it could be accepted."""
        port = self.port([OSError(errno.ECONNABORTED, "gone"), self.connected()])
        port.doRead()
        self.assertEqual(self.factory.offered, 1)

    def test_stop(self) -> None:
        """Stopping closes the socket and the factory, once, even while it waits."""
        port = self.port([OSError(errno.ENFILE, "Too many open files in system")])
        port.doRead()
        self.successResultOf(port.stopListening())
        self.successResultOf(port.stopListening())
        self.assertEqual(self.factory.running, 0)
        self.assertEqual(port.fileno(), -1)
        self.clock.advance(ACCEPT_PAUSE_SECONDS)
        self.assertEqual(self.readers, set())

    def test_factoryFails(self) -> None:
        """A factory that fails costs that connection only."""

        def fail(address: Any) -> None:
            raise ZeroDivisionError

        self.factory.buildProtocol = fail  # type: ignore[method-assign]
        port = self.port([self.connected(), self.connected()])
        port.doRead()
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 2)


class DescriptionTests(SynchronousTestCase):
    """Endpoint strings."""

    def test_parts(self) -> None:
        """
        C{parse_description} splits an endpoint string into its kind, positional and named arguments, and resolves
        escapes.
        """
        for description, parts in [
            ("tcp:8500", ("tcp", ["8500"], {})),
            ("tcp:8500:interface=127.0.0.1", ("tcp", ["8500"], {"interface": "127.0.0.1"})),
            (r"tcp6:port=1:interface=\:\:1", ("tcp6", [], {"port": "1", "interface": "::1"})),
            (r"unix:/a\:b\=c:mode=600", ("unix", ["/a:b=c"], {"mode": "600"})),
            ("stdio", ("stdio", [], {})),
        ]:
            self.assertEqual(parse_description(description), parts)
