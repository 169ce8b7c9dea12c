"""Writing coordinate updates to the log: batches, limits, and the end of leadership."""

from typing import Any

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.errors import NoLeader
from txconsul.leader.catalog.coordinates import BATCH_SIZE, BATCHES_MAX, PERIOD_SECONDS, CoordinateUpdates
from txconsul.records.catalog.coordinates import Coordinate, CoordinateBatch
from txconsul.state.commands import decode_command


class PositionsTests(SynchronousTestCase):
    """The leader's buffer."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.batches: list[CoordinateBatch] = []
        self.refused: Exception | None = None
        served = Served()
        self.patch(served.consensus, "propose", self.propose)
        self.positions = CoordinateUpdates(served.term, self.clock)
        self.positions.startService()

    def propose(self, data: bytes, record: object) -> Deferred[Any]:
        """Record the proposed command, and check its encoding."""
        self.assertEqual(decode_command(data)[1], record)
        assert isinstance(record, CoordinateBatch)
        self.batches.append(record)
        return fail(self.refused) if self.refused else succeed(None)

    def take(self, count: int) -> None:
        """Receive updates from this many nodes."""
        for number in range(count):
            self.positions.take(Coordinate(node=f"n{number}"))

    def test_batches(self) -> None:
        """One coordinate update more than C{BATCH_SIZE} is written as a full batch and a batch of one."""
        self.take(BATCH_SIZE + 1)
        self.clock.advance(PERIOD_SECONDS)
        self.assertEqual([len(batch.updates) for batch in self.batches], [BATCH_SIZE, 1])

    def test_tooMany(self) -> None:
        """Updates above the limit of a period are dropped, and the next period starts with an empty buffer."""
        self.take(BATCH_SIZE * BATCHES_MAX + 7)
        self.clock.advance(PERIOD_SECONDS)
        self.assertEqual(sum(len(batch.updates) for batch in self.batches), BATCH_SIZE * BATCHES_MAX)
        self.take(1)
        self.clock.advance(PERIOD_SECONDS)
        self.assertEqual(len(self.batches), BATCHES_MAX + 1)

    def test_segments(self) -> None:
        """A node's coordinates in different segments are separate."""
        for segment in ("", "alpha", ""):
            self.positions.take(Coordinate(node="n", segment=segment))
        self.clock.advance(PERIOD_SECONDS)
        self.assertEqual([one.segment for one in self.batches[0].updates], ["", "alpha"])

    def test_refused(self) -> None:
        """A batch that could not be written is dropped; later ones are written."""
        self.refused = NoLeader()
        self.take(1)
        self.clock.advance(PERIOD_SECONDS)
        self.take(1)
        self.clock.advance(PERIOD_SECONDS)
        self.assertEqual(len(self.batches), 2)

    def test_leadershipEnds(self) -> None:
        """Without leadership, nothing is accepted or written, and no delayed call remains."""
        self.take(1)
        self.positions.stopService()
        self.take(1)
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.positions.startService()
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.take(1)
        self.clock.advance(PERIOD_SECONDS)
        self.assertEqual(len(self.batches), 1)
