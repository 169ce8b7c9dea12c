"""
Simulates the replacement of all secrets in two secured datacenters, whose tokens have all leaked.

Faults begin after a chosen number of a leader's log entries, so they can follow any step. The rules about secrets are
checked in each state of each server, and the others at the end, by the HTTP API.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from random import Random
from typing import NamedTuple
from uuid import UUID

from twisted.python.failure import Failure

from simulation.failure_report import Transcript, as_violation, logged_failures
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of
from simulation.outages.datacenter import choose
from txconsul.net.http_client.http1 import Response
from txconsul.records.acl.objects import expires
from txconsul.state.replacement import last_replacement
from txconsul.state.secure import secure_state
from txconsul.state.store import Store
from txconsul.testing.memory_agent import Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

DATACENTERS = PRIMARY, SECONDARY = "dc1", "dc2"
#: The weights of the faults, and the seconds for which one lasts.
FAULTS = {"kill": 3.0, "power_failure": 3.0, "cut_off": 3.0, "cut_datacenter": 1.0, "kill_client": 1.0}
FAULT_SECONDS = 1.0, 25.0
#: About the log entries of a replacement in each datacenter.
ENTRIES = 18
#: How long a request may take, and how long the cluster may need for anything else.
TIMEOUT_SECONDS, RECOVERY_SECONDS = 15.0, 150.0

_MANAGEMENT = {"Policies": [{"Name": "global-management"}]}


class _Fault(NamedTuple):
    """A fault that begins when the log of a datacenter's leader has reached an index."""

    kind: str
    datacenter: str
    last_index: int


class LeaksWorld:
    """
    Two secured datacenters, each with one client agent.

    @ivar faults: those that have begun.
    @ivar checked: how often each rule applied.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "leaks"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """
        Build a simulated cluster from a seed.

        @param servers: their number in each datacenter, or None to let the seed choose.
        """
        rng = self._rng = Random(f"leaks {seed}")
        self.seed, self.size, self.histories_checked = seed, servers or rng.choice((1, 3)), 0
        settings = {"autopilot": {"server_stabilization_time": "1s"}}
        self._cluster = MemoryCluster(
            self.size, 1, seed=seed, secure=True, datacenters=DATACENTERS, configuration=settings
        )
        self.clock, self.transcript, self.faults = self._cluster.clock, Transcript(), list[str]()
        self.checked: Counter[str] = Counter()
        self._violation: InvariantViolated | None = None
        self._old_token, self._new_token = "", str(UUID(bytes=rng.randbytes(16), version=4))
        #: All secrets from before the replacement, and those of them with acl:write.
        self._leaked, self._writers = set[str](), set[str]()
        self._planned: list[_Fault] = []
        self._faults_end = 0.0
        #: The index of each server's last state that was checked.
        self._checked_index: dict[str, int] = {}

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation. It is short, so C{until} is ignored.

        @raise InvariantViolated: an invariant was violated.
        """
        with logged_failures(self._failed):
            self._leak()
            for datacenter in DATACENTERS:
                last_index = self._store(self._leader(datacenter)).index
                for entries in self._rng.sample(range(1, ENTRIES), self._rng.choice((1, 2))):
                    self._planned.append(_Fault(choose(self._rng, FAULTS), datacenter, last_index + entries))
            self._eventually("operator_has_a_token", self._request_problems)
            self._eventually("old_secrets_end", self._remaining_secrets)
            self._planned.clear()
            self._advance(lambda: self.clock.now > self._faults_end, RECOVERY_SECONDS)
            self._eventually("no_agent_is_locked_out", self._locked_out_agents)

    def _leak(self) -> None:
        """Start the cluster, create a token with C{acl:write} in each datacenter, and note all secrets."""
        self._old_token = self._cluster.start().management_token
        for server in self._cluster.servers:
            server.disk.sync_seconds = lambda: self._rng.uniform(0.001, 0.01)
        self._cluster.advance(15.0 if self.size > 1 else 3.0)
        writers, headers = {self._old_token}, {"X-Consul-Token": self._old_token}
        for datacenter in DATACENTERS:
            body = _MANAGEMENT | {"Local": datacenter == SECONDARY}
            writers.add(self._leader(datacenter).ask("PUT", "/v1/acl/token", body, headers).json()["SecretID"])
        self._cluster.advance(2.0)
        for server in self._cluster.servers:
            self._leaked |= _secrets(self._store(server))
        self._writers = writers | {_replication_token(self._store(self._leader(PRIMARY)))}

    # ---- the operator ----

    def _request_problems(self) -> Iterator[str]:
        """Request the replacement at any agent, unless the new token works. A response proves nothing."""
        if running := [agent for agent in self._cluster.agents.values() if agent.agent is not None]:
            agent = self._rng.choice(running)
            if self._succeeds(agent, "GET", f"acl/tokens?consistent&dc={PRIMARY}", self._new_token):
                return
            self._succeeds(agent, "PUT", "operator/secrets", self._old_token, {"SecretID": self._new_token})
        yield "the new management token does not work"

    def _remaining_secrets(self) -> Iterator[str]:
        for datacenter in DATACENTERS:
            leader = self._cluster.leader(datacenter)
            if leader is None or not (last := last_replacement(self._store(leader))).number or last.phase:
                yield f"{datacenter} is not done"
            elif remaining := self._leaked & _secrets(self._store(leader)):
                yield f"{datacenter} has {len(remaining)} old secrets"

    def _locked_out_agents(self) -> Iterator[str]:
        for agent in self._cluster.agents.values():
            secured = None if agent.agent is None else agent.agent.secured
            if secured is None:
                yield f"{agent.name} does not run"
                continue
            own = secured.credentials
            for token in (own.agent_token, own.dns_token):
                if token in self._leaked or not self._succeeds(agent, "GET", "acl/token/self?consistent", token):
                    yield f"{agent.name} has a token that is old or unknown"
            if not self._succeeds(agent, "PUT", "kv/works", self._new_token):
                yield f"{agent.name} refuses the new management token"

    def _succeeds(self, agent: MemoryAgent, method: str, target: str, token: str, body: Body = b"") -> bool:
        results: list[Response | Failure] = []
        request = agent.request(method, f"/v1/{target}", body, {"X-Consul-Token": token})
        request.addBoth(results.append)
        self._advance(lambda: bool(results), TIMEOUT_SECONDS)
        request.cancel()
        result = results[0]
        if isinstance(result, Failure) or result.status != 200:
            problem = result.getErrorMessage() if isinstance(result, Failure) else result.text[:200]
            self._trace(f"{agent.name} {method} {target}: {problem}")
            return False
        return True

    # ---- time and rules ----

    def _eventually(self, rule: str, problems: Callable[[], Iterator[str]]) -> None:
        deadline = self.clock.now + RECOVERY_SECONDS
        while (problem := next(problems(), "")) and self.clock.now < max(deadline, self._faults_end + RECOVERY_SECONDS):
            self._advance(lambda: False, 1.0)
        self._require(rule, not problem, problem)

    def _advance(self, is_done: Callable[[], bool], seconds: float) -> None:
        """Advance the time until a condition holds, or for so long. Faults and checks follow each event."""
        deadline = self.clock.now + seconds

        def observe() -> bool:
            self._check_states()
            self._begin_faults()
            return is_done() or self.clock.now >= deadline

        self._cluster.until(observe, seconds + RECOVERY_SECONDS)

    def _check_states(self) -> None:
        for server in self._cluster.servers:
            if server.agent is None or not server.agent.ready.called:
                continue
            store = self._store(server)
            if self._checked_index.get(server.name) == store.index or secure_state(store).cluster is None:
                continue
            self._checked_index[server.name] = store.index
            working = {secret for secret, token in store.tables.acl.tokens.rows.items() if not expires(token)}
            can_read = bool(working & self._writers and _secrets(store) - self._leaked)
            self._require("new_secrets_stay_secret", not can_read, f"a leaked token reads new secrets at {server.name}")
            if datacenter_of(server) == PRIMARY:
                has_token = self._old_token in working or self._new_token in working
                self._require("operator_has_a_token", has_token, f"{server.name} has neither management token")

    def _require(self, rule: str, holds: bool, text: str) -> None:
        self.checked[rule] += 1
        if self._violation is not None or not holds:
            raise self._violation or InvariantViolated(rule, text)

    def _failed(self, reason: Failure) -> None:
        self._violation = self._violation or as_violation(reason)

    def _trace(self, line: str) -> None:
        self.transcript.add(self.clock.now, f"*> {line}")

    # ---- faults ----

    def _begin_faults(self) -> None:
        for fault in [*self._planned]:
            leader = self._cluster.leader(fault.datacenter)
            if leader and leader.agent and leader.agent.server.consensus.last_index >= fault.last_index:
                self._planned.remove(fault)
                self._begin(fault.kind, leader)

    def _begin(self, kind: str, leader: MemoryAgent) -> None:
        cluster, seconds = self._cluster, self._rng.uniform(*FAULT_SECONDS)
        near = [agent for agent in cluster.agents.values() if datacenter_of(agent) == datacenter_of(leader)]
        victim = next(agent for agent in near if not agent.is_server) if kind == "kill_client" else leader
        if kind.startswith("cut"):
            names = [leader.name] if kind == "cut_off" else [agent.name for agent in near]
            cluster.part(names, [name for name in cluster.agents if name not in names])
            self.clock.callLater(seconds, cluster.mend)
        elif victim.is_up:
            victim.kill(silent=kind == "power_failure", loses=self._rng)
            self.clock.callLater(seconds, victim.start)
        self._faults_end = max(self._faults_end, self.clock.now + seconds)
        self.faults.append(f"{kind} at {victim.name}")
        self._trace(self.faults[-1])

    def _leader(self, datacenter: str) -> MemoryAgent:
        leader = self._cluster.leader(datacenter)
        assert leader is not None
        return leader

    def _store(self, server: MemoryAgent) -> Store:
        assert server.agent is not None
        return server.agent.server.store


def _replication_token(store: Store) -> str:
    cluster = secure_state(store).cluster
    assert cluster is not None
    return cluster.replication_token


def _secrets(store: Store) -> set[str]:
    """Return the secrets that a snapshot of a state has: its tokens, and the key of its root."""
    cluster = secure_state(store).cluster
    assert cluster is not None
    return {*store.tables.acl.tokens.rows, cluster.replication_token, cluster.private_key} - {"anonymous"}
