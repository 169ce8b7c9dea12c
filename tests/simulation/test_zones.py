"""Redundancy zones in simulated clusters, and planted errors that these must find."""

from twisted.trial.unittest import SynchronousTestCase

from simulation.seeds import simulate
from tests import new_seeds, planted_error, slow
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.leader.autopilot_zones import ZoneVoters
from txconsul.raft import autopilot_zones


class ZonesTests(SynchronousTestCase):
    @slow
    def test_seeds(self):
        """Simulated clusters that lose servers and whole zones violate no rule."""
        for seed in new_seeds(3):
            report = simulate(seed, kind="zones")
            if report is not None:
                self.fail("\n" + report)


class MistakeTests(PlantedErrorCase):
    """Planted errors are found."""

    def first_report(self):
        return next(filter(None, (simulate(seed, kind="zones") for seed in range(5, 45))), "nothing was found")

    @planted_error
    def test_noSuccessor(self):
        """
        The simulation reports a violation of C{enough_voters_remain} if a leader removes a leaving voter before a
        standby has a vote.
        """

        async def replace(self, id):
            pass

        self.patch(ZoneVoters, "replace", replace)
        self.assertIn("enough_voters_remain", self.first_report())

    @planted_error
    def test_noExtraVoter(self):
        """The simulation reports a violated rule about voters if the leader never gives a zone a second voter."""
        wanted = autopilot_zones._wanted_voters
        self.patch(
            autopilot_zones,
            "_wanted_voters",
            lambda *given: [*{one.zone: one for one in wanted(*given)[::-1]}.values()],
        )
        self.assertRegex(self.first_report(), "each_zone_has_its_voter|enough_voters_remain")
