"""The seeds that have ever failed in the simulations with whole agents. They are too slow for each change."""

from twisted.trial.unittest import SynchronousTestCase

from simulation.seeds import simulate
from tests import failed_seeds, long_search


@long_search
class FailedSeedsTests(SynchronousTestCase):
    """No world violates a rule again."""

    def assertHolds(self, kind):
        tried = failed_seeds(kind)
        self.assertTrue(tried)
        self.assertEqual("\n".join(filter(None, (simulate(seed, kind=kind) for seed in tried))), "")

    def test_agents(self):
        """No seed that once failed in the C{agents} simulation violates a rule."""
        self.assertHolds("agents")

    def test_datacenters(self):
        """No seed that once failed in the C{datacenters} simulation violates a rule."""
        self.assertHolds("datacenters")

    def test_links(self):
        """No seed that once failed in the C{links} simulation violates a rule."""
        self.assertHolds("links")

    def test_nodes(self):
        """No seed that once failed in the C{nodes} simulation violates a rule."""
        self.assertHolds("nodes")

    def test_ordinary(self):
        """No seed that once failed in the C{ordinary} simulation violates a rule."""
        self.assertHolds("ordinary")

    def test_outages(self):
        """No seed that once failed in the C{outages} simulation violates a rule."""
        self.assertHolds("outages")

    def test_zones(self):
        """No seed that once failed in the C{zones} simulation violates a rule."""
        self.assertHolds("zones")
