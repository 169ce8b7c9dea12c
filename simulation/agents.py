"""
Simulates whole agents, servers and clients, with their HTTP APIs: first a phase with faults, then one without.

All writes must be linearizable, and so must all reads that are C{consistent} or use the leader's lease. When the faults
have ended, requests must succeed again. An unexpected error in the log is a failure.
"""

from collections.abc import Sequence
from random import Random

from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from simulation.agents_clients import DATACENTER, TIMEOUT_SECONDS, Lost, NoEffect, WorkloadClient
from simulation.agents_faults import AgentsFaults
from simulation.agents_kv_events import Following, events_are_complete, events_in
from simulation.agents_kv_expiry import ExpiringKeysClient
from simulation.agents_kv_replication import COPYING, REPLICATION, Replicated
from simulation.agents_tls import tls_configuration
from simulation.agents_workloads import SHORT_SESSIONS, WORKLOADS, RenewingClient, Running, StaleReading
from simulation.doctor.rules import DoctorRules
from simulation.failure_report import Transcript, as_violation, logged_failures
from simulation.history.changing_client import ChangingClient
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of, missing_members
from simulation.reads.read_check import check_reads
from txconsul.errors import DiskFailed, DiskFull
from txconsul.net.http_client.http1 import Response
from txconsul.testing.linearizability import History, Undecided, check
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: How long the recovery after the faults may take.
HEALING_SECONDS = 180.0
#: How many requests of each client must succeed after the faults.
SUCCESSES = 3
#: The interval between two checks of the agents.
CHECK_SECONDS = 0.1
#: The initial numbers of servers, and of client agents.
SIZES = (1, 3, 3)
CLIENT_AGENTS = (0, 1, 2)
#: The share of simulations with two datacenters, each with one initial server. The second one copies keys of the first.
#: More servers cost too much time here; the world C{datacenters} has them.
WIDE_SHARE = 0.1
#: Fast elections, so that much happens in a few seconds.
CONFIGURATION: dict[str, object] = {"performance": {"raft_multiplier": 1}}
#: The share of simulations with keys that expire.
EXPIRING_SHARE = 0.4
#: The share of simulations with sessions that expire.
RENEWING_SHARE = 0.4
#: The share of simulations in which config entries and ACL objects change, and their history is checked.
CHANGING_SHARE = 0.3
#: The share of simulations with ACLs. Requests without a token use the agent's default token there.
ACL_SHARE = 0.3
#: The share of simulations whose servers keep the events of keys, which clients then follow.
FOLLOWED_SHARE = 0.3
#: The number of these clients.
FOLLOWERS = 2
#: The share of simulations whose agents gossip with the transport C{tls}.
TLS_SHARE = 0.2
#: The share of simulations with read replicas, and of those whose followers serve reads.
REPLICA_SHARE = 0.3
FOLLOWER_READS_SHARE = 0.3
TOKEN = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
ACL_CONFIGURATION: dict[str, object] = {
    "enabled": True,
    "default_policy": "deny",
    "tokens": dict.fromkeys(("initial_management", "agent", "default", "replication"), TOKEN),
}


def configuration_of_seed(seed: int, datacenters: Sequence[str]) -> dict[str, object]:
    """
    The configuration of all agents. It has its own random generators, so that these settings do not change the other
    choices of a simulation.
    """
    rng, configuration = Random(f"guarded {seed}"), dict(CONFIGURATION)
    if rng.random() < ACL_SHARE:
        acl = {**ACL_CONFIGURATION, "enable_token_replication": rng.random() < 0.5}
        configuration |= {"primary_datacenter": "dc1", "acl": acl}
    if Random(f"followed {seed}").random() < FOLLOWED_SHARE:
        configuration["kv_events"] = {"enabled": True}
    if Random(f"renews {seed}").random() < RENEWING_SHARE:
        configuration |= SHORT_SESSIONS
    if Random(f"tls {seed}").random() < TLS_SHARE:
        configuration |= tls_configuration(datacenters)
    if Random(f"follower reads {seed}").random() < FOLLOWER_READS_SHARE:
        configuration["performance"] = {"raft_multiplier": 1, "follower_reads": True}
    return configuration


class AgentsWorld:
    """
    @ivar cluster: the agents.
    @ivar transcript: what happened.
    @ivar until: when the faults end.
    @ivar histories: the operations of all clients, for each kind of object.
    @ivar histories_checked: how many objects had a linearizable history.
    """

    kind = "agents"

    def __init__(self, seed: int, servers: int | None = None, clients: int | None = None) -> None:
        """
        @param servers: the initial number of servers, or None to let the seed choose.
        @param clients: the same for client agents.
        """
        rng = self._rng = Random(f"agents {seed}")
        self.seed = seed
        random_size, client_agents, is_wide = rng.choice(SIZES), rng.choice(CLIENT_AGENTS), rng.random() < WIDE_SHARE
        self.size = servers or (1 if is_wide else random_size)
        datacenters = ("dc1", "dc2") if is_wide else ("dc1",)
        configuration = configuration_of_seed(seed, datacenters)
        check_reads()
        self.cluster = MemoryCluster(
            self.size, clients or client_agents, datacenters=datacenters, seed=seed, configuration=configuration
        )
        for server in self.cluster.servers if is_wide else ():
            if server.configuration["datacenter"] == COPYING:
                server.configuration |= REPLICATION
        replicas = Random(f"replicas {seed}")
        for _ in range(replicas.choice((1, 2)) if replicas.random() < REPLICA_SHARE else 0):
            self.cluster.add(read_replica=True)
        self.clock = self.cluster.clock
        self.transcript = Transcript()
        self.histories_checked = 0
        self._values = 0
        self._moves = 0
        self._violation: InvariantViolated | None = None
        #: Stopped agents, which will be restarted.
        self._down: set[str] = set()
        self.cluster.start()
        for server in self.cluster.servers if is_wide else ():
            # For restarts. This replaces the snapshot file of the WAN pool, which agents in memory do not have.
            server.configuration["retry_join_wan"] = [other.name for other in self.cluster.servers]
        self.until = self.clock.now + rng.uniform(8.0, 40.0)
        kinds = [kind for kind in WORKLOADS if rng.random() < 0.6] or [WORKLOADS[0]]
        self.histories = {kind: History() for kind in kinds}
        self.clients: list[WorkloadClient] = [
            kind(self, number, Random(f"{kind.name} {number} {seed}"), self.histories[kind])
            for kind in kinds
            for number in range(rng.choice((2, 4)))
        ]
        if rng.random() < 0.3:
            self.clients.append(Running(self, 0, Random(f"running {seed}"), self.cluster.agents))
        self.clients.append(StaleReading(self, 0, Random(f"stale reading {seed}"), self.cluster.agents))
        if Random(f"expires {seed}").random() < EXPIRING_SHARE:
            self.clients.append(ExpiringKeysClient(self, 0, Random(f"expiring {seed}"), self.cluster))
        if "session_ttl_min" in configuration:
            self.clients.append(RenewingClient(self, 0, Random(f"renewing {seed}")))
        # Without a common primary, a config entry is written in the datacenter of the agent that is asked.
        has_one_primary = not is_wide or "primary_datacenter" in configuration
        if Random(f"changes {seed}").random() < CHANGING_SHARE and has_one_primary:
            changing = Random(f"changing {seed}")
            self.clients.append(ChangingClient(self, 0, changing, self._first_servers, "acl" in configuration))
        if is_wide:
            self.clients.append(Replicated(self, 0, Random(f"replicated {seed}")))
        for client in self.clients:
            client.start(rng.choice((0.05, 0.3)))
        connect = self.cluster.client.connect
        self._following = [
            Following(
                self,
                number,
                Random(f"following {number} {seed}"),
                lambda agent, factory: connect(f"tcp:{agent.address}:8500", factory),
            )
            for number in range(FOLLOWERS if "kv_events" in configuration else 0)
        ]
        for follower in self._following:
            follower.start(0.5)
        self.clients += self._following
        self.faults = AgentsFaults(self, Random(f"faults {seed}"))
        self.faults.add_link_faults(seed, self.faults.link_fault)

    # ---- for the clients and faults ----

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""
        self.transcript.add(self.clock.now, line)

    def failed(self, reason: Failure) -> None:
        """Record a client's failure as a violation; the first one ends the run."""
        self._violation = self._violation or as_violation(reason)

    def next_value(self) -> str:
        """A value that was never written."""
        self._values += 1
        return f"v{self._values}"

    def any_agent(self, rng: Random) -> MemoryAgent:
        """Any agent, running or not."""
        return rng.choice(list(self.cluster.agents.values()))

    def _first_servers(self) -> list[MemoryAgent]:
        return [server for server in self.cluster.servers if datacenter_of(server) == DATACENTER]

    def new_address(self) -> str:
        """An address that was never used."""
        self._moves += 1
        return f"10.100.{self._moves // 250}.{self._moves % 250 + 1}"

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop at this time.
        @raise InvariantViolated: an invariant was violated.
        """
        end = float("inf") if until is None else until
        with logged_failures(self.failed):
            self._run(min(self.until, end))
            for part in (self._heal, self._final_reads, self._check_histories, self._check_doctor):
                if self.clock.now < end:
                    part(end)

    def _run(self, end: float) -> None:
        while self.clock.now < end:
            self.clock.run_until(min(self.clock.now + CHECK_SECONDS, end))
            if self._violation is not None:
                raise self._violation
            for agent in self.cluster.agents.values():
                if not agent.is_up and agent.name not in self._down:
                    self._schedule_restart(agent)

    def _schedule_restart(self, agent: MemoryAgent) -> None:
        """Restart the agent after a while, unless it stopped without a reason."""
        failure = agent.failure
        if failure is not None:
            if failure.check(DiskFailed, DiskFull, CancelledError) is None:
                raise InvariantViolated(
                    "agents_stop_for_a_reason", f"{agent.name}: {failure.getTraceback()}", (agent.name,)
                )
            self.trace(f"*> {agent.name} stopped: {failure.getErrorMessage()}")
        self._down.add(agent.name)
        self.clock.callLater(self._rng.choice((0.1, 1.0, 5.0, 15.0)) * self._rng.random(), self._restart, agent)

    def _restart(self, agent: MemoryAgent) -> None:
        self._down.discard(agent.name)
        if not agent.is_up:
            self.trace(f"*> {agent.name} starts at {agent.address}")
            agent.start()

    # ---- recovery ----

    def _heal(self, end: float) -> None:
        """End the faults, and check that every client succeeds again and that every agent responds."""
        self.trace("*> peace")
        self.faults.stop()
        goals = {client: client.successes + SUCCESSES for client in self.clients}
        deadline = min(self.clock.now + HEALING_SECONDS, end)
        restart_at = self.clock.now + HEALING_SECONDS / 2
        unresponsive = list(self.cluster.agents.values())
        while (busy := [client.client for client in self.clients if not client.ended]) or unresponsive:
            if self.clock.now >= deadline:
                if deadline == end:
                    return
                names = [*busy, *(agent.name for agent in unresponsive)]
                raise InvariantViolated(
                    "alive_after_healing", f"{', '.join(names)} not well in {HEALING_SECONDS} s", names
                )
            if self.clock.now >= restart_at:
                restart_at = deadline
                self._restart_lost()
            self._run(min(self.clock.now + 1.0, deadline))
            for client, count in goals.items():
                if client.successes >= count:
                    client.stop()
            unresponsive = [agent for agent in unresponsive if not self._responds(agent)]

    def _restart_lost(self) -> None:
        """
        Restart agents that cannot rejoin by themselves, with the addresses of the others. An agent may have been
        disconnected until it counted as dead, while all others moved: then neither side knows the other's address. Or
        it is the first server and has left: then the others do not contact it, and it has no addresses to join.
        """
        if not self.faults.moves and self.size > 1:
            return  # neither can have happened, so all must rejoin without help
        for agent in [agent for agent in self.cluster.agents.values() if not self._responds(agent)]:
            self._restart_with_leader(agent)

    def _restart_with_leader(self, agent: MemoryAgent) -> None:
        self.trace(f"*> {agent.name} is lost, and started again")
        leader = self.cluster.leader(datacenter_of(agent))
        if leader is not None and leader is not agent:
            agent.configuration["retry_join"] = [leader.name]
        agent.kill()
        agent.start()

    def _responds(self, agent: MemoryAgent) -> bool:
        """Whether the agent knows the leader and gets its response."""
        request = agent.request("GET", "/v1/kv/peace?consistent")
        request.addTimeout(TIMEOUT_SECONDS, self.clock)
        try:
            response: Response = self.cluster.result(request)
        except Exception:  # after any error the agent counts as unhealthy
            return False
        return response.status == 404

    def _final_reads(self, end: float) -> None:
        """
        Read every object once more, with retries. A server may have just been removed from the Raft group because
        gossip did not have it for long, and will be added again; or it may still be leaving.
        """
        deadline = min(self.clock.now + HEALING_SECONDS, end)
        restart_at = self.clock.now + HEALING_SECONDS / 2
        one_of_each_kind = {type(client): client for client in self.clients}.values()
        for client, key in [(sample, key) for sample in one_of_each_kind for key in sample.keys]:
            while not self._passes_final_check(client, key):
                if self.clock.now >= deadline:
                    if deadline == end:
                        return
                    text = f"{client.client} does not see {key or 'everything'} right in {HEALING_SECONDS} s"
                    raise InvariantViolated("alive_after_healing", text, (client.client,))
                if self.clock.now >= restart_at:
                    restart_at = deadline
                    self._restart_lost()
                self._run(self.clock.now + 1.0)

    def _passes_final_check(self, client: WorkloadClient, key: str) -> bool:
        try:
            self.cluster.result(Deferred.fromCoroutine(client.final_check(key)))
        except NoEffect, Lost:
            return False
        return True

    def _check_histories(self, _: float) -> None:
        """Check that the histories are linearizable, and that the followers of key events missed none."""
        for kind, history in self.histories.items():
            operations = history.finish()
            try:
                violation = check(operations, kind.model)
            except Undecided as error:
                raise InvariantViolated("histories_are_decided", str(error)) from None
            if violation is not None:
                raise InvariantViolated("histories_are_linearizable", f"{kind.name}: {violation}")
            self.histories_checked += len({operation.key for operation in operations})
        if self._following:
            self._check_events()

    def _check_doctor(self, _: float) -> None:
        """Check that the doctor has no finding. This comes last, so that it changes nothing for the other rules."""
        self.faults.set_clocks()  # a wrong clock is a true finding
        deadline = self.clock.now + HEALING_SECONDS
        while self.clock.now < deadline and not all(map(self._has_rejoined, self.cluster.agents.values())):
            self._run(self.clock.now + 1.0)
        for agent in [agent for agent in self.cluster.agents.values() if not self._has_rejoined(agent)]:
            self._restart_with_leader(agent)
        DoctorRules(self.cluster, TOKEN).check_findings_end(run_until=self._run)

    def _has_rejoined(self, agent: MemoryAgent) -> bool:
        """
        Whether an agent is alive for all of its datacenter, and has its place in the Raft group. After a move or a
        removal, that can take more than a minute, in which findings are true.
        """
        others = [other for other in self.cluster.agents.values() if datacenter_of(other) == datacenter_of(agent)]
        if agent.agent is None or any(missing_members(other, [agent]) for other in others):
            return False
        if not agent.is_server:
            return True
        consensus = agent.agent.server.consensus
        if agent.configuration.get("read_replica"):
            return any(server.id == agent.node_id for server in consensus.configuration.servers)
        return consensus.has_vote

    def _check_events(self) -> None:
        """Check that the clients that follow KV events got every event of the Raft log."""
        leader = self.cluster.leader()
        if leader is None or leader.agent is None or leader.disk.log.base:
            return  # only a log with its beginning tells which events there were
        applied = leader.agent.server.consensus.applied_index
        expected = events_in([entry for entry in leader.disk.log.entries if entry.index <= applied])
        for follower in self._following:
            for followed in follower.followed:
                events_are_complete(follower.client, followed, expected)
                self.histories_checked += 1
