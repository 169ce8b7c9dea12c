"""New messages do not wait behind old ones, and no queue of broadcasts starves another."""

from twisted.trial.unittest import SynchronousTestCase

from tests.serf.large_pool import ADDRESS, LoneNode, entry, join_of
from txconsul.serf.messages import JoinIntent, LeaveIntent, write
from txconsul.swim.broadcasts import Broadcasts
from txconsul.swim.messages import Dead, Suspect, User, write_message
from txconsul.swim.outputs import SendPacket


class LongQueueTests(SynchronousTestCase):
    """All four queues of a node have enough for minutes."""

    def setUp(self):
        self.lone = LoneNode()
        self.node = self.lone.node
        self.lone.merge(join_of([entry(number) for number in range(100)]))
        self.fill()

    def fill(self):
        """Queue messages that leave no room in a packet."""
        for queue in (self.node.swim.membership.broadcasts, *self.node.queues):
            for _ in range(1000):
                queue.queue("", bytes(460))

    def receive(self, message):
        self.node.receive(message, ADDRESS, self.lone.now)

    def assertSpreads(self, data):
        """Check that some bytes are sent at least twice within a second. With one copy, gossip does not multiply."""
        packets = [output.data for output in self.lone.run(1) if isinstance(output, SendPacket)]
        self.assertGreaterEqual(sum(data in packet for packet in packets), 2)

    def test_leaveIntent(self):
        """A node's leave intent is sent at least twice within a second, although its broadcast queues are full."""
        intent = LeaveIntent(l_time=self.node.l_times()[0], node="me")
        self.node.leave(self.lone.now)
        self.fill()
        self.assertSpreads(write(intent))

    def test_refutation(self):
        """
        A suspected node sends its alive message at least twice within a second, although many more broadcasts are
        queued after it.
        """
        self.receive(Suspect(from_="app-1", incarnation=1, node="me"))
        self.fill()
        self.assertSpreads(write_message(self.node.swim.me.alive()))

    def test_event(self):
        """A new user event is sent at least twice within a second, although the broadcast queues are full."""
        self.node.event("deploy", b"x" * 300, self.lone.now)
        self.assertSpreads(b"deploy")

    def test_query(self):
        """A new query is sent at least twice within a second, although the broadcast queues are full."""
        self.node.query("uptime", b"x" * 300, self.lone.now)
        self.assertSpreads(b"uptime")

    def test_intentOfAnotherMember(self):
        """
        Another member's join intent is passed on at least twice within a second, although the broadcast queues are
        full.
        """
        self.receive(User(payload=(intent := write(JoinIntent(l_time=9, node="app-1")))))
        self.assertSpreads(intent)

    def test_failureOfAnotherMember(self):
        """
        The news of another member's failure is passed on at least twice within a second, although the broadcast queues
        are full.
        """
        self.receive(dead := Dead(from_="app-1", incarnation=1, node="app-2"))
        self.assertSpreads(write_message(dead))


class OldMessageTests(SynchronousTestCase):
    def test_sentWhileNewOnesArrive(self):
        """All 100 old broadcasts are sent within 20 packets, although a new one is queued before each packet."""
        queue, sent = Broadcasts(), set()
        old = {b"old %06d" % number for number in range(100)}
        for message in old:
            queue.queue("", message)
        for number in range(20):
            queue.queue("", b"new %06d" % number)
            sent.update(queue.take(0, 100, 16))
        self.assertLessEqual(old, sent)
