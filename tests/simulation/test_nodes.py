"""Rebuilt and renamed nodes in simulated clusters, and planted errors that these must find."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from simulation.seeds import simulate
from tests import new_seeds, planted_error, slow
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.leader.catalog import member_registration


class NodesTests(SynchronousTestCase):
    """In the end, the catalog has what the living agents have."""

    @slow
    def test_seeds(self) -> None:
        """Simulated clusters with rebuilt and renamed nodes violate no rule under random faults."""
        for seed in new_seeds(6, sample=1):
            report = simulate(seed, kind="nodes")
            if report is not None:
                self.fail("\n" + report)


class MistakeTests(PlantedErrorCase):
    """Planted errors are found."""

    def first_report(self) -> str:
        """Return the report of the first cluster that fails."""
        reports = (simulate(seed, 1, kind="nodes") for seed in range(60))
        return next(filter(None, reports), "nothing was found")

    @planted_error
    def test_reservedName(self) -> None:
        """
        The simulation reports a violation of C{catalog_equals_agents} if a leader does not fail the check of a rebuilt
        node's predecessor.
        """
        alive = member_registration.writes_for_alive
        self.patch(member_registration, "writes_for_alive", lambda *arguments: alive(*arguments)[-1:])
        self.assertIn("catalog_equals_agents", self.first_report())

    @planted_error
    def test_otherCase(self) -> None:
        """The simulation fails if a leader applies a member's status to a node whose name differs in letter case."""

        def member_of(store: Any, members: Any, name: str) -> Any:
            return members.get(name)

        self.patch(member_registration, "member_of", member_of)
        self.assertRegex(self.first_report(), "live_nodes_stay|catalog_equals_agents")
