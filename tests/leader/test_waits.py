"""Waits in observed time."""

from itertools import product

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.leader.waits import STORE_SECONDS, WRITES_MAX, ObservedWaits
from txconsul.records.command import Command

DAY = 86400.0


class WaitTests(SynchronousTestCase):
    """C{error} is that of the leader's time of day."""

    def setUp(self):
        self.served, self.seconds, self.error = Served(), 0.0, 0.0
        self.waits = ObservedWaits(self.served.store, "kind", lambda: self.seconds, lambda: self.seconds + self.error)

    def advance(self, seconds, *names):
        """Let time pass with these waits, and return the number of writes."""
        self.seconds += seconds
        writes = self.waits.writes(names)
        for request in writes:
            self.served.context.propose(Command.SYSTEM_METADATA, request)
        return len(writes)

    def test_correctedErrors(self):
        """Clock jumps of any size that are each corrected again do not change the time that a wait has counted."""
        for errors in product((-3000 * DAY, -7 * DAY, 3600, 7 * DAY, 3000 * DAY), repeat=3):
            for error in errors:
                for self.error in (error, 0):
                    self.advance(60, str(errors))
            self.assertEqual(self.waits.waited(str(errors)), 300, errors)

    def test_suspensions(self):
        """
        Forward jumps of the clock add to a wait only from the third in a row, and never if they are as long as 400
        days.
        """
        self.advance(0, "a")
        for days, waited in ((1, 0), (2, 0), (9, 1), (2, 3), (400, 3), (400, 3), (400, 3), (1, 3)):
            self.error += days * DAY
            self.advance(0, "a")
            self.assertEqual(self.waits.waited("a"), waited * DAY)

    def test_nextLeader(self):
        """A leader goes on from the stored count, whatever its clocks show."""
        self.advance(DAY, "a")
        self.advance(STORE_SECONDS, "a", "b")
        self.seconds, self.error = 99 * DAY, DAY
        self.waits.resume()
        self.advance(5, "a", "b")
        self.assertEqual([*map(self.waits.waited, "abc")], [STORE_SECONDS + 5, 5, 0])

    def test_writes(self):
        """All waits go on with one write. Without waits, nothing is stored or written."""
        names, before = [*map(str, range(WRITES_MAX))], dict(self.served.store.tables.metadata.rows)
        counts = [self.advance(seconds, *names) for seconds in (0, 0, 1, STORE_SECONDS)]
        self.assertEqual(counts, [WRITES_MAX, 1, 0, 1])
        self.assertEqual([self.advance(DAY) for _ in range(3)], [WRITES_MAX, 1, 0])
        self.assertEqual(self.served.store.tables.metadata.rows, before)
