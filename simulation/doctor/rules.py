"""
The rules for the doctor. They use only its JSON, the results of clients' requests, and the servers' disks.

  - C{failures_are_not_healthy}: if requests have failed for 30 s, no agent of their datacenter says "healthy".
  - C{faults_are_named}: after a minute of a single fault that does harm, the first finding names its machine or link.
  - C{harmless_faults_are_ignored}: a harmless fault gives no finding.
  - C{findings_end}: a minute after all faults are repaired, only findings that wait for an operator remain.
  - C{doctor_responds}: each running agent responds.
  - C{states_are_equal}: after the faults, the servers of a datacenter have equal digests of their tables.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from typing import Any

from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from simulation.doctor.places import FaultPlace
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: The times of the three rules.
FAILING_SECONDS, NAMING_SECONDS, ENDING_SECONDS = 30.0, 60.0, 60.0
#: How long a client waits for a response, and then until its next request.
TIMEOUT_SECONDS, PAUSE_SECONDS = 5.0, 5.0
#: The interval between two observations of the fault tolerance.
OBSERVATION_SECONDS = 2.0
#: How long the doctor may take.
DIAGNOSIS_SECONDS = 7.0
#: Findings about settings that the simulations choose.
ABOUT_SETTINGS = ("wan-without-tls", "no-common-primary")
#: Findings that wait for an operator if their subject is no member any more.
ABOUT_FORMER_MEMBERS = ("failed-node", "missing-agent", "removed-server", "failed-datacenter")
#: The known misses of C{findings_end}: findings that outlast their cause by more than a minute, with the reasons.
KNOWN_MISSES = {
    "flapping-check": "It counts the changes of the last 15 minutes, so that a check is named while it passes.",
}

Json = dict[str, Any]


def _describe(findings: Iterable[Json]) -> str:
    def place(finding: Json) -> list[object]:
        return [part for field in ("Nodes", "Links", "Datacenters") for part in finding.get(field, ())]

    return "; ".join(f"{one['Problem']} at {place(one)}: {one['Cause']}" for one in findings) or "nothing"


class DoctorRules:
    """@ivar checked: how often each rule applied."""

    def __init__(
        self, cluster: MemoryCluster, token: str, members: Callable[[], Iterable[MemoryAgent]] | None = None
    ) -> None:
        """
        @param token: the management token.
        @param members: returns the agents that belong to the cluster; by default all do.
        """
        self.checked: Counter[str] = Counter()
        self._cluster, self._clock = cluster, cluster.clock
        self._headers = {"X-Consul-Token": token}
        self._members = members or cluster.agents.values
        #: Since when all requests have failed, by agent and target datacenter.
        self._failing: dict[tuple[MemoryAgent, str], float] = {}
        #: When the doctor was last asked about failed requests, and when the fault tolerance fell, by datacenter.
        self._asked_at: dict[str, float] = {}
        self._lowered: dict[str, float] = {}

    def _require(self, rule: str, holds: object, text: str) -> None:
        self.checked[rule] += 1
        if not holds:
            raise InvariantViolated(rule, text)

    # ---- asking the doctor ----

    async def _send(self, agent: MemoryAgent, method: str, target: str, seconds: float) -> Response | str:
        """Return a successful response, or the error."""
        try:
            response = await agent.request(method, target, b"", self._headers).addTimeout(seconds, self._clock)
        except Exception as error:  # whatever ends the connection
            return type(error).__name__
        return response if response.status == 200 else f"{response.status} {response.text[:200]}"

    async def _diagnose(self, datacenters: Collection[str] | None = None) -> dict[MemoryAgent, Json]:
        """Ask all running agents at once. One that waits for its first certificate has no API yet."""
        agents = [agent for agent in self._members() if agent.agent is not None and not agent.is_paused]
        runs = {agent: agent.agent for agent in agents if datacenters is None or datacenter_of(agent) in datacenters}
        requests = [self._send(agent, "GET", "/v1/txconsul/diagnosis", DIAGNOSIS_SECONDS) for agent in runs]
        responses = await gatherResults([Deferred.fromCoroutine(request) for request in requests])
        diagnoses = {}
        for (agent, run), response in zip(runs.items(), responses, strict=True):
            if isinstance(response, Response):
                diagnoses[agent] = response.json()
            elif agent.agent is run and not agent.is_paused:
                self._require("doctor_responds", False, f"the doctor of {agent.name} fails: {response}")
        return diagnoses

    def _findings(self, diagnosis: Json) -> list[Json]:
        """The findings, without those that wait for an operator."""
        members = list(self._members())
        local = [one for one in members if datacenter_of(one) == diagnosis["Datacenter"]]
        voters = sum(one.is_server and not one.configuration.get("read_replica") for one in local)
        names = {name for agent in members for name in (agent.node_name, datacenter_of(agent))}
        lost = set(map(datacenter_of, self._cluster.agents.values())) - names

        def waits(finding: Json) -> bool:
            problem = finding["Problem"]
            if problem in ABOUT_FORMER_MEMBERS:
                named = {*finding.get("Nodes", ()), *finding.get("Datacenters", ())}
                return bool(named) and not named & names
            if finding.get("Job") == "kv_replication":  # its setting still names the source
                return any(f" from {dc})" in finding["Title"] for dc in lost)
            if problem == "keys-from-old-primary":  # the same after a promotion
                return bool(lost)
            return problem in ABOUT_SETTINGS or (problem == "two-voters" and voters == 2)

        return [finding for finding in diagnosis["Findings"] or () if not waits(finding)]

    # ---- rule 1, and the harm that a fault does ----

    def start_clients(self, failed: Callable[[Failure], object]) -> None:
        """
        Watch the fault tolerance, and let clients write at each agent. One in each datacenter writes to the others.

        @param failed: gets each violation.
        """
        last = {datacenter_of(agent): agent for agent in self._members()}
        for dc in last:
            Deferred.fromCoroutine(self._watch_tolerance(dc)).addErrback(failed)
            for agent in self._members():
                if datacenter_of(agent) == dc or agent in last.values():
                    Deferred.fromCoroutine(self._write(agent, dc)).addErrback(failed)

    async def _write(self, agent: MemoryAgent, dc: str) -> None:
        key, own = (agent, dc), datacenter_of(agent)
        healthy: list[str] | None = None
        # A datacenter that is given up gets no more requests. A restarted server does not even know its name.
        while agent in self._members() and dc in map(datacenter_of, self._members()):
            sent_at = self._clock.now
            result = await self._send(agent, "PUT", f"/v1/kv/doctor?dc={dc}", TIMEOUT_SECONDS)
            if isinstance(result, Response) or not agent.is_up:  # nothing uses an agent that is down
                self._failing.pop(key, None)
                healthy = None
            else:
                seconds = self._clock.now - self._failing.setdefault(key, sent_at)
                if healthy is not None:  # one more request has failed, so the verdict was not of the recovery
                    text = f"writes to {dc} at {agent.name} have failed for {seconds:.0f} s ({result})"
                    self._require("failures_are_not_healthy", not healthy, f"{text}, but {healthy} say healthy")
                    healthy = None
                elif min(seconds, self._clock.now - self._asked_at.get(own, 0.0)) >= FAILING_SECONDS:
                    self._asked_at[own] = self._clock.now
                    healthy = [one.name for one, said in (await self._diagnose([own])).items() if _is_healthy(said)]
            await deferLater(self._clock, PAUSE_SECONDS)
        self._failing.pop(key, None)

    async def _watch_tolerance(self, dc: str) -> None:
        """The tolerance is lowered while fewer voters than at first have stored what was committed a moment ago."""
        first = committed = 0
        while True:
            servers = [one for one in self._members() if one.is_server and datacenter_of(one) == dc]
            voters = [one for one in servers if one.agent is not None and one.agent.server.consensus.has_vote]
            working = sum(one.disk.log.base + len(one.disk.log.entries) >= committed for one in voters)
            first = first or working
            if working < first:
                self._lowered.setdefault(dc, self._clock.now)
            else:
                self._lowered.pop(dc, None)
            indexes = [one.agent.server.consensus.commit_index for one in voters if one.agent is not None]
            committed = max(indexes, default=committed)
            await deferLater(self._clock, OBSERVATION_SECONDS)

    def _harmed_datacenters(self) -> set[str]:
        """Those whose requests have failed, or whose fault tolerance has been lowered, for a minute."""
        times = [*self._lowered.items(), *[(datacenter_of(key[0]), since) for key, since in self._failing.items()]]
        return {dc for dc, since in times if self._clock.now - since >= NAMING_SECONDS}

    # ---- rule 2 ----

    def check_fault_is_named(self, place: FaultPlace, *, even_if_harmless: bool) -> None:
        """
        Check the agents of the datacenters that a fault has harmed. Without a checked token, there are no names.

        @param even_if_harmless: also check those of the datacenters in which it is.
        """
        datacenters = self._harmed_datacenters() | (place.reporting_datacenters if even_if_harmless else set())
        for agent, diagnosis in self._cluster.result(Deferred.fromCoroutine(self._diagnose(datacenters))).items():
            findings = self._findings(diagnosis)
            is_named = findings and (diagnosis.get("Limited") or place.is_named(findings[0], agent))
            text = f"the fault is at {place}, but {agent.name} finds {_describe(findings)}"
            self._require("faults_are_named", is_named, text)

    def check_fault_is_ignored(self) -> None:
        """Check that no agent has a finding."""
        findings = self._any_findings()
        self._require("harmless_faults_are_ignored", not findings, findings)

    # ---- rule 3 ----

    def _any_findings(self, ignored: Collection[str] = ()) -> str:
        diagnoses = self._cluster.result(Deferred.fromCoroutine(self._diagnose()))
        for agent, diagnosis in diagnoses.items():
            if findings := [finding for finding in self._findings(diagnosis) if finding["Problem"] not in ignored]:
                return f"{agent.name} finds {_describe(findings)}"
        return ""

    def check_findings_end(
        self, repaired_at: float | None = None, run_until: Callable[[float], object] | None = None
    ) -> None:
        """
        Check that no agent has a finding, and then the states. This does not wait if there is no finding now.

        @param repaired_at: when the last fault was repaired; by default now.
        @param run_until: lets the time pass, if the simulation has work to do meanwhile.
        """
        deadline = (self._clock.now if repaired_at is None else repaired_at) + ENDING_SECONDS
        findings = self._any_findings(KNOWN_MISSES)
        if findings and self._clock.now < deadline:
            (run_until or self._clock.run_until)(deadline)
            findings = self._any_findings(KNOWN_MISSES)
        self._require("findings_end", not findings, f"{ENDING_SECONDS:.0f} s after the repair, {findings}")
        self.check_states()

    def check_states(self) -> None:
        """Check that the servers of each datacenter have equal states."""
        for agent in {datacenter_of(agent): agent for agent in self._members() if agent.is_up}.values():
            response = agent.ask("PUT", "/v1/txconsul/verify-state", b"", self._headers)
            is_equal = response.status == 200 and not response.json()["Differences"]
            self._require("states_are_equal", is_equal, f"{agent.name}: {response.text}")


def _is_healthy(diagnosis: Json) -> bool:
    """A finding about settings changes the verdict, but is not about the failure."""
    problems = {finding["Problem"] for finding in diagnosis["Findings"] or ()}
    return diagnosis["Verdict"] == "healthy" or problems <= set(ABOUT_SETTINGS)
