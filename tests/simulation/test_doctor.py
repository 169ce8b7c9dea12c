"""The doctor with each fault of the simulations, and planted errors that its rules must find."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from simulation.pausing import pauses_after_every_step
from simulation.seeds import WORLDS, simulate
from simulation.single_faults.expectations import EXPECTATIONS
from simulation.single_faults.world import FAULTS, SOURCES, DoctorWorld, seed_of
from tests import SEED_BASE, failed_seeds, long_search, planted_error, slow
from txconsul.features.doctor.rules import agents, diagnosis
from txconsul.features.doctor.rules.grouping import group_by_cause


class DeclarationTests(SynchronousTestCase):
    """No fault and no simulation escapes the rules."""

    def test_everyFault(self):
        """Each kind of fault declares what the doctor must say about it, and only those that exist do."""
        declared = [f"{source}/{name}" for source, table in EXPECTATIONS.items() for name in table]
        self.assertEqual(sorted(FAULTS), sorted(declared), "see simulation/single_faults/expectations.py")

    def test_everySimulation(self):
        """Each simulation with whole agents is a source of faults. The others have no faults of their own."""
        others = {"raft", "doctor", "zones", "years", "links", "ordinary", "restarts", "restores", "leaks"}
        others |= {"closed-sites"}
        self.assertEqual(set(WORLDS) - set(SOURCES), others)


@slow
class SampleTests(SynchronousTestCase):
    """A few faults, in which the rules must apply."""

    def assertApplies(self, fault, *rules):
        """The doctor keeps all rules, and these were checked."""
        world = DoctorWorld(seed_of(fault))
        world.run()
        self.assertEqual(set(world.rules.checked), {*rules, "findings_end", "states_are_equal"})

    def test_hangingDisks(self):
        """When the servers' disks hang, the doctor does not call the cluster healthy, and names the fault."""
        self.assertApplies("production/hanging_disks", "failures_are_not_healthy", "faults_are_named")

    def test_diskOfClient(self):
        """The doctor names a full disk of a client agent, which only that agent knows of."""
        with pauses_after_every_step():
            self.assertApplies("outages/full", "faults_are_named")

    def test_harmless(self):
        """The doctor does not report a change of intentions as a fault."""
        self.assertApplies("outages/deny", "harmless_faults_are_ignored")

    @long_search
    def test_failedSeeds(self):
        """The doctor keeps all its rules in the worlds whose seeds once failed."""
        for seed in failed_seeds("doctor"):
            self.assertIsNone(simulate(seed, kind="doctor"))

    def test_renamedServer(self):
        """Client agents do not miss the former name of the only server."""
        self.assertIsNone(simulate(6, kind="nodes"))

    @long_search
    def test_rebuiltServers(self):
        """A server has its vote, also for a client agent whose gossip still has its former ID."""
        self.assertIsNone(simulate(22, kind="datacenters"))

    @long_search
    def test_thirdDatacenter(self):
        """
        The doctor's rules hold if a third datacenter's requests fail at a secondary that cannot reach the primary.
        """
        self.assertIsNone(simulate(seed_of("datacenters/one_way_link", 13), kind="doctor"))


@long_search
class EveryFaultTests(SynchronousTestCase):
    """Each fault once."""

    def assertHolds(self, source):
        """The faults of a simulation violate no rule."""
        faults = [fault for fault in FAULTS if fault.startswith(f"{source}/")]
        reports = [report for fault in faults if (report := simulate(seed_of(fault, SEED_BASE), kind="doctor"))]
        self.assertEqual(len(reports), 0, "\n" + "\n".join(reports))


for _source in SOURCES:
    setattr(EveryFaultTests, f"test_{_source}", lambda self, source=_source: self.assertHolds(source))


@planted_error
class MistakeTests(SynchronousTestCase):
    """Each rule finds a planted error."""

    def assertFinds(self, rule, fault):
        """The world with a fault violates a rule."""
        self.assertIn(f"({rule})", simulate(seed_of(fault), kind="doctor") or "nothing was found")

    def change_findings(self, change):
        """Pass the findings of each diagnosis through a function."""
        self.patch(diagnosis, "group_by_cause", lambda findings: tuple(change(group_by_cause(findings))))

    def test_noProbes(self):
        """
        The rule C{failures_are_not_healthy} is violated with hanging disks if the doctor ignores its probes, jobs and
        members' findings.
        """
        self.patch(diagnosis, "summarize_probes", lambda examination: [])
        self.patch(diagnosis, "check_probes", lambda examination, summary: [])
        self.patch(diagnosis, "check_jobs", lambda examination, jobs: [])
        self.patch(diagnosis, "with_member_findings", lambda findings, examination, datacenter: [])
        self.assertFinds("failures_are_not_healthy", "production/hanging_disks")

    def test_wrongMachine(self):
        """
        The rule C{faults_are_named} is violated if the findings about a server's hanging disk name a client agent
        instead.
        """
        self.change_findings(lambda findings: [replace(one, nodes=("client1",), links=()) for one in findings])
        self.assertFinds("faults_are_named", "production/hanging_disk")

    def test_consequencesFirst(self):
        """The rule C{faults_are_named} is violated if the doctor lists a cause below its consequences."""
        self.patch(diagnosis, "group_by_cause", lambda findings: tuple(sorted(findings, key=lambda f: bool(f.nodes))))
        self.assertFinds("faults_are_named", "production/hanging_disks")

    def test_falseAlarm(self):
        """
        The rule C{harmless_faults_are_ignored} is violated if the doctor takes a small network delay for a difference
        between clocks.
        """
        self.patch(agents, "CLOCK_MAX", 10_000_000)
        self.assertFinds("harmless_faults_are_ignored", "production/little_delay")

    def test_findingStays(self):
        """The rule C{findings_end} is violated if the doctor keeps a finding after its cause is gone."""
        seen = []

        def keep(findings):
            seen[:] = findings or seen
            return seen

        self.change_findings(keep)
        self.assertFinds("findings_end", "production/hanging_disk")
