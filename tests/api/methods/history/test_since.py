"""The search for the log entry at which a time of day was reached."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.history.since import ClockWentBack, SinceSearch
from txconsul.language.duration import SECOND


def ends(*entries):
    """
    Return for each entry whether it ends the search for second 50, at second 100.

    @param entries: the newest first, each as its noted time and the latest time that its age allows.
    """
    search = SinceSearch(50 * SECOND, 100 * SECOND)
    return [search.is_over(time * SECOND, (100 - latest) * SECOND) for time, latest in entries]


class SearchTests(SynchronousTestCase):
    def test_rightClocks(self):
        """With right clocks, the search ends at the first entry before the time."""
        self.assertEqual(ends((60, 60), (50, 50), (40, 40)), [False, False, True])

    def test_downtime(self):
        """An entry whose age leaves out a downtime ends the search only together with an older one."""
        self.assertEqual(ends((40, 70), (30, 45)), [False, True])

    def test_clockWasAhead(self):
        """An entry with a later time ends the search if its age shows that it is earlier."""
        self.assertEqual(ends((60, 60), (200, 40)), [False, True])

    def test_aheadAcrossTime(self):
        """A clock that was ahead both before and after the time leaves the result unknown."""
        self.assertRaises(ClockWentBack, ends, (220, 60), (200, 40))

    def test_clockWentBack(self):
        """An older entry with a later time leaves the result unknown."""
        self.assertRaises(ClockWentBack, ends, (40, 70), (60, 65))

    def test_aheadBeforeTime(self):
        """An older entry with a time that its age rules out does not count as a clock that went back."""
        self.assertEqual(ends((40, 70), (200, 45)), [False, True])

    def test_slightlyAhead(self):
        """A clock that is ahead by less than a second counts as right."""
        self.assertEqual(ends((50.2, 49.8)), [False])
