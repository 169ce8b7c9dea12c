"""The rate limit of the log."""

from twisted.internet.task import Clock
from twisted.logger import formatEvent
from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.throttled_log import INTERVAL, LINES_MAX, VALUE_CHARACTERS_MAX, ThrottledLog


class ThrottledLogTests(SynchronousTestCase):
    """Which lines are logged."""

    def setUp(self):
        self.clock, self.lines = Clock(), []
        self.log = ThrottledLog(self.clock)
        self.log.logger.observer = lambda event: self.lines.append(formatEvent(event))

    def test_subjects(self):
        """The same subject is logged once a minute, another one at once. The next line counts those left out."""
        logged = [self.log.warn(host, "junk from {host}", host=host) for host in "aaaba"]
        self.clock.advance(INTERVAL)
        self.log.warn("a", "junk from {host}", host="a")
        self.assertEqual(logged, [True, False, False, True, False])
        self.assertEqual(
            self.lines,
            ["junk from a", "junk from b (similar lines left out: 2)", "junk from a (similar lines left out: 1)"],
        )

    def test_kinds(self):
        """
        Each log format has its own limit of C{LINES_MAX} lines, whether its lines have different subjects or none.
        """
        for number in range(LINES_MAX + 10):
            self.log.warn(number, "junk")
            self.log.info(None, "connected")
        self.assertEqual(self.lines, ["junk", "connected"] * LINES_MAX)

    def test_flood(self):
        """During a flood of one line, the log says when 100 and when 1,000 lines have been left out."""
        for _ in range(2000):
            self.log.warn("a", "junk")
        self.assertEqual(self.lines, ["junk", *[f"junk (similar lines left out: {count})" for count in (100, 1000)]])

    def test_longValue(self):
        """A long value is cut."""
        self.log.error(None, "{text}", text=ValueError("x" * 100_000))
        self.assertEqual(self.lines, ["x" * VALUE_CHARACTERS_MAX + "..."])
