"""Thousands of tasks can wait for a lock or a semaphore."""

from twisted.internet.defer import CancelledError, Deferred, gatherResults
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.scheduling.flat_lock import FlatLock, FlatSemaphore

#: Far more than Twisted's classes can start.
MANY = 2000


class FlatLockTests(SynchronousTestCase):
    def setUp(self):
        self.started = []

    def enter(self, lock, number, until=None):
        """Start a task that notes its number when it has the lock, and holds the lock until a Deferred fires."""

        async def task():
            async with lock:
                self.started.append(number)
                if until is not None:
                    await until

        return Deferred.fromCoroutine(task())

    def test_manyBlocks(self):
        """Blocks of C{async with} that finish without waiting all run, in the order of their arrival."""
        lock, first_done = FlatLock(), Deferred()
        tasks = [self.enter(lock, number, None if number else first_done) for number in range(MANY)]
        self.assertEqual((self.started, lock.locked), ([0], True))
        first_done.callback(None)
        self.assertEqual((self.started, lock.locked), ([*range(MANY)], False))
        self.successResultOf(gatherResults(tasks))

    def test_manyFailures(self):
        """Functions that fail at once in C{run} each give their error to their caller."""
        lock = self.successResultOf(FlatLock().acquire())
        tasks = [lock.run(int, "no number") for _ in range(MANY)]
        lock.release()
        for task in tasks:
            self.failureResultOf(task, ValueError)

    def test_limit(self):
        """A release starts no more tasks than the limit allows, also behind a task that finishes at once."""
        semaphore, first_done = FlatSemaphore(2), Deferred()
        for number, until in enumerate([first_done, Deferred(), None, Deferred(), None]):
            self.enter(semaphore, number, until)
        self.assertEqual(self.started, [0, 1])
        first_done.callback(None)
        self.assertEqual(self.started, [0, 1, 2, 3])

    def test_cancelled(self):
        """A task that is cancelled while it waits never runs, and the next one gets its place."""
        lock = self.successResultOf(FlatLock().acquire())
        cancelled = self.enter(lock, 1)
        self.enter(lock, 2)
        cancelled.cancel()
        lock.release()
        self.failureResultOf(cancelled, CancelledError)
        self.assertEqual((self.started, lock.locked), ([2], False))

    def test_laterTurn(self):
        """With a clock, waiting tasks start only in a later turn of the reactor."""
        clock, first_done = Clock(), Deferred()
        semaphore = FlatSemaphore(1, clock)
        for number in range(3):
            self.enter(semaphore, number, None if number else first_done)
        first_done.callback(None)
        self.assertEqual(self.started, [0])
        clock.advance(0)
        self.assertEqual(self.started, [0, 1, 2])
