"""A server that is alone in its pool searches for others, unless it leads."""

from random import Random
from unittest.mock import Mock

from twisted.internet.defer import fail, succeed
from twisted.logger import capturedLogs, formatEvent

from tests.gossip.pools import MemoryPoolCase
from txconsul.agent.joining.retry_join_setup import SEARCH_INTERVAL_MAX, configured_joins
from txconsul.errors import Unavailable
from txconsul.serf.rejoining import OwnCluster

INTERVAL = SEARCH_INTERVAL_MAX + 1


class LoneServerTests(MemoryPoolCase):
    """The test decides whether the address of C{retry_join} responds."""

    def start(self, *, leads, responds=True, is_alone=True):
        """Start joining the LAN pool."""
        self.leads, self.responds = leads, responds
        self.pools = Mock(lan=self.open(1), own_cluster=OwnCluster("n1"), is_lost=lambda: is_alone)
        self.pools.join.side_effect = lambda *_, **__: succeed(1) if self.responds else fail(Unavailable("refused"))
        self.joins = configured_joins(
            Mock(retry_join=["10.0.0.2"], retry_interval=INTERVAL, retry_max=0, server=False, plugins=()),
            self.pools,
            Mock(clock=self.clock),
            Mock(),
            has_leader=lambda: self.leads,
            leads=lambda: self.leads,
            has_cluster=lambda: False,
            warnings=Mock(),
            exhausted=self.fail,
            contact=Mock(is_lost=False),
            more_sources=(),
            rng=Random(1),
        )
        self.joins.startService()
        self.addCleanup(self.joins.stopService)

    def attempts(self):
        """Let an interval pass, and return the number of attempts of C{retry_join}."""
        self.pools.join.reset_mock()
        self.clock.advance(INTERVAL)
        return self.pools.join.call_count

    def test_leaderRepeatsNoJoin(self):
        """A leader that is alone in its pool does not repeat C{retry_join} after a successful join."""
        self.start(leads=True)
        self.assertEqual(self.attempts(), 0)

    def test_repeatsUntilElected(self):
        """
        A lone server repeats C{retry_join} once per interval. After it becomes the leader, it stops at the next failed
        attempt.
        """
        self.start(leads=False)
        self.responds = False
        self.assertEqual([self.attempts(), self.attempts()], [1, 1])
        self.leads = True
        self.assertEqual([self.attempts(), self.attempts()], [1, 0])

    def test_leaderThatNeverJoined(self):
        """The failed joins of a leader that has never joined anyone are still reported."""
        self.start(leads=True, responds=False)
        self.attempts()
        (job,) = next(iter(self.joins)).jobs
        self.assertEqual(job.status(0).failures, 2)

    def searches(self):
        """Let an interval pass, and return whether the search for servers has begun."""
        with capturedLogs() as events:
            self.clock.advance(INTERVAL)
        return any("Searching for servers" in formatEvent(event) for event in events)

    def test_searchesAfterLeadership(self):
        """A lone server does not search for other servers while it leads, and begins when it no longer leads."""
        self.start(leads=True)
        self.assertFalse(self.searches())
        self.leads = False
        self.assertTrue(self.searches())

    def test_leaderWithOthers(self):
        """A leader that is not alone forgets the stored members that are missing."""
        self.start(leads=True, is_alone=False)
        self.patch(self.pools.lan, "forget_missing_members", forget := Mock())
        self.clock.advance(INTERVAL)
        forget.assert_called_once()
