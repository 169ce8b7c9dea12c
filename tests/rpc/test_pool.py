"""Calls between two hosts on a simulated network."""

from typing import Any

from twisted.internet.defer import CancelledError, Deferred

from tests import slow
from tests.rpc.connections import disconnect
from tests.rpc.wire import PEER, SERVER, WireCase
from txconsul.errors import CallLost, CallTimedOut, RemoteError, ServerUnreachable
from txconsul.records.codec.gomsgpack import unpack
from txconsul.rpc.dialer import Peer
from txconsul.rpc.pool import IDLE_SECONDS, IDLE_STREAMS_MAX
from txconsul.rpc.yamux.session import BACKLOG
from txconsul.rpc.yamux.stream import INITIAL_WINDOW


class PoolTests(WireCase):
    """The connection pool, with the server of this program."""

    def test_call(self) -> None:
        """A call returns the response of the other side."""
        self.assertEqual(self.successResultOf(self.call("Test.Echo", b"\xa1x")), b"\xa1x")
        self.assertEqual(self.calls, [("Test.Echo", b"\xa1x")])

    def test_source(self) -> None:
        """The server gets the address of the caller."""
        source = unpack(self.successResultOf(self.call("Test.Source", b"\x80")))
        self.assertRegex(source, rb"^10\.0\.0\.2:\d+$")

    def test_oneConnection(self) -> None:
        """All calls share a connection, and consecutive ones also a stream."""
        for _ in range(5):
            self.successResultOf(self.call("Test.Echo", b"\x80"))
        waits = [self.call("Test.Wait", b"\x80") for _ in range(3)]
        self.assertEqual(self.connections, 1)
        (connection,) = self.calling.active
        self.assertEqual(sorted(connection.multiplex.session.streams), [1, 3, 5])  # type: ignore[union-attr]
        for deferred in self.waiting:
            deferred.callback(b"\x01")
        self.settle()
        self.assertEqual([self.successResultOf(one) for one in waits], [b"\x01"] * 3)

    def test_manyAtOnce(self) -> None:
        """
        Three times as many concurrent calls as the backlog holds all get their responses, and only C{IDLE_STREAMS_MAX}
        streams stay open afterwards.
        """
        calls = [self.pool.call(PEER, "Test.Echo", b"\xcd%c%c" % divmod(number, 256)) for number in range(3 * BACKLOG)]
        self.settle()
        for number, one in enumerate(calls):
            self.assertEqual(self.successResultOf(one), b"\xcd%c%c" % divmod(number, 256))
        self.settle()
        (connection,) = self.calling.active
        self.assertEqual(len(connection.multiplex.session.streams), IDLE_STREAMS_MAX)  # type: ignore[union-attr]

    @slow
    def test_largeBodies(self) -> None:
        """Several bodies that are larger than a window are transmitted at the same time."""
        body = b"\xdb\x00\x20\x00\x00" + b"x" * (8 * INITIAL_WINDOW)
        calls = [self.call("Test.Echo", body) for _ in range(10)]
        self.until(lambda: all(one.called for one in calls))
        for one in calls:
            self.assertEqual(self.successResultOf(one), body)

    def test_remoteErrors(self) -> None:
        """An error response keeps its text, and the connection stays open."""
        error = self.failureResultOf(self.call("Test.Nope", b"\x80"), RemoteError).value
        self.assertEqual(str(error), "rpc: can't find method Test.Nope")
        self.successResultOf(self.call("Test.Echo", b"\x80"))
        self.assertEqual(self.connections, 1)

    def test_bugsAreNotTold(self) -> None:
        """An exception in the server is logged there, and its text is not sent."""
        error = self.failureResultOf(self.call("Test.Bug", b"\x80"), RemoteError).value
        self.assertEqual(str(error), "Internal error")
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_refused(self) -> None:
        """
        Each call to a closed port fails with L{ServerUnreachable} and the reason, and the pool keeps no entry for that
        server.
        """
        unknown = Peer("other", f"{SERVER}:8301", "dc1")
        for _ in range(2):
            called = self.pool.call(unknown, "Test.Echo", b"\x80")
            self.settle()
            error = self.failureResultOf(called, ServerUnreachable).value
            self.assertEqual(str(error), f"failed to get conn: dial tcp {SERVER}:8301: connect: connection refused")
        self.assertEqual(self.pool.peers, [])

    def test_badAddresses(self) -> None:
        """An invalid address fails immediately."""
        for address in ("", "10.0.0.1", ":8300", "host:x"):
            self.failureResultOf(self.pool.call(Peer("bad", address), "Test.Echo", b"\x80"), ServerUnreachable)

    def test_lost(self) -> None:
        """
        Pending calls fail with L{CallLost} when their connection is lost, and the server cancels them. The next call
        opens a new connection.
        """
        waits = [self.call("Test.Wait", b"\x80") for _ in range(2)]
        self.port.stop()
        self.settle()
        for one in waits:
            self.assertEqual(str(self.failureResultOf(one, CallLost).value), "EOF")
        self.assertEqual(self.cancelled, 2)
        self.assertEqual(self.pool.peers, [])
        self.successResultOf(self.call("Test.Echo", b"\x80"))

    def test_againFromTheErrback(self) -> None:
        """A call from the errback of a lost one uses a new connection."""
        again: list[Deferred[bytes]] = []

        def retry(_: Any) -> None:
            again.append(self.pool.call(PEER, "Test.Echo", b"\x80"))

        self.call("Test.Wait", b"\x80").addErrback(retry)
        self.port.stop()
        self.settle()
        self.assertEqual(self.successResultOf(again[0]), b"\x80")

    def test_timeout(self) -> None:
        """A call without a response in time fails, is cancelled on the server, and does not affect others."""
        slow, other = self.call("Test.Wait", b"\x80", 5.0), self.call("Test.Wait", b"\x80", 50.0)
        self.clock.advance(4.0)
        self.assertNoResult(slow)
        self.clock.advance(1.0)
        self.failureResultOf(slow, CallTimedOut)
        self.settle()
        self.assertEqual(self.cancelled, 1)
        self.waiting[1].callback(b"\x02")
        self.settle()
        self.assertEqual(self.successResultOf(other), b"\x02")

    def test_timeoutWhileConnecting(self) -> None:
        """
        A call fails with L{ServerUnreachable} if no connection is made within the call's timeout or the timeout for
        connecting.
        """
        self.wire.part(["client"], ["server"])
        slow = self.call("Test.Echo", b"\x80", 3.0)
        self.clock.advance(3.0)
        self.assertEqual(str(self.failureResultOf(slow, ServerUnreachable).value), "failed to get conn: i/o timeout")
        slower = self.call("Test.Echo", b"\x80")
        self.until(lambda: slower.called, 15.0)
        self.failureResultOf(slower, ServerUnreachable)
        self.assertEqual(self.pool.peers, [])

    def test_cancel(self) -> None:
        """Cancelling a call ends it on both sides; one that waits for the connection is never sent."""
        waiting = self.call("Test.Wait", b"\x80")
        waiting.cancel()
        self.failureResultOf(waiting, CancelledError)
        self.settle()
        self.assertEqual(self.cancelled, 1)
        disconnect(self.pool, PEER)
        self.settle()
        unsent = self.pool.call(PEER, "Test.Echo", b"\x80")
        unsent.cancel()
        self.failureResultOf(unsent, CancelledError)
        self.settle()
        self.assertEqual([method for method, _ in self.calls], ["Test.Wait"])

    def test_idle(self) -> None:
        """A connection without calls is closed after its idle timeout; one with a call never is."""
        self.call("Test.Echo", b"\x80")
        self.clock.advance(IDLE_SECONDS / 2)
        self.settle()
        self.call("Test.Echo", b"\x80")
        self.until(lambda: not self.connections, IDLE_SECONDS + 1)
        self.assertEqual(self.pool.peers, [])
        waiting = self.call("Test.Wait", b"\x80", 1000.0)
        for _ in range(40):
            self.settle(10.0)
        self.assertNoResult(waiting)
        self.assertEqual(self.connections, 1)

    def test_disconnect(self) -> None:
        """
        After a disconnect, pending calls continue, new ones use another connection, and the old one is closed after the
        last.
        """
        old = self.call("Test.Wait", b"\x80")
        disconnect(self.pool, PEER)
        self.call("Test.Echo", b"\x80")
        self.assertEqual(self.connections, 2)
        self.waiting[0].callback(b"\x01")
        self.settle()
        self.assertEqual(self.successResultOf(old), b"\x01")
        self.assertEqual(self.connections, 1)

    def test_goneAway(self) -> None:
        """If a server accepts no new streams, a new connection is used when possible."""
        old = self.call("Test.Wait", b"\x80")
        connection: Any
        (connection,) = self.calling.active
        connection.multiplex.session.go_away()
        connection.multiplex.schedule_drain()
        self.settle()
        self.assertEqual(self.pool.peers, [])
        self.waiting[0].callback(b"\x01")
        self.successResultOf(self.call("Test.Echo", b"\x80"))
        self.assertEqual(self.successResultOf(old), b"\x01")

    def test_stop(self) -> None:
        """A stopping pool lets pending calls continue for the given time, then cancels them, and accepts no more."""
        first, second = self.call("Test.Wait", b"\x80"), self.call("Test.Wait", b"\x80")
        stopped = self.pool.stop(5.0)
        self.failureResultOf(self.pool.call(PEER, "Test.Echo", b"\x80"), ServerUnreachable)
        self.waiting[0].callback(b"\x01")
        self.settle()
        self.assertEqual(self.successResultOf(first), b"\x01")
        self.assertNoResult(stopped)
        self.clock.advance(5.0)
        self.settle()
        self.failureResultOf(second, CallLost)
        self.successResultOf(stopped)
        self.settle(20.0)
        self.assertEqual(self.connections, 0)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_stopWhileConnecting(self) -> None:
        """Stopping cancels pending connections."""
        self.wire.part(["client"], ["server"])
        called = self.call("Test.Echo", b"\x80")
        self.successResultOf(self.pool.stop())
        self.failureResultOf(called, ServerUnreachable)

    def test_silentPeer(self) -> None:
        """A failed server is noticed by the keepalive within 40 seconds."""
        waiting = self.call("Test.Wait", b"\x80", 1000.0)
        self.server.kill(silent=True)
        self.until(lambda: waiting.called, 41.0)
        self.failureResultOf(waiting, CallLost)

    def test_deadlinesAreForgotten(self) -> None:
        """The timeouts of finished calls do not accumulate."""
        for _ in range(300):
            self.call("Test.Echo", b"\x80")
        self.assertLess(len(self.pool.deadlines._heap), 150)
