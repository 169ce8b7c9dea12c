"""Joining with retries, with a simulated clock."""

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.joining.discovery import CannotDiscover
from txconsul.agent.joining.retry_join import JoinSettings, RetriesExhausted, RetryJoin
from txconsul.agent.pools.join_addresses import CannotJoin


class RetryJoinTests(SynchronousTestCase):
    """The service, with simulated discovery and joins."""

    def setUp(self) -> None:
        """Start without other agents."""
        self.clock = Clock()
        self.found: dict[str, list[str] | Deferred[list[str]]] = {}
        self.asked: list[str] = []
        self.tried: list[list[str]] = []
        self.answer: int | Deferred[int] = 0
        self.ended: list[Failure] = []
        self.lost = False

    def find(self, entry: str) -> Deferred[list[str]]:
        """See L{RetryJoin}."""
        self.asked.append(entry)
        found = self.found.get(entry)
        if isinstance(found, Deferred):
            return found
        return fail(CannotDiscover("unknown")) if found is None else succeed(found)

    def join(self, addresses: list[str]) -> Deferred[int]:
        """See L{RetryJoin}."""
        self.tried.append(addresses)
        if isinstance(self.answer, Deferred):
            return self.answer
        return succeed(self.answer) if self.answer else fail(CannotJoin("nobody"))

    def start(self, *addresses: str, retries_max: int = 0, interval: float = 30.0) -> RetryJoin:
        """Start the service."""
        settings = JoinSettings(pool="LAN", addresses=addresses, interval=interval, retries_max=retries_max)
        service = RetryJoin(
            settings,
            self.find,
            self.join,
            lambda: self.lost,
            self.clock,
            self.ended.append,
            is_found=lambda: False,
        )
        service.startService()
        self.addCleanup(service.stopService)
        return service

    def test_atOnce(self) -> None:
        """L{RetryJoin} passes all addresses to one join, and makes no further attempt after that succeeds."""
        self.answer = 2
        service = self.start("10.0.0.1", "db:7")
        self.clock.pump([30.0] * 10)
        self.assertEqual((self.tried, service.joined), ([["10.0.0.1", "db:7"]], True))

    def test_allHaveGone(self) -> None:
        """
        An agent that has lost all servers tries to join again in each interval, regardless of C{retries_max}, until it
        succeeds.
        """
        self.answer = 1
        self.start("10.0.0.1", retries_max=1)
        self.lost, self.answer = True, 0
        self.clock.pump([30.0] * 5)
        self.assertEqual((len(self.tried), self.ended), (6, []))
        self.lost, self.answer = False, 1
        self.clock.pump([30.0] * 5)
        self.assertEqual(len(self.tried), 7)

    def test_noInterval(self) -> None:
        """An interval of zero or less counts as a second, before and after the join."""
        for interval in (0.0, -1.0):
            for answer in (0, 1):
                self.answer = answer
                self.start("10.0.0.1", interval=interval)
        self.assertEqual([call.getTime() for call in self.clock.getDelayedCalls()], [1.0] * 4)

    def test_nobody(self) -> None:
        """Without addresses, L{RetryJoin} makes no attempt and does not count as joined."""
        service = self.start()
        self.assertEqual((self.tried, service.joined), ([], False))

    @slow
    def test_again(self) -> None:
        """A join is retried, soon at first and then after each interval, without limit, until it succeeds."""
        service = self.start("10.0.0.1")
        self.clock.pump([0.9, 0.1])
        self.assertEqual(len(self.tried), 2)
        self.clock.pump([2.0, 4.0, 8.0, 16.0])
        self.assertEqual(len(self.tried), 6)
        self.clock.pump([29.0, 1.0, *[30.0] * 3])
        self.clock.pump([30.0] * 5000)  # two days
        self.assertEqual((len(self.tried), self.ended), (5010, []))
        self.answer = 1
        self.clock.advance(30.0)
        self.assertEqual((len(self.tried), service.joined), (5011, True))

    def test_exhausted(self) -> None:
        """
        With C{retries_max} of 2, L{RetryJoin} reports L{RetriesExhausted} after the third failed attempt and schedules
        no more.
        """
        self.start("10.0.0.1", retries_max=2)
        self.clock.pump([30.0])
        self.assertEqual((len(self.tried), self.ended), (2, []))
        self.clock.pump([30.0, 30.0])
        self.assertEqual(len(self.tried), 3)
        (reason,) = self.ended
        reason.trap(RetriesExhausted)
        self.assertEqual(reason.getErrorMessage(), "agent: max join LAN retry exhausted, exiting")
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_discovered(self) -> None:
        """
        Each attempt asks the programs and providers again, and joins their addresses in the order of the entries. An
        entry whose lookup fails is skipped.
        """
        self.start("10.0.0.1", "provider=x", "provider=y", "exec=z")
        self.found = {"provider=x": ["10.0.0.2", "10.0.0.3"], "exec=z": []}
        self.clock.advance(30.0)
        self.assertEqual(self.tried, [["10.0.0.1"], ["10.0.0.1", "10.0.0.2", "10.0.0.3"]])

    def test_noneDiscovered(self) -> None:
        """An attempt in which no provider finds an address joins nothing, but counts toward C{retries_max}."""
        self.start("provider=x", "exec=z", retries_max=1)
        self.clock.advance(30.0)
        self.assertEqual((self.tried, len(self.ended)), ([], 1))

    def test_stopped(self) -> None:
        """
        Stopping L{RetryJoin} during a join, a lookup or the wait for a retry leaves no delayed call and reports no
        failure.
        """
        self.answer = Deferred()
        for addresses in (("10.0.0.1",), ("exec=z", "exec=y", "10.0.0.1")):
            self.found = {"exec=z": Deferred(lambda waiting: waiting.errback(CannotDiscover("broken off")))}
            service = self.start(*addresses)
            service.stopService()
            self.assertEqual(service.joined, False)
        self.answer = 0
        service = self.start("10.0.0.1")
        service.stopService()
        self.assertEqual((len(self.tried), self.ended), (2, []))
        self.assertEqual(self.clock.getDelayedCalls(), [])
