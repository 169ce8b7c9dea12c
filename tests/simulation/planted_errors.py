"""The base of tests that plant errors for a simulation's own rules."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.simulation.agents import AgentsWorld
from txconsul.simulation.doctor.rules import DoctorRules


class PlantedErrorCase(SynchronousTestCase):
    """The doctor is not asked. It might report the error first, and would only take time."""

    def setUp(self):
        self.patch(AgentsWorld, "_check_doctor", lambda world, end: None)
        self.patch(DoctorRules, "check_findings_end", lambda rules: None)
