"""How the doctor waits."""

from twisted.internet.defer import CancelledError, Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.timed_calls import AllFailed, first_result
from txconsul.errors import PermissionDenied, ServerUnreachable
from txconsul.net.shared_results import SharedResults


class FirstResultTests(SynchronousTestCase):
    def test_headStart(self) -> None:
        """
        If the first call has no result after its head start of one second, C{first_result} makes the other calls. The
        first result cancels the slow call, and leaves no timer.
        """
        clock, slow = Clock(), Deferred[str]()
        first = first_result([lambda: slow, lambda: succeed("b"), lambda: succeed("c")], 5, clock, 1)
        self.assertNoResult(first)
        clock.advance(1)
        self.assertEqual((self.successResultOf(first), slow.called, clock.getDelayedCalls()), ("b", True, []))

    def test_failures(self) -> None:
        """
        C{first_result} fails at once with L{PermissionDenied}. After other errors, it fails only when all calls have
        failed or the time is over.
        """
        clock = Clock()
        self.failureResultOf(first_result([Deferred, lambda: fail(PermissionDenied())], 5, clock), PermissionDenied)
        self.failureResultOf(first_result([lambda: fail(ServerUnreachable())] * 2, 5, clock), AllFailed)
        self.failureResultOf(first_result([], 5, clock), AllFailed)
        waiting = first_result([Deferred, lambda: fail(ServerUnreachable())], 5, clock)
        self.assertNoResult(waiting)
        clock.advance(5)
        self.assertEqual([type(error) for error in self.failureResultOf(waiting).value.errors], [ServerUnreachable])


class SharedResultsTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.shared = SharedResults[int](self.clock, lambda _: 2, 5)
        self.started: list[Deferred[int]] = []

    def get(self, key: str = "a") -> Deferred[int]:
        def work() -> Deferred[int]:
            self.started.append(Deferred())
            return self.started[-1]

        return self.shared.get(key, work)

    def test_shared(self) -> None:
        """
        Requests with the same key get the result of one piece of work, even if the first is cancelled. Another key, or
        a request two seconds later, waits for new work.
        """
        cancelled, second, other = self.get(), self.get(), self.get("b")
        cancelled.cancel()
        self.failureResultOf(cancelled, CancelledError)
        self.started[0].callback(1)
        self.assertEqual((self.successResultOf(second), self.successResultOf(self.get())), (1, 1))
        self.assertNoResult(other)
        self.clock.advance(2)
        self.assertNoResult(self.get())

    def test_failure(self) -> None:
        """After the work has failed, the next request waits for new work instead of getting that failure."""
        first = self.get()
        self.started[0].errback(ServerUnreachable())
        self.failureResultOf(first, ServerUnreachable)
        self.assertNoResult(self.get())

    def test_paused(self) -> None:
        """
        A request does not join work that began a minute ago, but starts new work, whose result later requests get.
        """
        old = self.get()
        self.clock.advance(60)
        new = self.get()
        self.started[0].callback(1)
        self.started[1].callback(2)
        self.assertEqual([self.successResultOf(one) for one in (old, new, self.get())], [1, 2, 2])
