"""Health queries with C{max_stale} at a client agent, whose subscriptions do not know how far behind they are."""

from tests import slow
from tests.agent.cache.streaming.watching import StreamsTestCase, backend


@slow
class MaxStaleTests(StreamsTestCase):
    def test_withoutLeader(self):
        """Without a leader, a blocking query with C{max_stale} fails, although a subscription has its instances."""
        self.start(servers=2)
        self.assertEqual(backend(self.get("stale&index=1")), "streaming")
        self.cluster.leader().kill()
        self.cluster.advance(10)
        self.assertEqual([self.get(f"index=1&{mode}").status for mode in ("stale", "max_stale=2s")], [200, 500])

    def test_agentsDefault(self):
        """With only C{discovery_max_stale}, blocking queries still use subscriptions."""
        self.start(discovery_max_stale="2s")
        self.assertEqual(backend(self.get("index=1")), "streaming")
