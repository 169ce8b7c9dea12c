"""
Simulates one long fault, and checks the doctor's rules during it and after its repair.

Consecutive seeds have different faults, until each has had its turn. An unexpected error in the log is a failure.
"""

from twisted.python.failure import Failure

from simulation.doctor.places import FaultPlace, state_of_parts
from simulation.doctor.rules import DIAGNOSIS_SECONDS, ENDING_SECONDS, DoctorRules
from simulation.failure_report import as_violation, logged_failures
from simulation.invariants import InvariantViolated
from simulation.single_faults.expectations import EXPECTATIONS, Expectation
from simulation.single_faults.production import SingleProductionFault
from simulation.single_faults.sources import (
    FAULT_SECONDS,
    SingleAgentsFault,
    SingleDatacentersFault,
    SingleFault,
    SingleNodesFault,
    SingleOutagesFault,
    SingleSecuredFault,
)

#: The sources of faults, by the names of their simulations.
SOURCES: dict[str, type[SingleFault]] = {
    "production": SingleProductionFault,
    "agents": SingleAgentsFault,
    "nodes": SingleNodesFault,
    "datacenters": SingleDatacentersFault,
    "outages": SingleOutagesFault,
    "secured": SingleSecuredFault,
}
#: All faults, such as C{agents/kill}.
FAULTS = [f"{source}/{name}" for source, kind in SOURCES.items() for name in kind.names]
#: The time between the start and the fault, and between a transient fault and its repair.
SETTLING_SECONDS, TRANSIENT_SECONDS = 15.0, 10.0


def seed_of(fault: str, number: int = 0) -> int:
    """One of the seeds that have a fault."""
    return FAULTS.index(fault) + number * len(FAULTS)


class DoctorWorld:
    """
    @ivar faults: the name of the fault.
    @ivar transcript: what happened.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "doctor"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: ignored, since the fault decides."""
        self.seed, self.histories_checked = seed, 0
        self.faults = FAULTS[seed % len(FAULTS)]
        source, name = self.faults.split("/")
        self._expectation = EXPECTATIONS[source][name]
        fault = self._fault = SOURCES[source](seed, name)
        self.clock, self.transcript, self.size = fault.cluster.clock, fault.transcript, len(fault.cluster.servers)
        self._violation: InvariantViolated | None = None

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: begin no further phase after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        with logged_failures(self._on_failure):
            for phase in (self._start, self._inject, self._repair):
                if until is None or self.clock.now < until:
                    phase()
                    self._run_until(self.clock.now)

    def _on_failure(self, reason: Failure) -> None:
        self._violation = self._violation or as_violation(reason)

    def _run_until(self, end: float) -> None:
        while self._violation is None and self.clock.now < end:
            self.clock.run_until(min(end, self.clock.now + 1))
        if self._violation is not None:
            raise self._violation

    def _start(self) -> None:
        fault = self._fault
        fault.start()
        self.rules = DoctorRules(fault.cluster, fault.token, fault.members)
        self._run_until(self.clock.now + SETTLING_SECONDS)
        self.rules.check_findings_end()
        self.rules.start_clients(self._on_failure)

    def _inject(self) -> None:
        cluster, expectation = self._fault.cluster, self._expectation
        self.transcript.add(self.clock.now, f"*> the fault {self.faults} begins")
        before = state_of_parts(cluster)
        hosts = self._fault.inject()
        if expectation is Expectation.TRANSIENT:
            self._run_until(self.clock.now + TRANSIENT_SECONDS)
            return
        end = self.clock.now + FAULT_SECONDS
        self._run_until(end - DIAGNOSIS_SECONDS - 1)
        if expectation is Expectation.HARMLESS:
            self.rules.check_fault_is_ignored()
        else:
            place = FaultPlace(cluster, before, hosts)
            if expectation is Expectation.NAMED and not place.datacenters:
                raise InvariantViolated("faults_have_a_place", f"{self.faults} has changed no machine and no link")
            self.rules.check_fault_is_named(place, even_if_harmless=expectation is Expectation.NAMED)
        self._run_until(end)

    def _repair(self) -> None:
        self._fault.repair()
        repaired_at = self.clock.now
        self.transcript.add(repaired_at, "*> the fault is repaired")
        self._run_until(repaired_at + ENDING_SECONDS)
        self.rules.check_findings_end(repaired_at)
