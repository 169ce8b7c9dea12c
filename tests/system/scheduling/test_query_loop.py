"""Tests for L{txconsul.system.scheduling.query_loop}."""

import gc
import weakref

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.backoff import Backoff
from txconsul.errors import Cancelled, NoLeader, PermissionDenied
from txconsul.metrics.jobs import GRACE_SECONDS, KINDS, Job
from txconsul.system.scheduling.query_loop import UNCHANGED, Incomplete, follow


class FollowTests(SynchronousTestCase):
    """The rules of L{follow}, with queries that the test ends."""

    def start(self, **arguments):
        self.clock = Clock()
        self.job = Job("replication", self.clock.seconds)
        self.indexes, self.errors, self.warnings = [], [], []
        self.on_cancel = None
        arguments = {"failed": self.errors.append, "warn": lambda error: self.warnings.append(error), **arguments}
        self.following = follow(self.update, self.clock, Backoff(1, 4), job=self.job, **arguments)

    def update(self, index):
        self.indexes.append(index)
        self.query = Deferred(lambda query: self.on_cancel and self.on_cancel(query))
        return self.query

    def pause_after(self, result):
        """End the query, and return the seconds until the next one."""
        began, count = self.clock.seconds(), len(self.indexes)
        (self.query.errback if isinstance(result, Exception) else self.query.callback)(result)
        for call in self.clock.getDelayedCalls():
            self.clock.advance(call.getTime() - began)
        self.assertEqual(len(self.indexes), count + 1)
        return round(self.clock.seconds() - began, 6)

    def test_indexes(self):
        """
        After each result with a new index, also a lower one, the next query starts at once with that index. An index of
        0 is passed on as 1.
        """
        self.start()
        self.assertEqual([self.pause_after(index) for index in (7, 9, 3, 0)], [0, 0, 0, 0])
        self.assertEqual(self.indexes, [0, 7, 9, 3, 1])
        self.assertEqual(self.job.status(0).state, "ok")

    def test_unchanged(self):
        """Early responses without a change cause growing pauses; a query that has waited causes none."""
        for index in (0, 7):
            self.start()
            pauses = [self.pause_after(index) for _ in range(9)]
            self.assertEqual(pauses, [0, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5, 5])
            self.clock.advance(UNCHANGED.longest + 1)
            self.assertEqual([self.pause_after(index), self.pause_after(index)], [0, 0.1])

    def test_interval(self):
        """
        With an C{interval} of 3 seconds, the loop pauses that long after each successful query, and uses the backoff
        instead after an error.
        """
        self.start(interval=lambda: 3)
        self.assertEqual([self.pause_after(result) for result in (7, 8, 8, NoLeader())], [3, 3, 3, 1])

    def test_errors(self):
        """Errors cause growing pauses and a query that does not wait. A repeated one is logged once."""
        self.start()
        self.pause_after(7)
        errors = [NoLeader(), NoLeader(), PermissionDenied(), PermissionDenied()]
        self.assertEqual([self.pause_after(error) for error in errors], [1, 2, 4, 4])
        self.assertEqual((self.errors, self.job.status(0).failures), (errors, 4))
        self.assertEqual([self.pause_after(7), self.pause_after(errors[2])], [0, 1])
        self.assertEqual(self.indexes, [0, 7, 0, 0, 0, 0, 7, 0])
        self.assertEqual(self.warnings, [str(errors[0]), str(errors[2]), str(errors[2])])

    def test_fault(self):
        """An unexpected exception is logged once with its traceback, and does not end the loop."""
        self.start()
        self.assertEqual([self.pause_after(KeyError("a")), self.pause_after(KeyError("a"))], [1, 2])
        self.assertEqual(len(self.flushLoggedErrors(KeyError)), 1)
        self.assertEqual(self.job.status(0).last_error, "KeyError('a')")

    def test_cancelledByOthers(self):
        """If something else cancels the pending query, the loop logs the error and retries after a pause."""
        self.start()
        self.assertEqual(self.pause_after(CancelledError()), 1)
        self.assertEqual(len(self.flushLoggedErrors(CancelledError)), 1)

    def test_faultOfCallback(self):
        """If the loop ends because a callback raises, the job fails."""
        self.start(failed=lambda error: 1 / 0)
        self.query.errback(NoLeader())
        self.clock.advance(GRACE_SECONDS)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.assertTrue(self.job.status(0).is_failing)

    def test_incomplete(self):
        """An incomplete update makes the job fail, but the next query waits for a change."""
        self.start()
        self.assertEqual(self.pause_after(Incomplete(7, "some are hidden")), 0)
        self.clock.advance(GRACE_SECONDS)
        status = self.job.status(0)
        self.assertEqual((status.is_failing, status.last_error, self.indexes), (True, "some are hidden", [0, 7]))

    def test_overdue(self):
        """A query that hangs makes the job fail, until it is cancelled."""
        self.start()
        self.clock.advance(KINDS["replication"].time_limit + 1)
        self.assertTrue(self.job.status(0).overdue)
        self.following.cancel()
        self.assertFalse(self.job.status(0).is_failing)

    def test_cancel(self):
        """
        Cancelling the loop leaves no further query, error or timer, whether the pending query ends as cancelled, with
        an error or with a result.
        """
        for on_cancel in (None, lambda query: query.errback(Cancelled()), lambda query: query.callback(7)):
            self.start()
            self.on_cancel = on_cancel
            self.following.cancel()
            self.assertIsNone(self.successResultOf(self.following))
            self.assertTrue(self.query.called)
            self.assertEqual((self.indexes, self.errors, self.clock.getDelayedCalls()), ([0], [], []))
            self.assertEqual(self.job.status(0).state, "waiting")

    def test_cancelInPauseOrCallback(self):
        """C{follow} can be cancelled during a pause, and by its own callback."""
        for failed in (None, lambda error: self.following.cancel()):
            self.start(failed=failed)
            self.query.errback(NoLeader())
            self.following.cancel()
            self.assertEqual((self.indexes, self.clock.getDelayedCalls()), ([0], []))

    def test_noCycle(self):
        """After the cancellation, its owner is freed without the cycle collector, which skips frozen objects."""

        class Owner:
            async def update(self, index):
                return await Deferred()

        gc.disable()
        self.addCleanup(gc.enable)
        owner = Owner()
        owner.following = follow(owner.update, Clock(), Backoff(1, 1), job=None)
        owner.following.cancel()
        reference = weakref.ref(owner)
        del owner
        self.assertIsNone(reference())
