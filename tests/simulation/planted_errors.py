"""For tests that plant errors for a simulation's own rules."""

from twisted.trial.unittest import SynchronousTestCase

from simulation.agents import AgentsWorld
from simulation.doctor.rules import DoctorRules


def leave_out_doctor(case):
    """Let no world of a test ask the doctor. It might report a planted error first, and would only take time."""
    case.patch(AgentsWorld, "_check_doctor", lambda world, end: None)
    case.patch(DoctorRules, "check_findings_end", lambda rules: None)


class PlantedErrorCase(SynchronousTestCase):
    """Its worlds do not ask the doctor."""

    def setUp(self):
        leave_out_doctor(self)
