"""Timeouts of one length for many."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.net.http_server.deadlines import Deadlines


class DeadlinesTests(SynchronousTestCase):
    """A queue in the order of starting."""

    def setUp(self) -> None:
        self.expired: list[str] = []
        self.deadlines = Deadlines(10.0, self.expired.append)

    def test_due(self) -> None:
        """Each deadline expires once, when its time is over and not before."""
        self.deadlines.start("a", 0.0)
        self.deadlines.start("b", 1.0)
        self.deadlines.expire(9.9)
        self.assertEqual(self.expired, [])
        self.deadlines.expire(10.0)
        self.assertEqual(self.expired, ["a"])
        self.deadlines.expire(100.0)
        self.deadlines.expire(100.0)
        self.assertEqual(self.expired, ["a", "b"])
        self.assertEqual(len(self.deadlines), 0)

    def test_again(self) -> None:
        """Starting a deadline again postpones it, so that it does not expire at its original time."""
        self.deadlines.start("a", 0.0)
        self.deadlines.start("b", 1.0)
        self.deadlines.start("a", 2.0)
        self.deadlines.expire(11.0)
        self.assertEqual(self.expired, ["b"])

    def test_stop(self) -> None:
        """A stopped deadline does not expire. It is no error to stop one that does not exist."""
        self.deadlines.start("a", 0.0)
        self.deadlines.stop("a")
        self.deadlines.stop("b")
        self.deadlines.expire(100.0)
        self.assertEqual(self.expired, [])

    def test_changeWhileLooking(self) -> None:
        """The callback may start and stop other deadlines."""
        deadlines = Deadlines(10.0, lambda who: (deadlines.stop("b"), deadlines.start(who, 10.0)))
        deadlines.start("a", 0.0)
        deadlines.start("b", 0.0)
        deadlines.expire(10.0)
        self.assertEqual(len(deadlines), 1)
