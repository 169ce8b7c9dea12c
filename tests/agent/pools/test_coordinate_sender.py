"""An agent sends its network coordinates."""

from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.logger import LogLevel, capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.pools.coordinate_sender import CoordinateSender, interval
from txconsul.records.catalog.coordinates import Position
from txconsul.serf.coordinate import ORIGIN
from txconsul.testing.memory_cluster import MemoryCluster


class TellPositionTests(SynchronousTestCase):
    """The coordinate is sent repeatedly while the service runs."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.sent: list[Any] = []
        self.position: Position | None = ORIGIN
        self.answer: Any = None
        self.members = 1
        self.service = CoordinateSender(
            self, "dc1", "n1", lambda: self.position, lambda: self.members, self.clock, Random(1), lambda: False
        )
        self.service.startService()

    def call(self, method: str, request: Any, context: Any) -> Any:
        """Receive and record a request."""
        self.sent.append((method, request.node, request.datacenter, request.coord))
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    def test_again(self) -> None:
        """
        The agent sends its first coordinate update no earlier than 15 seconds after its start, and 10 to 20 updates in
        five minutes.
        """
        self.clock.pump([14.9])
        self.assertEqual(self.sent, [])
        self.clock.pump([0.1] * 3000)
        self.assertEqual(set(self.sent), {("Coordinate.Update", "n1", "dc1", ORIGIN)})
        self.assertTrue(10 <= len(self.sent) <= 20, len(self.sent))

    def test_manyMembers(self) -> None:
        """
        With 3,840 members, the interval between coordinate updates is 60 seconds, which makes 64 updates a second in
        the whole cluster.
        """
        self.assertEqual(interval(64 * 60), 60.0)

    def test_unknownOrRefused(self) -> None:
        """Without coordinates, nothing is sent, and a failure is followed by the next regular update."""
        self.position = None
        self.clock.pump([31, 31])
        self.assertEqual(self.sent, [])
        self.position, self.answer = ORIGIN, ValueError("no")
        self.clock.pump([31, 31])
        self.assertEqual(len(self.sent), 2)

    def test_stops(self) -> None:
        """Stopping cancels the pending update, and none follows."""
        self.answer = waiting = Deferred()
        self.clock.pump([31])
        self.service.stopService()
        self.assertTrue(waiting.called)
        self.assertEqual(self.clock.getDelayedCalls(), [])


@slow
class StoppingTests(SynchronousTestCase):
    def test_pendingUpdate(self) -> None:
        """An agent that stops while its update waits for a leader logs no error."""
        cluster = MemoryCluster(2, 1)
        self.addCleanup(cluster.stop)
        cluster.start().advance(12)
        cluster["server2"].kill()
        cluster.advance(5)
        senders: list[str] = []
        send = CoordinateSender._send
        self.patch(CoordinateSender, "_send", lambda sender: (senders.append(sender._node), send(sender)))
        for agent in (cluster["client1"], cluster["server1"]):
            senders.clear()
            for _ in range(400):
                if agent.node_name not in senders:
                    cluster.advance(0.2)
            self.assertIn(agent.node_name, senders)
            with capturedLogs() as events:
                cluster.result(agent.stop())
            self.assertEqual([event for event in events if event["log_level"] is LogLevel.error], [])
