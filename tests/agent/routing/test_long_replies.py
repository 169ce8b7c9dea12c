"""Long responses at an agent that forwards them."""

from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.routing import long_replies
from txconsul.agent.routing.long_replies import LONG_ROWS, LOOK_SECONDS, LongReplies
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import Steps
from txconsul.door.read_responses import ReadResponse, View
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.testing import MemoryCluster


def steps_of(response: ReadResponse) -> Steps[ReadResponse]:
    yield from ()
    return response


class FreeingTests(SynchronousTestCase):
    """L{LongReplies}."""

    def setUp(self) -> None:
        self.patch(long_replies, "TimeSlicer", lambda clock: TimeSlicer(clock, 0.0))
        self.clock = Clock()
        self.replies = LongReplies(self.clock)
        self.freed = 0

    def rows(self) -> list[Any]:
        """Return many rows, which count when they are freed."""
        case = self

        class Row:
            def __del__(self) -> None:
                case.freed += 1

        return [Row() for _ in range(LONG_ROWS)]

    def decoded(self, response: ReadResponse | None = None) -> list[Any]:
        """Return the rows of a long reply. Its two copies are made in different turns."""
        reply = self.replies.decode(steps_of(response or ReadResponse(1, self.rows())))
        self.assertNoResult(reply)
        self.clock.advance(0)
        return self.successResultOf(reply).value

    def test_cached(self) -> None:
        """The rows of a cached result stay as long as its view, also if two replies return them."""
        view = View(self.rows(), lambda *_: None, Budget(1 << 20))
        self.decoded(ReadResponse(1, view.value, view=view))
        self.replies.decode(steps_of(ReadResponse(1, view.value, view=view)))
        self.clock.pump([LOOK_SECONDS] * 2)
        self.assertEqual((len(view.value), self.freed), (LONG_ROWS, 0))
        del view
        self.assertEqual(self.freed, 0)
        self.clock.advance(LOOK_SECONDS)
        self.assertEqual(self.freed, LONG_ROWS)

    def test_decodedListIsKept(self) -> None:
        """
        L{LongReplies} frees only its own copy of a long list, and leaves intact the list that the caller passed in.
        """
        rows = self.rows()
        self.decoded(ReadResponse(1, rows))
        self.clock.advance(LOOK_SECONDS)
        self.assertEqual((len(rows), self.clock.calls), (LONG_ROWS, []))

    def test_inSteps(self) -> None:
        """
        A long list that nothing refers to is freed 50 rows at a time, in separate turns of the reactor, until no timer
        remains.
        """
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

    def test_stoppedBetweenCopies(self) -> None:
        """A reply that is complete only after the stop starts no timer."""
        reply = self.replies.decode(steps_of(ReadResponse(1, self.rows())))
        self.replies.stop()
        self.clock.advance(0)
        self.assertEqual((len(self.successResultOf(reply).value), self.clock.calls), (LONG_ROWS, []))


@slow
class ClusterTests(SynchronousTestCase):
    """Replies of megabytes, which are not copied, and are relayed in pieces."""

    def test_everyAgent(self) -> None:
        """
        The leader, the followers and a client agent return the same body for a key/value response of more than 2 MB.
        """
        cluster = MemoryCluster(3, 1).start()
        self.addCleanup(cluster.stop)
        for number in range(5):
            self.assertEqual(cluster["server1"].ask("PUT", f"/v1/kv/large/{number}", b"x" * 300_000).status, 200)
        bodies = {agent.ask("GET", "/v1/kv/large?recurse").body for agent in cluster.agents.values()}
        self.assertEqual([len(body) > 2_000_000 for body in bodies], [True])

    def test_manyRows(self) -> None:
        """A client agent renders a long list as the leader does, also the second time, when it has it cached."""
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        server, client = cluster["server1"], cluster["client1"]
        for start in range(0, LONG_ROWS, 50):
            numbers = range(LONG_ROWS)[start : start + 50]
            writes = [{"KV": {"Verb": "set", "Key": f"many/{number:040}"}} for number in numbers]
            self.assertEqual(server.ask("PUT", "/v1/txn", writes).status, 200)
        for query in ("recurse", "recurse&pretty", "keys", "recurse"):
            response = client.ask("GET", f"/v1/kv/many?{query}")
            self.assertEqual(len(response.json()), LONG_ROWS)
            self.assertEqual(response.body, server.ask("GET", f"/v1/kv/many?{query}").body)
            cluster.advance(2 * LOOK_SECONDS)
