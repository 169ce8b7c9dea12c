"""A call does not wait behind a flood of others: neither at the server, nor in the connection."""

from collections.abc import Iterator
from typing import Any

from tests.rpc.connections import disconnect, no_tls
from tests.rpc.wire import PEER, WireCase
from txconsul.rpc.call import EMPTY
from txconsul.rpc.dialer import Dialer
from txconsul.rpc.pool import CROWDED_CALLS, ConnectionPool


class ServerTests(WireCase):
    """Calls that take time, in the server's queue."""

    def setUp(self) -> None:
        super().setUp()
        self.work: list[str] = []
        self.busy_seconds = 0.0
        self.calling.queue._seconds = lambda: self.busy_seconds

    def serve(self, method: str, body: bytes, source: str) -> Any:
        """Each call, and each piece of C{Test.Long}, takes a millisecond."""
        self.use_time(method)
        return self.pieces() if method == "Test.Long" else body

    def use_time(self, what: str) -> None:
        """Note some work."""
        self.work.append(what)
        self.busy_seconds += 0.001

    def pieces(self) -> Iterator[bytes]:
        """A list of five numbers."""
        for piece in (b"\x95", *[b"\x01"] * 5):
            self.use_time("piece")
            yield piece

    def test_otherMethod(self) -> None:
        """The last of many calls is one of the first to be served if it has another method. All get their responses."""
        calls = [self.pool.call(PEER, "Test.Read", b"%c" % number) for number in range(100)]
        write = self.pool.call(PEER, "Test.Write", EMPTY)
        self.settle()
        self.assertLess(self.work.index("Test.Write"), 10)
        self.assertEqual([self.successResultOf(call) for call in calls], [b"%c" % number for number in range(100)])
        self.assertEqual(self.successResultOf(write), EMPTY)

    def test_longResponses(self) -> None:
        """A call with another method is one of the first to be served behind many calls with long responses."""
        calls = [self.pool.call(PEER, "Test.Long", EMPTY) for _ in range(100)]
        self.pool.call(PEER, "Test.Write", EMPTY)
        self.settle()
        self.assertLess(self.work.index("Test.Write"), 20)
        self.assertEqual({self.successResultOf(call) for call in calls}, {b"\x95" + b"\x01" * 5})


class PoolTests(WireCase):
    """The second connection."""

    def setUp(self) -> None:
        super().setUp()
        self.pool = ConnectionPool(self.clock, Dialer(self.client, no_tls), urgent_methods={"Test.Source"})

    def crowd(self, count: int) -> None:
        """Send calls that stay pending."""
        for _ in range(count):
            self.pool.call(PEER, "Test.Wait", EMPTY).addErrback(lambda _: None)
        self.settle()

    def source(self) -> bytes:
        """The address of the connection that an urgent call uses."""
        return self.successResultOf(self.call("Test.Source", EMPTY))

    def test_onlyWhenCrowded(self) -> None:
        """
        An urgent call uses a second connection only while the first has many pending calls, and the first again once
        those have ended.
        """
        first = self.source()
        self.crowd(CROWDED_CALLS - 1)
        self.assertEqual(self.source(), first)
        self.crowd(10)
        self.assertEqual(self.connections, 1)
        second = self.source()
        self.assertNotEqual(second, first)
        self.assertEqual((self.source(), self.connections, self.pool.peers), (second, 2, [PEER]))
        for waiting in self.waiting:
            waiting.callback(EMPTY)
        self.settle()
        self.assertEqual(self.source(), first)

    def test_closed(self) -> None:
        """
        C{disconnect} closes the idle second connection to a server and leaves the one with pending calls open, while
        C{give_up} closes all connections.
        """
        self.crowd(CROWDED_CALLS)
        self.source()
        disconnect(self.pool, PEER)
        self.settle()
        self.assertEqual((self.connections, self.pool.peers), (1, []))
        self.crowd(CROWDED_CALLS)
        self.source()
        self.pool.give_up(PEER)
        self.settle()
        self.assertEqual(self.connections, 0)
