"""Many long replies on one connection do not all arrive at once."""

from tests import slow
from tests.rpc.wire import PEER, WireCase
from txconsul.rpc import arriving_replies
from txconsul.rpc.arriving_replies import ArrivingReplies
from txconsul.rpc.frame_server import serve_frames
from txconsul.rpc.link import PendingCall

MIB = 1 << 20
BODY = b"\xdb" + (2 * MIB).to_bytes(4) + bytes(2 * MIB)


@slow
class ArrivingTests(WireCase):
    def setUp(self):
        super().setUp()
        serve_frames(self.calling, self.port)
        self.patch(arriving_replies, "ARRIVING_BYTES_MAX", MIB)
        self.patch(arriving_replies, "CONTINUING_MAX", 1)
        self.most, add = 0, ArrivingReplies.add

        def add_and_measure(replies, *arguments):
            add(replies, *arguments)
            self.most = max(self.most, replies._total)

        self.patch(ArrivingReplies, "add", add_and_measure)

    def serve(self, method, body, source):
        return BODY if method == "Test.Huge" else super().serve(method, body, source)

    def check(self, framed):
        """All replies arrive, also behind one that is cancelled. At no time are half of their bytes incomplete."""
        cancelled, *calls = [self.pool.call(PEER, "Test.Huge", b"\x80", framed=framed) for _ in range(10)]
        self.until(lambda: self.most > MIB)
        cancelled.addErrback(lambda _: None).cancel()
        self.until(lambda: all(call.called for call in calls))
        self.assertTrue(all(self.successResultOf(call) == BODY for call in calls))
        self.assertLess(self.most, 8 * MIB)

    def test_frames(self):
        """
        Of ten long replies in frames, all but a cancelled one arrive whole, and less than 8 MiB are incomplete at any
        time.
        """
        self.check(framed=True)

    def test_yamux(self):
        """
        Of ten long replies over yamux, all but a cancelled one arrive whole, and less than 8 MiB are incomplete at any
        time.
        """
        self.check(framed=False)

    def test_timeout(self):
        """A reply that waits for another one has no timeout until it may continue."""
        replies, (first, second) = ArrivingReplies(), (PendingCall("", b"", number) for number in (1, 2))
        for call in (first, second):
            replies.add(call, MIB, lambda: None)
        self.assertNotIn(None, [second.on_timeout() for _ in range(3)])
        replies.remove(first)
        self.assertEqual([second.on_timeout() is None for _ in range(2)], [False, True])
        self.failureResultOf(second.response)
