"""Long lists are made in steps, and show the state of their first step."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.steps import finish
from txconsul.door.long_reads import gather, sort_rows


class StepTests(SynchronousTestCase):
    """L{sort_rows} and L{gather}."""

    def test_ordered(self) -> None:
        """C{sort_rows} gives the same stable order as C{sorted}. Sorting pauses for 3,500 rows, but not for 1,000."""
        for count, steps in ((0, 0), (1000, 0), (3500, 39)):
            random = Random(count)
            rows = [(random.randrange(50), random.random()) for _ in range(count)]
            self.assertEqual(finish(sort_rows(rows, lambda row: row[0])), sorted(rows, key=lambda row: row[0]))
            self.assertEqual(len([*sort_rows(rows, lambda row: row[0])]), steps)

    def test_gather(self) -> None:
        """The first step of C{gather} takes 100 rows from its iterator, and the later steps take the remaining ones."""
        rows = iter(range(250))
        steps = gather(rows)
        next(steps)
        self.assertEqual(next(rows), 100)
        self.assertEqual(finish(steps), [*range(100), *range(101, 250)])
