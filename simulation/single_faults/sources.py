"""The faults of the other simulations, one at a time, lasting until they are repaired."""

import typing
from collections.abc import Collection, Iterable, Sequence
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import LoopingCall

from simulation import agents_faults, nodes
from simulation.agents import TOKEN, configuration_of_seed
from simulation.agents_faults import AgentsFaults
from simulation.datacenters import faults as federation_faults
from simulation.datacenters.faults import DatacentersFaults
from simulation.datacenters.federation import SimulatedFederation
from simulation.datacenters.world import CHECK_SECONDS, DatacentersWorld
from simulation.failure_report import Transcript
from simulation.members import datacenter_of
from simulation.nodes import NodesWorld
from simulation.outages import world as outages
from simulation.outages.world import OutagesWorld
from simulation.secured import world as secured
from simulation.secured.world import SecuredWorld
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: How long a fault lasts: a minute after it has begun to do harm, and the time for a diagnosis.
FAULT_SECONDS = 80.0
#: The share of federations with one server in each datacenter, which take much less time.
SMALL_FEDERATION_SHARE = 0.6


class SingleFault(typing.Protocol):
    """
    A cluster, and one fault for it. It is made from a seed and the name of the fault.

    @cvar names: of all faults. They come from the tables of the simulation, so that none can be forgotten.
    @ivar token: the management token, once the cluster has started.
    """

    names: Sequence[str]
    cluster: MemoryCluster
    transcript: Transcript
    token: str

    def __init__(self, seed: int, fault: str) -> None: ...

    def start(self) -> None:
        """Start the cluster."""

    def members(self) -> Iterable[MemoryAgent]:
        """The agents that belong to the cluster."""

    def inject(self) -> Collection[str]:
        """Begin the fault. Return the hosts at fault that L{simulation.doctor.places} cannot see."""

    def repair(self) -> None:
        """End the fault."""


def start_stopped(cluster: MemoryCluster) -> None:
    """Start the agents that are down. They know all others, as real ones do by their gossip snapshot."""
    for agent in cluster.agents.values():
        if not agent.is_up:
            others = [one for one in cluster.agents.values() if one is not agent]
            agent.configuration["retry_join"] = [
                one.name for one in others if datacenter_of(one) == datacenter_of(agent)
            ]
            agent.start()


class _LastingAgentsFaults(AgentsFaults):
    def _schedule_next(self) -> None:
        """No fault begins by itself."""

    def _duration(self, seconds: float) -> float:
        return 10 * FAULT_SECONDS

    def _pause_server(self, agent: MemoryAgent) -> None:
        agent.pause(FAULT_SECONDS)


class SingleAgentsFault:
    """A L{SingleFault} of the simulation C{agents}."""

    names: Sequence[str] = tuple(agents_faults.FAULTS)
    token = TOKEN

    def __init__(self, seed: int, fault: str) -> None:
        self._seed, self._fault = seed, fault
        needs = agents_faults.FAULTS[fault]
        datacenters = ("dc1", "dc2") if needs == "datacenters" else ("dc1",)
        keys = {"primary_datacenter": "dc1", **configuration_of_seed(seed, datacenters)}
        sizes = (1, 1) if needs == "datacenters" else (3, 2)
        self.cluster = MemoryCluster(*sizes, datacenters=datacenters, seed=seed, configuration=keys)
        if needs == "replicas":
            self.cluster.add(read_replica=True)
        self.clock, self.transcript = self.cluster.clock, Transcript()

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""
        self.transcript.add(self.clock.now, line)

    def new_address(self) -> str:
        """An address that was never used."""
        return "10.100.0.1"

    def start(self) -> None:
        """See L{SingleFault}."""
        self.cluster.start()
        self._faults = _LastingAgentsFaults(self, Random(f"faults {self._seed}"))
        self.cluster.wire.conditions.loss = 0.0  # it would be a second fault

    def members(self) -> Iterable[MemoryAgent]:
        """See L{SingleFault}."""
        return self.cluster.agents.values()

    def inject(self) -> Collection[str]:
        """See L{SingleFault}."""
        getattr(self._faults, f"_{self._fault}")()
        return ()

    def repair(self) -> None:
        """See L{SingleFault}."""
        self._faults.stop()
        self._faults.set_clocks()
        start_stopped(self.cluster)


class SingleNodesFault(NodesWorld):
    """A L{SingleFault} of the simulation C{nodes}."""

    names: Sequence[str] = tuple(dict.fromkeys(nodes.CHANGES))
    token = TOKEN

    def __init__(self, seed: int, fault: str) -> None:
        super().__init__(seed)
        self._fault = fault

    def members(self) -> Iterable[MemoryAgent]:
        """See L{SingleFault}."""
        return self.cluster.agents.values()

    def inject(self) -> Collection[str]:
        """See L{SingleFault}."""
        getattr(self, f"_{self._fault}")()
        return ()

    def repair(self) -> None:
        """Each change ends with running agents."""


class _LastingDatacentersFaults(DatacentersFaults):
    def _inject_next(self) -> None:
        """No fault begins by itself."""

    def _duration(self, seconds: float) -> float:
        return 10 * FAULT_SECONDS


class SingleDatacentersFault(DatacentersWorld):
    """A L{SingleFault} of the simulation C{datacenters}."""

    names: Sequence[str] = (*federation_faults.LINK_FAULTS, *federation_faults.PROCEDURES)
    token = TOKEN
    make_faults = _LastingDatacentersFaults

    def __init__(self, seed: int, fault: str) -> None:
        is_small = fault != "silent_server" and Random(f"small {seed}").random() < SMALL_FEDERATION_SHARE
        super().__init__(seed, federation=SimulatedFederation(seed, 1 if is_small else None, may_start_late=False))
        self.cluster, self._fault = self.federation.cluster, fault

    def start(self) -> None:
        """See L{SingleFault}."""
        observing = LoopingCall(self.troubles.observe)
        observing.clock = self.clock  # type: ignore[assignment]
        observing.start(CHECK_SECONDS)

    def inject(self) -> Collection[str]:
        """See L{SingleFault}."""
        is_procedure = self._fault in federation_faults.PROCEDURES
        self.faults.procedure = self._fault if is_procedure else "nothing"
        if is_procedure:
            self.cluster.result(Deferred.fromCoroutine(self.faults.operate()))
        else:
            getattr(self.faults, f"_{self._fault}")()
        return ()

    def repair(self) -> None:
        """See L{SingleFault}."""
        self.faults.stop()


class SingleOutagesFault(OutagesWorld):
    """A L{SingleFault} of the simulation C{outages}."""

    names: Sequence[str] = (*outages.OUTAGES, *outages.RESTARTS, *outages.DISKS, *outages.CHANGES)
    token = TOKEN

    def __init__(self, seed: int, fault: str) -> None:
        super().__init__(seed, 3 if fault == "leaderless" else None)
        self.cluster, self._fault = self._dc.cluster, fault

    def members(self) -> Iterable[MemoryAgent]:
        """See L{SingleFault}."""
        return self.cluster.agents.values()

    def inject(self) -> Collection[str]:
        """See L{SingleFault}."""
        fault = self._fault
        if fault in outages.CHANGES:
            self._change(fault, "good")
        elif fault in outages.DISKS:
            self._break_disk(fault)
            self._dc.deny()  # so that there is something to store
        elif fault in outages.RESTARTS:
            self._end_agent(fault)
        elif fault in outages.WHOLE_ROUNDS:
            getattr(self, f"_{fault}")()
        else:
            self._begin_outage(fault)
        return ()

    def repair(self) -> None:
        """See L{SingleFault}."""
        dc = self._dc
        self._prepare_return()
        dc.cluster.mend()
        dc.restart_servers()
        self._remove_revoked_service()
        if not dc.client.is_up:
            self._start_agent()
        if self._fault == "revoke":
            self._replace_dns_token()


class SingleSecuredFault(SecuredWorld):
    """A L{SingleFault} of the simulation C{secured}."""

    names: Sequence[str] = (
        *secured.RESTARTS,
        *secured.ABSENCES,
        *filter(None, secured.OPERATIONS),
        *(name for name in secured.ROUNDS if name not in ("restart", "absence")),
    )
    token = ""

    def __init__(self, seed: int, fault: str) -> None:
        super().__init__(seed, 3 if fault == "replace_server" else None)
        self.cluster, self._fault = self._deployment.cluster, fault
        self._has_operator = False  # its rotations would be a second fault
        self._agents: list[MemoryAgent] = []

    def start(self) -> None:
        """See L{SingleFault}."""
        self.cluster.start()
        self._recover()
        self.token = self.cluster.management_token

    def members(self) -> Iterable[MemoryAgent]:
        """See L{SingleFault}."""
        return self._deployment.members

    def inject(self) -> Collection[str]:
        """See L{SingleFault}."""
        fault, deployment = self._fault, self._deployment
        if fault in secured.OPERATIONS:
            getattr(self._operator, fault)()
            return ()
        if fault in secured.ROUNDS:
            getattr(self, f"_{fault}")()
            return ()
        agents = self._agents = self._begin_fault()
        while not deployment.present:
            agents = self._agents = self._begin_fault()
        if fault in secured.RESTARTS:
            self._stop(agents, fault)
        else:
            self._begin_absence(agents, fault, "power_failure")
        for agent in deployment.suspended:
            agent.pause(FAULT_SECONDS)
        return ()

    def repair(self) -> None:
        """See L{SingleFault}."""
        self._deployment.steady = self._deployment.suspended = []
        self.cluster.mend()
        self._start([agent for agent in self._agents if not agent.is_up])
