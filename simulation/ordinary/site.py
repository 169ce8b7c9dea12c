"""All machines of a world, their clusters, their time, and the requests of their operator."""

import shutil
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from simulation.failure_report import Transcript, as_violation
from simulation.invariants import InvariantViolated
from simulation.ordinary.disks import SimulatedDisks
from simulation.ordinary.machine import OrdinaryMachine, WireWithNames
from simulation.secured.deployment import TimeIsUp
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import Body
from txconsul.testing.memory_cluster import MemoryCluster

#: The interval between two observations.
CHECK_SECONDS = 1.0
#: How long the operator waits for a response, and for the effect of a command.
TIMEOUT_SECONDS, PATIENCE_SECONDS = 15.0, 120.0
#: The key whose value names the cluster and the datacenter that have written it.
OWNER_KEY = "/v1/kv/owner"


class SavedSnapshot(NamedTuple):
    """An archive, and the number of the release that its keys have."""

    archive: bytes
    release: int


@dataclass(eq=False)
class OrdinaryCluster:
    """
    Datacenters that belong together.

    @ivar token: the management token. Without ACLs, it is ignored.
    @ivar datacenters: the primary comes first.
    """

    name: str
    token: str
    datacenters: list[OrdinaryDatacenter] = field(default_factory=list)


@dataclass(eq=False)
class OrdinaryDatacenter:
    """
    @ivar dns_name: its agents have it in C{retry_join}.
    @ivar machines: those that belong to it, also while they are off.
    @ivar release: the number of the last acknowledged write of its keys.
    @ivar saved: the snapshots that the operator has.
    @ivar free_addresses: those of its servers that have ended without leaving.
    @ivar next_addresses: those that its next servers get.
    """

    cluster: OrdinaryCluster
    name: str
    dns_name: str
    machines: list[OrdinaryMachine] = field(default_factory=list)
    release: int = 0
    saved: list[SavedSnapshot] = field(default_factory=list)
    free_addresses: list[str] = field(default_factory=list)
    next_addresses: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.cluster.name}/{self.name}"

    @property
    def servers(self) -> list[OrdinaryMachine]:
        """Its servers, without read replicas."""
        return [one for one in self.machines if one.is_server and not one.configuration.get("read_replica")]

    @property
    def clients(self) -> list[OrdinaryMachine]:
        """Its client agents."""
        return [one for one in self.machines if not one.is_server]

    @property
    def running(self) -> list[OrdinaryMachine]:
        """Its machines whose agents run."""
        return [one for one in self.machines if one.is_up]


class OrdinarySite:
    """
    @ivar memory: has the clock, the network and all machines that ever were.
    @ivar clusters: the first is the one that the steps are about. Others are nearby.
    @ivar free_addresses: those of servers that have left for good; likewise C{free_names}.
    @ivar skipped: the seconds by which all clocks were stepped.
    @ivar checked: how often each rule applied.
    @ivar warnings: the warnings and errors in the logs of all agents.
    @ivar until: the time at which L{advance} raises L{TimeIsUp}.
    """

    def __init__(self, seed: int) -> None:
        self.rng = Random(f"site {seed}")
        self.memory = MemoryCluster(0, seed=seed)
        self.wire = self.memory.wire = WireWithNames(self.memory)
        self.clock = self.memory.clock
        self.disks = SimulatedDisks(Random(f"disks {seed}"))
        self.transcript = Transcript()
        self.clusters: list[OrdinaryCluster] = []
        self.free_addresses: list[str] = []
        self.free_names: list[str] = []
        self.skipped = 0.0
        self.checked: Counter[str] = Counter()
        self.warnings: list[str] = []
        self.until = float("inf")
        self._machines: list[OrdinaryMachine] = []
        self._addresses = 0
        self._violation: InvariantViolated | None = None

    @property
    def datacenters(self) -> list[OrdinaryDatacenter]:
        """Those of all clusters."""
        return [dc for cluster in self.clusters for dc in cluster.datacenters]

    # ---- machines ----

    def new_address(self) -> str:
        """Return an address that was never used."""
        self._addresses += 1
        return f"10.0.{self._addresses // 250}.{self._addresses % 250 + 1}"

    def new_machine(self, address: str, configuration: dict[str, Any]) -> OrdinaryMachine:
        """Make a machine with an empty disk. By default, its node has the name of its host."""
        name = f"{'server' if configuration['server'] else 'client'}{len(self._machines) + 1}"
        machine = OrdinaryMachine(self.memory, self.disks, name, address, configuration)
        machine.wall_offset = self.skipped
        self._machines.append(machine)
        return machine

    def discard(self, dc: OrdinaryDatacenter, machine: OrdinaryMachine) -> None:
        """Switch a machine off for good."""
        machine.kill(silent=True)
        dc.machines.remove(machine)
        self.wire.release(machine.address)
        shutil.rmtree(machine.directory, ignore_errors=True)

    def cut_off(self, machine: OrdinaryMachine) -> None:
        """Drop the packets between a machine and all other present ones."""
        self.memory.part([machine.name], [one.name for one in self._machines if one is not machine])

    def kill_all(self) -> None:
        """End all processes, which closes their files."""
        for machine in self._machines:
            machine.kill()

    # ---- rules ----

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""
        self.transcript.add(self.clock.now, line.replace(f"{self.disks.root}/", ""))

    def failed(self, reason: Failure) -> None:
        """Record a failure as a violation. The first one ends the run at the next L{advance}."""
        self._violation = self._violation or as_violation(reason)

    def require(self, rule: str, holds: object, text: str) -> None:
        """Record a violation unless a rule holds."""
        self.checked[rule] += 1
        if not holds:
            self.failed(Failure(InvariantViolated(rule, text.replace(f"{self.disks.root}/", ""))))

    def _observe(self) -> None:
        for dc in self.datacenters:
            for machine in dc.machines:
                reason = machine.failure and machine.failure.getErrorMessage()
                self.require("agents_start", machine.failure is None, f"{machine} has exited: {reason}")
            if len(self.clusters) > 1:
                for machine in dc.running:
                    Deferred.fromCoroutine(self._check_apart(dc, machine)).addErrback(self.failed)

    async def _check_apart(self, dc: OrdinaryDatacenter, machine: OrdinaryMachine) -> None:
        """Require that an agent shows neither the servers nor the data of another cluster."""
        others = [other for other in self.datacenters if other.cluster is not dc.cluster]
        foreign = {server.stored_id(): f"{server} of {other}" for other in others for server in other.servers}
        group = await self.request(dc, machine, "GET", "/v1/operator/raft/configuration?stale")
        for server in () if isinstance(group, str) else group.json()["Servers"] or ():
            text = f"{machine} of {dc} has {foreign.get(server['ID'])} in its Raft group"
            self.require("clusters_stay_apart", server["ID"] not in foreign, text)
        members = await self.request(dc, machine, "GET", "/v1/agent/members")
        for member in () if isinstance(members, str) else members.json():
            text = f"{machine} of {dc} has {foreign.get(member['Tags']['id'])} in its LAN pool"
            self.require("clusters_stay_apart", member["Tags"]["id"] not in foreign, text)
        owner = await self.request(dc, machine, "GET", f"{OWNER_KEY}?raw&stale")
        if not isinstance(owner, str):
            text = f"{machine} of {dc} serves the data of {owner.text}"
            self.require("clusters_stay_apart", owner.text == str(dc), text)

    # ---- time ----

    def step_clocks(self, seconds: float) -> None:
        """Move the time of day of all machines. Their timers do not notice that."""
        self.skipped += seconds
        for machine in self._machines:
            machine.wall_offset = self.skipped

    def advance(self, seconds: float) -> None:
        """
        Let time pass.

        @raise InvariantViolated: a rule was violated.
        """
        end = self.clock.now + seconds
        while self._violation is None and self.clock.now < end:
            self._observe()
            self.clock.advance(min(CHECK_SECONDS, end - self.clock.now))
        if self._violation is not None:
            raise self._violation
        if self.clock.now > self.until:
            raise TimeIsUp

    def wait(self, problem: Callable[[], str]) -> None:
        """
        Let time pass until a function returns no problem.

        @raise InvariantViolated: that takes so long that the operator would have to act.
        """
        deadline = self.clock.now + PATIENCE_SECONDS
        while (text := problem()) and self.clock.now < deadline:
            self.advance(CHECK_SECONDS)
        findings = self._first_findings() if text else ""
        self.require("no_repair_is_needed", not text, f"after {PATIENCE_SECONDS:.0f} s, {text}{findings}")
        self.advance(0)

    def _first_findings(self) -> str:
        """Describe the doctor's first finding in each datacenter, for a report."""
        text = ""
        for dc in self.datacenters:
            response = self.send(dc, dc.running[0], "GET", "/v1/txconsul/diagnosis") if dc.running else ""
            if not isinstance(response, str) and (findings := response.json()["Findings"]):
                text += f". The doctor of {dc} finds {findings[0]['Problem']}: {findings[0]['Cause']}"
        return text

    # ---- requests ----

    async def request(
        self,
        dc: OrdinaryDatacenter,
        machine: OrdinaryMachine,
        method: str,
        target: str,
        body: Body = b"",
        seconds: float = TIMEOUT_SECONDS,
    ) -> Response | str:
        """Send a request with the management token. Return the response if its status is 200, or else the error."""
        sending = machine.request(method, target, body, {"X-Consul-Token": dc.cluster.token})
        try:
            response = await sending.addTimeout(seconds, self.clock)
        except Exception as error:  # whatever ends the connection
            return type(error).__name__
        return response if response.status == 200 else f"{response.status} {response.text[:400].strip()}"

    def send(
        self, dc: OrdinaryDatacenter, machine: OrdinaryMachine, method: str, target: str, body: Body = b""
    ) -> Response | str:
        """Send a request, and wait for its end. See L{request}."""
        return self.memory.result(Deferred.fromCoroutine(self.request(dc, machine, method, target, body)))

    def insist(self, dc: OrdinaryDatacenter, method: str, target: str, body: Body = b"") -> Response:
        """Send a request to any running server of a datacenter, until it succeeds. See L{wait}."""
        responses: list[Response] = []

        def problem() -> str:
            server = self.rng.choice([one for one in dc.servers if one.is_up] or dc.servers)
            result = self.send(dc, server, method, target, body)
            if isinstance(result, str):
                return f"{method} {target} fails at {server} of {dc}: {result}"
            responses.append(result)
            return ""

        self.wait(problem)
        return responses[0]
