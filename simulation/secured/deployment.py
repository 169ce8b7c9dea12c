"""Two secured datacenters, their time, their clients, and what they must be able to do."""

from collections import Counter
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from twisted.python.failure import Failure

from simulation.failure_report import Transcript, as_violation
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of, missing_members, suspected_members
from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.net.http_client.http1 import Response
from txconsul.serf.messages import MemberStatus
from txconsul.testing.memory_agent import BEGAN_UTC, Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

DATACENTERS = ("dc1", "dc2")
#: The numbers of servers in the two datacenters. Each also has a client agent.
LAYOUTS = ((3, 3), (3, 1), (1, 3), (1, 1))
DAY = 24 * 3600.0
#: The interval between two observations of the agents. In each, a client sends one request.
CHECK_SECONDS = 1.0
#: How long a client waits for a response.
TIMEOUT_SECONDS = 10.0


class TimeIsUp(Exception):
    """The simulation was to stop at this time."""


def secured_of(agent: MemoryAgent) -> SecuredAgent | None:
    """The credentials of an agent; None while it does not run with any."""
    return None if agent.agent is None else agent.agent.secured


class SecuredDeployment:
    """
    @ivar members: the agents that belong to the cluster.
    @ivar absent: those of them that are off, suspended or cut off.
    @ivar suspended: those whose processes do not run for now.
    @ivar steady: the members at which no request may fail now, and which may not count each other as failed.
    @ivar skipped: the seconds by which all clocks were stepped.
    @ivar checked: how often each rule applied.
    @ivar until: the time at which L{advance} raises L{TimeIsUp}.
    """

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: in each datacenter, or None to let the seed choose."""
        self._rng = Random(f"deployment {seed}")
        self._layout = (servers, servers) if servers else self._rng.choice(LAYOUTS)
        self.cluster = MemoryCluster(0, datacenters=DATACENTERS, seed=seed, secure=True)
        self.clock = self.cluster.clock
        self.transcript = Transcript()
        self.members: list[MemoryAgent] = []
        for dc, size in zip(DATACENTERS, self._layout, strict=True):
            self.members += [self.cluster.add(server=number < size, datacenter=dc) for number in range(size + 1)]
        self.absent: list[MemoryAgent] = []
        self.suspended: list[MemoryAgent] = []
        self.steady: list[MemoryAgent] = []
        self.skipped = 0.0
        self.checked: Counter[str] = Counter()
        self.until = float("inf")
        self._violation: InvariantViolated | None = None

    def __str__(self) -> str:
        return f"{'+'.join(map(str, self._layout))}, day {self.skipped / DAY:.0f}"

    @property
    def present(self) -> list[MemoryAgent]:
        """The members that are not absent."""
        return [agent for agent in self.members if agent not in self.absent]

    def of_datacenter(self, dc: str) -> list[MemoryAgent]:
        """The members of one datacenter."""
        return [agent for agent in self.members if datacenter_of(agent) == dc]

    def working(self) -> list[str]:
        """The datacenters that have a majority of their servers."""
        votes = Counter[str]()
        for agent in self.members:
            if agent.is_server:
                votes[datacenter_of(agent)] += -1 if agent in self.absent else 1
        return [dc for dc in DATACENTERS if votes[dc] > 0]

    # ---- rules ----

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""
        self.transcript.add(self.clock.now, f"*> day {self.skipped / DAY:.0f}: {line}")

    def failed(self, reason: Failure) -> None:
        """Record a failure as a violation. The first one ends the run at the next L{advance}."""
        self._violation = self._violation or as_violation(reason)

    def require(self, rule: str, holds: object, text: str) -> None:
        """Record a violation unless a rule holds."""
        self.checked[rule] += 1
        if not holds:
            self.failed(Failure(InvariantViolated(rule, text)))

    # ---- time ----

    def now_utc(self) -> float:
        """The time of day of all machines."""
        return BEGAN_UTC + self.clock.now + self.skipped

    def step_clocks(self, days: float) -> None:
        """Move the time of day of all machines. Their timers do not notice that."""
        self.skipped += days * DAY
        for agent in self.cluster.agents.values():
            agent.wall_offset = self.skipped
        self.trace(f"{days:.1f} days have passed")

    def advance(self, seconds: float) -> None:
        """
        Let time pass, while clients use the steady agents.

        @raise InvariantViolated: a rule was violated.
        """
        end = self.clock.now + seconds
        while self._violation is None and self.clock.now < end:
            for agent in self.suspended:
                agent.pause(CHECK_SECONDS + 2 * TIMEOUT_SECONDS)  # this also covers a request of the world
            self._observe()
            self.clock.advance(min(CHECK_SECONDS, end - self.clock.now))
        if self._violation is not None:
            raise self._violation
        if self.clock.now > self.until:
            raise TimeIsUp

    def eventually(self, rule: str, seconds: float, problem: Callable[[], str]) -> None:
        """Let time pass until a function returns no problem. @raise InvariantViolated: that takes too long."""
        since, last = self.clock.now, ""
        while (text := problem()) and self.clock.now < since + seconds:
            if text != last:
                self.trace(last := text)
            self.advance(CHECK_SECONDS)
        self.require(rule, not text, f"after {seconds:.0f} s, {text}")
        self.trace(f"{rule} after {self.clock.now - since:.0f} s")
        self.advance(0)

    def _observe(self) -> None:
        for agent in self.members:
            if agent.failure is not None:
                self.require("agents_run", False, f"{agent.name} has ended: {agent.failure.value}")
        for agent in self.steady:
            missing = self._missing_at(agent, self.steady)
            self.require("no_false_failures", not missing, f"{agent.name} counts {missing} as failed")
        if self.steady:
            agent = self._rng.choice(self.steady)
            dc = datacenter_of(self._rng.choice(self.steady))
            self._send_steady(agent, self._rng.choice(("GET", "PUT")), f"/v1/kv/simulated?dc={dc}")

    # ---- requests ----

    def _send_steady(self, agent: MemoryAgent, method: str, target: str) -> None:
        def on_end(result: Response | Failure) -> None:
            if self.steady is steady:  # otherwise a fault has begun since
                problem = _problem_of(result)
                self.require("requests_succeed", not problem, f"{agent.name} {method} {target}: {problem}")

        steady = self.steady
        request = agent.request(method, target, b"", {"X-Consul-Token": self.cluster.management_token})
        request.addTimeout(TIMEOUT_SECONDS, self.clock).addBoth(on_end)

    def send(self, agent: MemoryAgent, method: str, target: str, body: Body = b"") -> Response | Failure:
        """Send a request with the management token, and wait for its end."""
        results: list[Response | Failure] = []
        request = agent.request(method, target, body, {"X-Consul-Token": self.cluster.management_token})
        request.addTimeout(TIMEOUT_SECONDS, self.clock).addBoth(results.append)
        self.cluster.until(lambda: bool(results))
        return results[0]

    def ask(self, agent: MemoryAgent, method: str, target: str, body: Body = b"") -> Any:
        """Send a request of the operator, and return its JSON. @raise InvariantViolated: it has failed."""
        self.trace(f"{agent.name} {method} {target}")
        result = self.send(agent, method, target, body)
        self.require("operator_succeeds", not _problem_of(result), f"{method} {target}: {_problem_of(result)}")
        self.advance(0)
        assert isinstance(result, Response)
        return result.json()

    # ---- health ----

    def problem(self) -> str:
        """The first thing that does not work at the present agents of the working datacenters; empty if all does."""
        return next(filter(None, self._problems()), "")

    def usable(self) -> list[MemoryAgent]:
        """The present agents of the working datacenters."""
        working = self.working()
        return [agent for agent in self.present if datacenter_of(agent) in working]

    def _problems(self) -> Iterator[str]:
        agents = self.usable()
        for agent in agents:
            secured = secured_of(agent)
            if secured is None or secured.certificate.not_valid_after_utc.timestamp() < self.now_utc():
                yield f"{agent.name} has no valid certificate"
            if missing := self._missing_at(agent, agents):
                yield f"{agent.name} misses {missing}"
            if suspected := suspected_members(agent, agents):  # a suspicion from the fault may still time out
                yield f"{agent.name} suspects {', '.join(suspected)}"
        for agent in agents:
            for dc in self.working():
                if problem := _problem_of(self.send(agent, "PUT", f"/v1/kv/simulated?dc={dc}")):
                    yield f"{agent.name} cannot write to {dc}: {problem}"
        for agent in agents:
            if agent.is_server and agent.agent is not None:
                consensus = agent.agent.server.consensus
                if not consensus.has_vote or not consensus.leader_id:
                    yield f"{agent.name} has no vote or no leader"

    def _missing_at(self, agent: MemoryAgent, expected: list[MemoryAgent]) -> str:
        """The names of the expected agents that belong into an agent's pools, and are not alive there."""
        missing = missing_members(agent, [one for one in expected if datacenter_of(one) == datacenter_of(agent)])
        if agent.is_server:
            servers = [one for one in expected if one.is_server]
            missing += [f"{name} (WAN)" for name in missing_members(agent, servers, wan=True)]
        return ", ".join(missing)

    def has_noticed_absence(self) -> bool:
        """Whether no usable agent has an absent one as alive in its LAN pool."""
        names = {agent.name for agent in self.absent}
        pools = [agent.agent.pools.lan for agent in self.usable() if agent.agent is not None]
        return not any(one.name in names and one.status is MemberStatus.ALIVE for p in pools for one in p.core.members)


def _problem_of(result: Response | Failure) -> str:
    if isinstance(result, Failure):
        return type(result.value).__name__
    return "" if result.status == 200 else f"{result.status} {result.text[:200]}"
