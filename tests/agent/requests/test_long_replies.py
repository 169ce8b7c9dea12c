"""Long responses at an agent that forwards them."""

from __future__ import annotations

from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.requests import long_replies
from txconsul.agent.requests.long_replies import LONG_ROWS, LOOK_SECONDS, LongReplies
from txconsul.door.read_responses import ReadResponse
from txconsul.driver import TimeSlicer
from txconsul.steps import Steps
from txconsul.testing import MemoryCluster


class FreeingTests(SynchronousTestCase):
    """L{LongReplies}."""

    def setUp(self) -> None:
        self.patch(long_replies, "TimeSlicer", lambda clock: TimeSlicer(clock, 0.0))
        self.clock = Clock()
        self.replies = LongReplies(self.clock)
        self.freed = 0

    def decoded(self) -> list[Any]:
        """The rows of a long reply, which count when they are freed."""
        case = self

        class Row:
            def __del__(self) -> None:
                case.freed += 1

        def steps() -> Steps[ReadResponse]:
            yield from ()
            return ReadResponse(1, [Row() for _ in range(LONG_ROWS)])

        rows: list[Any] = self.replies.decode(steps()).value
        return rows

    def test_sameListTwice(self) -> None:
        """A cached list that two replies return is freed, too."""

        def steps(rows: list[Any]) -> Steps[ReadResponse]:
            yield from ()
            return ReadResponse(1, rows)

        self.replies.decode(steps(self.decoded()))
        self.clock.advance(LOOK_SECONDS)
        self.assertEqual(self.freed, LONG_ROWS)

    def test_inSteps(self) -> None:
        """A list that nothing uses is freed in several turns. No timer remains."""
        self.decoded()
        counts = [self.freed]
        while self.clock.calls:
            call = self.clock.calls.pop(0)
            self.clock.rightNow = call.getTime()
            call.func()
            counts.append(self.freed)
        self.assertEqual((counts[:3], counts[-1]), ([0, 50, 100], LONG_ROWS))

    def test_inUse(self) -> None:
        """A list stays whole as long as there is a reference, also that of an iterator."""
        rows, iterator = self.decoded(), iter(self.decoded())
        self.clock.pump([LOOK_SECONDS] * 3)
        self.assertEqual((len(rows), self.freed), (LONG_ROWS, 0))
        self.assertEqual(len([*iterator]), LONG_ROWS)
        self.clock.advance(LOOK_SECONDS)
        self.assertEqual((len(rows), self.freed), (LONG_ROWS, LONG_ROWS))
        self.replies.stop()
        self.assertEqual(self.clock.calls, [])


class ClusterTests(SynchronousTestCase):
    """Replies of megabytes, which are not copied, and are relayed in pieces."""

    def test_everyAgent(self) -> None:
        """The leader, the followers and a client agent give the same response."""
        cluster = MemoryCluster(3, 1).start()
        self.addCleanup(cluster.stop)
        for number in range(5):
            self.assertEqual(cluster["server1"].ask("PUT", f"/v1/kv/large/{number}", b"x" * 300_000).status, 200)
        bodies = {agent.ask("GET", "/v1/kv/large?recurse").body for agent in cluster.agents.values()}
        self.assertEqual([len(body) > 2_000_000 for body in bodies], [True])
