"""
Takes a cluster through some steps of ordinary life. There is no fault, so no protection may do harm.

The rules use only responses, the log, the doctor and the exits of agents:

  1. C{agents_start}: no agent refuses to start, or exits. C{no_repair_is_needed}: after each step, the cluster works
     again by itself, with its data and its replication. C{clusters_stay_apart}: no server with one cluster's data votes
     or serves in another.
  2. C{patient_clients_succeed}, C{leader_stays} and C{slow_is_not_frozen}, while disks or links are evenly slow.
  3. C{idle_agents_are_not_overloaded}: nothing is dropped, refused or blamed as overload.
  4. C{writes_apply_once}, also if a former leader passes them on.
  5. C{running_agents_stay} in the catalog, while machines reboot in a large pool.

In the end all agents restart, and the doctor must find nothing. An unexpected error in the log is a failure.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from random import Random

from twisted.logger import ILogObserver, LogEvent, LogLevel, formatEvent, globalLogPublisher
from zope.interface import provider

from simulation.doctor.rules import DoctorRules
from simulation.failure_report import logged_failures
from simulation.ordinary.operator import OrdinaryOperator, OrdinarySetup
from simulation.ordinary.site import CHECK_SECONDS, OrdinarySite
from simulation.ordinary.steps import STEPS
from simulation.ordinary.watched_threads import watched_threads
from simulation.secured.deployment import TimeIsUp
from simulation.slow_snapshots import slow_snapshots

#: What a seed chooses from.
SECURITIES = ("open", "acls", "secured")
SIZES = ((1,), (3,), (3,), (3,), (1, 1), (3, 1), (1, 3))
MULTIPLIERS = (1, 2, 5)
SYNC_SECONDS = (0.0, 0.002, 0.02)
#: The share of worlds whose servers get their votes and leave sooner than by default.
QUICK_SHARE = 0.6
#: The share of worlds that begin with so many writes that the logs are shortened.
BUSY_SHARE = 0.5
#: The least and the most steps of a world.
STEPS_MIN, STEPS_MAX = 2, 5


class OrdinaryWorld:
    """
    @ivar faults: describes the setup and the steps so far, since there are no faults.
    @ivar transcript: what the operator has done, and the warnings and errors of the log.
    @ivar checked: how often each rule applied.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "ordinary"

    def __init__(
        self, seed: int, servers: int | None = None, setup: OrdinarySetup | None = None, steps: Sequence[str] = ()
    ) -> None:
        """
        Plan the world. The seed chooses what is not given.

        @param servers: the first number of servers in each datacenter.
        @param steps: names in L{STEPS}.
        """
        rng = self._rng = Random(f"ordinary {seed}")
        sizes = tuple(servers or size for size in rng.choice(SIZES))
        drawn = OrdinarySetup(
            rng.choice(SECURITIES), sizes, rng.choice(MULTIPLIERS), rng.random() < QUICK_SHARE, rng.choice(SYNC_SECONDS)
        )
        self._setup = setup or drawn
        self._steps = steps or self._draw_steps()
        self._site = site = OrdinarySite(seed)
        site.disks.sync_seconds = self._setup.sync_seconds
        self._operator = OrdinaryOperator(site, self._setup, rng)
        self.seed, self.size, self.histories_checked = seed, sum(self._setup.sizes), 0
        self.clock, self.transcript, self.checked = site.clock, site.transcript, site.checked
        self.faults = str(self._setup)

    def _draw_steps(self) -> list[str]:
        rng, weights = self._rng, {name: step.weight for name, step in STEPS.items() if step.fits(self._setup)}
        first = ["write_much"] if rng.random() < BUSY_SHARE else []
        return [*first, *rng.choices([*weights], [*weights.values()], k=rng.randint(STEPS_MIN, STEPS_MAX))]

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop soon after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        site = self._site
        site.until = until or site.until
        with (
            site.disks.mounted(),
            watched_threads(),
            slow_snapshots(self.seed),
            logged_failures(site.failed),
            self._tracing_warnings(),
            suppress(TimeIsUp),
        ):
            try:
                self._found()
                for name in self._steps:
                    self._take_step(name)
                self._finish()
            finally:
                site.kill_all()

    @contextmanager
    def _tracing_warnings(self) -> Iterator[None]:
        @provider(ILogObserver)
        def observe(event: LogEvent) -> None:
            if event.get("log_level") in (LogLevel.warn, LogLevel.error):
                self._site.warnings.append(line := formatEvent(event))
                self._site.trace(f"log> {line}")

        globalLogPublisher.addObserver(observe)
        try:
            yield
        finally:
            globalLogPublisher.removeObserver(observe)

    def _found(self) -> None:
        operator, sizes = self._operator, self._setup.sizes
        cluster = operator.new_cluster()
        for number, size in enumerate(sizes, 1):
            operator.found(operator.new_datacenter(cluster, f"dc{number}"), size)
        operator.wait_until_well(cluster)

    def _take_step(self, name: str) -> None:
        site = self._site
        dc = self._rng.choice(site.clusters[0].datacenters)
        self.faults += f", {name}"
        self._operator.trace(f"step {name} in {dc}")
        STEPS[name].run(self._operator, dc)
        self._operator.wait_until_well(site.clusters[0])

    def _finish(self) -> None:
        """Restart all agents, since only a start shows whether they accept their data. Then ask the doctor."""
        site, operator, cluster = self._site, self._operator, self._site.clusters[0]
        self.faults += ", the last restart"
        for dc in cluster.datacenters:
            STEPS["restart_all"].run(operator, dc)
            operator.wait_until_well(cluster)
        machines = [machine for dc in cluster.datacenters for machine in dc.machines]
        DoctorRules(site.memory, cluster.token, lambda: machines).check_findings_end()
        site.advance(CHECK_SECONDS)
