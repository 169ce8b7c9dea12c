"""Simulated sites that only dial out, under cuts and restarts, and planted errors that the rules must find."""

from twisted.trial.unittest import SynchronousTestCase

from simulation.closed_sites.world import ClosedSitesWorld
from simulation.seeds import simulate
from tests import SEED_BASE, long_search, planted_error, slow, tries
from txconsul.agent.dial_out import control_core
from txconsul.agent.dial_out.own_log import OwnLog


class ClosedSitesWorldTests(SynchronousTestCase):
    @slow
    def test_world(self):
        """No rule is violated in a world with several faults, and each datacenter confirms writes."""
        world = ClosedSitesWorld(1, servers=1)
        world.run()
        self.assertGreater(len(world.faults), 2)
        self.assertTrue(all(world.confirmed.values()))

    @long_search
    def test_seeds(self):
        """Worlds with random seeds violate no rule."""
        for seed in range(SEED_BASE, SEED_BASE + tries(6)):
            self.assertIsNone(report := simulate(seed, kind="closed-sites"), report)


@planted_error
class ClosedSitesMistakeTests(SynchronousTestCase):
    def assertFound(self, rule):
        reports = (simulate(seed, servers=1, kind="closed-sites") for seed in range(20))
        self.assertIn(rule, next(filter(None, reports), ""))

    def test_noHeartbeats(self):
        """The simulation reports a control connection that stays although a NAT has forgotten it."""
        self.patch(control_core, "MISSED_HEARTBEATS_MAX", 10**6)
        self.assertFound("links_return")

    def test_restartTakenForCopy(self):
        """The simulation reports a server that is refused after a power failure."""
        self.patch(OwnLog, "has_entry", lambda log, entry: False)
        self.assertFound("links_return")
