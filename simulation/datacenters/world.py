"""
Simulates a federation of three datacenters: first a phase with faults, then one in which it must converge. In some
worlds, the secondaries must then work without the primary, or the primary changes several times.

The clients check the rules about single requests. An unexpected error in the log is a failure.
"""

from collections import Counter, defaultdict
from functools import partial
from random import Random
from tempfile import TemporaryDirectory

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from simulation.agents import TOKEN
from simulation.datacenters.absent_primary import AbsentPrimary, can_lose_primary
from simulation.datacenters.changing_primaries import ChangingPrimaries
from simulation.datacenters.clients import FailoverClient, LocalClient, RemoteClient
from simulation.datacenters.faults import DatacentersFaults
from simulation.datacenters.federation import SimulatedFederation
from simulation.datacenters.mesh import MeshClient, check_mesh
from simulation.datacenters.replication import (
    ReplicatedWriter,
    check_applied_once,
    check_replicated,
)
from simulation.datacenters.troubles import Troubles
from simulation.doctor.rules import DoctorRules
from simulation.failure_report import Transcript, as_violation, logged_failures
from simulation.invariants import InvariantViolated
from txconsul.testing.memory_agent import MemoryAgent

#: So many consecutive seeds begin with the same federation, since its start costs more than a world.
SEEDS_PER_FEDERATION = 20
#: The interval between two observations of the agents.
CHECK_SECONDS = 0.5
#: The faults last between so many seconds, or as long as the operator's procedure.
FAULT_SECONDS = (6.0, 18.0)
#: The share of simulations with faults that last longer than gossip and the pauses between retries need to react.
LONG_SHARE = 0.04
LONG_FAULT_SECONDS = (60.0, 150.0)
#: The share of simulations that end with an absence of the primary, if their secondaries have the tokens.
ABSENT_PRIMARY_SHARE = 0.25
#: The share of the others that end with changes of the primary.
CHANGING_PRIMARIES_SHARE = 0.15
#: Seconds within which the clients' last writes arrive, also those that failed for them. The operator waits for that.
LATE_WRITE_SECONDS = 30.0
CLIENTS = (LocalClient, RemoteClient, FailoverClient, ReplicatedWriter, MeshClient)


class DatacentersWorld:
    """
    @ivar federation: the agents.
    @ivar transcript: what happened.
    @ivar checked: how often each rule applied to a request.
    @ivar sessions: for each datacenter, the names of the sessions that clients have created there.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "datacenters"
    make_faults: type[DatacentersFaults] = DatacentersFaults

    def __init__(self, seed: int, servers: int | None = None, federation: SimulatedFederation | None = None) -> None:
        """
        @param servers: in each datacenter, or None to let the seed choose.
        @param federation: that of this seed, if it is already started.
        """
        self._rng = Random(f"datacenters {seed}")
        self.seed = seed
        self.federation = federation or SimulatedFederation(seed // SEEDS_PER_FEDERATION, servers)
        self.size = len(self.federation.cluster.servers)
        self.clock = self.federation.clock
        self.transcript = Transcript()
        self.histories_checked = 0
        self.checked: Counter[str] = Counter()
        self.sessions: defaultdict[str, list[str]] = defaultdict(list)
        self._values = 0
        self._violation: InvariantViolated | None = None
        self.troubles = Troubles(self.federation)
        self.faults = self.make_faults(self, Random(f"faults {seed}"))

    # ---- for the clients and faults ----

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""
        self.transcript.add(self.clock.now, line)

    def failed(self, reason: Failure) -> None:
        """Record a failure as a violation; the first one ends the run."""
        self._violation = self._violation or as_violation(reason)

    def next_value(self) -> str:
        """A value that was never written."""
        self._values += 1
        return f"v{self._values}"

    def any_agent(self, rng: Random) -> MemoryAgent:
        """Any agent, running or not."""
        return rng.choice(list(self.federation.cluster.agents.values()))

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop at this time.
        @raise InvariantViolated: an invariant was violated.
        """
        ended: list[object] = []
        with logged_failures(self.failed), TemporaryDirectory() as backups:
            Deferred.fromCoroutine(self._run(backups)).addCallbacks(ended.append, self.failed)
            while not ended and (until is None or self.clock.now < until):
                self.clock.advance(CHECK_SECONDS)
                self.troubles.observe()
                for agent in self.federation.cluster.agents.values():
                    if agent.failure is not None:
                        self.failed(agent.failure)
                if self._violation is not None:
                    raise self._violation
            if ended:
                DoctorRules(self.federation.cluster, TOKEN, self.members).check_findings_end()

    def members(self) -> list[MemoryAgent]:
        """The agents of the datacenters that are not lost."""
        return [agent for dc in self.federation.living for agent in self.federation.agents[dc]]

    async def _run(self, backups: str) -> None:
        """@param backups: a folder for scheduled snapshots."""
        federation, rng = self.federation, self._rng
        is_long = rng.random() < LONG_SHARE
        end = self.clock.now + rng.uniform(*(LONG_FAULT_SECONDS if is_long else FAULT_SECONDS))
        slowness = 5 if is_long else 1
        self.faults.slow_down(slowness)
        self.faults.add_link_faults(self.seed, self.faults.link_fault)
        clients = [kind(self, dc) for dc in federation.ready for kind in CLIENTS]
        for client in clients:
            pause = client.pause * slowness
            self.clock.callLater(rng.uniform(0, pause), client.start, pause)
        await self.faults.operate()
        await federation.sleep(max(end - self.clock.now, 2.0))
        self.trace("*> peace")
        self.faults.stop()
        for client in clients:
            if not isinstance(client, MeshClient):
                client.stop()
        since = self.clock.now
        for check in (federation.check_federated, partial(check_replicated, federation), self._check_mesh):
            await federation.eventually("federation_converges", check, since=since)
        await check_applied_once(federation, self.sessions, self.faults.restored)
        if rng.random() < ABSENT_PRIMARY_SHARE and can_lose_primary(federation):
            for client in clients:
                client.stop()
            await AbsentPrimary(federation, rng, self.trace).run()
        elif rng.random() < CHANGING_PRIMARIES_SHARE:
            for client in clients:
                client.stop()
            if clients:
                await federation.sleep(LATE_WRITE_SECONDS)
            await ChangingPrimaries(federation, rng, self.trace, backups).run()
            for check in (partial(check_replicated, federation), self._check_mesh):
                await federation.eventually("federation_converges", check)

    async def _check_mesh(self) -> None:
        await check_mesh(self.federation, self.next_value())
