"""
Simulates nodes that are rebuilt and renamed, while servers restart and snapshots are restored.

In the end the catalog must have exactly what the living agents have, and the Raft group exactly the servers. From then
on nothing may change, also when the members with former names are removed from gossip.
"""

from collections.abc import Callable
from random import Random
from uuid import UUID

from twisted.internet.error import ConnectError
from twisted.python.failure import Failure

from simulation.doctor.rules import DoctorRules
from simulation.failure_report import Transcript, logged_failures
from simulation.invariants import InvariantViolated
from simulation.reads.read_check import check_reads
from simulation.slow_snapshots import slow_snapshots
from txconsul.errors import TxconsulError
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: How long the catalog may differ after the last change: a check by the leader, then one by anti-entropy.
HEALING_SECONDS = 300.0
#: How long the catalog must stay as it is after that.
STABLE_SECONDS = 130.0
#: The share of simulations with ACLs. There, an agent's token is for its present name only.
ACL_SHARE = 0.4
#: IDs of services. An agent runs one of each pair at most.
SERVICES = (("web", "WEB"), ("db", "Db"))
#: The kinds of changes. One is twice as frequent.
CHANGES = ("replace_client", "replace_client", "swap_client_ids", "replace_server", "restore_first")
TOKEN = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"

#: By name: a node's ID, its address, the status of its gossip check, and its services.
Nodes = dict[str, tuple[str, str, str, list[str]]]


class NodesWorld:
    """
    @ivar cluster: the agents.
    @ivar transcript: what happened.
    @ivar faults: describes the configuration.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "nodes"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: the number of servers, or None to let the seed choose."""
        rng = self._rng = Random(f"nodes {seed}")
        self.seed = seed
        random_size = rng.choice((1, 3))
        self.size = servers or random_size
        self._has_acls = rng.random() < ACL_SHARE
        self.faults = "ACLs" if self._has_acls else ""
        configuration: dict[str, object] = {"performance": {"raft_multiplier": 1}, "retry_interval": "5s"}
        if self._has_acls:
            tokens = {"initial_management": TOKEN, "agent": TOKEN, "config_file_service_registration": TOKEN}
            configuration["acl"] = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        check_reads()
        self.cluster = MemoryCluster(self.size, 2, seed=seed, configuration=configuration)
        self.clock = self.cluster.clock
        self.transcript = Transcript()
        self.histories_checked = 0
        self._failures: list[Failure] = []
        #: Agent tokens by node name. They are created first, so that every snapshot has them.
        self._tokens: dict[str, str] = {}
        self._first_archive = b""

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: make no more changes after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        with logged_failures(self._failures.append), slow_snapshots(self.seed):
            self.start()
            for _ in range(self._rng.randint(1, 5)):
                if until is None or self.clock.now < until:
                    getattr(self, f"_{self._rng.choice(CHANGES)}")()
                    self._pause()
            self._wait_until_equal()
            self._check_stable()
            DoctorRules(self.cluster, TOKEN).check_findings_end()
        if self._failures:
            raise InvariantViolated("nothing_fails_unforeseen", self._failures[0].getTraceback())

    def start(self) -> None:
        """Start the cluster, create the tokens, and take the first snapshot."""
        self.cluster.start()
        self._wait_until_equal()
        self._create_tokens()
        self._first_archive = self._request("GET", "/v1/snapshot").body

    # ---- changes ----

    def _trace(self, line: str) -> None:
        self.transcript.add(self.clock.now, f"*> {line}")

    def _pause(self) -> None:
        """Wait for less or more time than gossip needs to detect a failure."""
        self.cluster.advance(self._rng.choice((0.0, 1.0, 10.0, 70.0)) * self._rng.random())

    def _names_for(self, agent: MemoryAgent) -> list[str]:
        """The names that an agent may get: its own and a new one, each in two spellings."""
        return [spell(name) for name in (agent.name, f"new-{agent.name}") for spell in (str.lower, str.upper)]

    def _create_tokens(self) -> None:
        for agent in self.cluster.clients if self._has_acls else ():
            for name in self._names_for(agent):
                rules = f'node "{name}" {{ policy = "write" }} service_prefix "" {{ policy = "read" }}'
                policy = self._request("PUT", "/v1/acl/policy", {"Name": f"p{len(self._tokens)}", "Rules": rules})
                token = self._request("PUT", "/v1/acl/token", {"Policies": [{"ID": policy.json()["ID"]}]})
                self._tokens[name] = token.json()["SecretID"]

    def _stop_agent(self, agent: MemoryAgent) -> None:
        if self._rng.random() < 0.3 and agent.agent is not None:
            self._trace(f"{agent.node_name} leaves")
            agent.agent.leaving.leave()
            self.cluster.until(lambda: not agent.is_up)
        else:
            self._trace(f"{agent.node_name} is killed")
            agent.kill(silent=self._rng.random() < 0.5)

    def _start(self, agent: MemoryAgent, name: str) -> None:
        """Start an agent under this node name, with a new random set of services."""
        services = [{"name": self._rng.choice(pair)} for pair in SERVICES if self._rng.random() < 0.7]
        agent.configuration |= {"node_name": name, "services": services}
        if name in self._tokens:
            acl = agent.configuration["acl"]
            agent.configuration["acl"] = {**acl, "tokens": {**acl["tokens"], "agent": self._tokens[name]}}
        self._trace(f"{agent.name} starts as {name} with the ID {agent.node_id} and {services}")
        agent.start()

    def _rebuild(self, agent: MemoryAgent) -> None:
        agent.rebuild(str(UUID(bytes=self._rng.randbytes(16), version=4)))

    def _restart_servers(self) -> None:
        """The servers forget all members, and so do not see the end of one that is down."""
        self._trace("all servers restart")
        for server in self.cluster.servers:
            server.kill()
        for server in self.cluster.servers:
            server.start()

    def _replace_client(self) -> None:
        agent = self._rng.choice(self.cluster.clients)
        self._stop_agent(agent)
        if self._rng.random() < 0.3:
            self._restart_servers()
        self._pause()
        if self._rng.random() < 0.5:
            self._rebuild(agent)
        # Gossip refuses the name of a running agent. The world `doctor` has that fault.
        taken = {other.node_name.lower() for other in self.cluster.clients if other is not agent}
        self._start(agent, self._rng.choice([name for name in self._names_for(agent) if name.lower() not in taken]))

    def _swap_client_ids(self) -> None:
        """Two agents exchange their IDs. To the catalog, each node is renamed to the other one's name."""
        first, second = self.cluster.clients
        for agent in (first, second):
            self._stop_agent(agent)
        self._pause()
        first.node_id, second.node_id = second.node_id, first.node_id
        for agent in (first, second):
            self._start(agent, agent.node_name)

    def _replace_server(self) -> None:
        """Rename or rebuild a server. This waits for a healthy group, as an operator must."""
        self._wait_until("servers_are_voters", self._group_difference)
        server = self._rng.choice(self.cluster.servers)
        is_rebuilt = self._rng.random() < 0.6
        archive = self._request("GET", "/v1/snapshot").body
        self._stop_agent(server)
        self._pause()
        if is_rebuilt:
            self._rebuild(server)
        self._start(server, self._rng.choice(self._names_for(server)))
        if is_rebuilt and self.size == 1:
            self._pause()
            self._restore(archive)
        self._wait_until("servers_are_voters", self._group_difference)

    def _restore_first(self) -> None:
        self._restore(self._first_archive)

    def _restore(self, archive: bytes) -> None:
        self._trace("a snapshot is restored")
        self._request("PUT", "/v1/snapshot", archive)

    # ---- invariants ----

    def _request(self, method: str, target: str, body: Body = b"") -> Response:
        """Send a request to the leader, until it succeeds."""
        deadline, problem = self.clock.now + HEALING_SECONDS, "no leader"
        while self.clock.now < deadline:
            if (leader := self.cluster.leader()) is not None:
                try:
                    response = leader.ask(method, target, body, {"X-Consul-Token": TOKEN})
                    if response.status == 200:
                        return response
                    problem = response.text
                except (ConnectError, TxconsulError) as error:
                    problem = str(error)
            self.cluster.advance(1)
        raise InvariantViolated("alive_after_healing", f"{method} {target}: {problem}")

    def _catalog(self) -> Nodes:
        nodes: Nodes = {}
        for node in self._request("GET", "/v1/internal/ui/nodes").json():
            health = "".join(check["Status"] for check in node["Checks"] if check["CheckID"] == "serfHealth")
            services = sorted(service["ID"] for service in node["Services"])
            nodes[node["Node"]] = node["ID"], node["Address"], health, services
        return nodes

    def _catalog_difference(self) -> str:
        """A failed member's node may stay until gossip removes the member, as long as it is not healthy."""
        expected: Nodes = {}
        for agent in self.cluster.agents.values():
            services = [service["name"] for service in agent.configuration.get("services", ())]
            services += ["consul"] if agent.configuration["server"] else []
            expected[agent.node_name] = agent.node_id, agent.address, "passing", sorted(services)
        actual = {name: node for name, node in self._catalog().items() if name in expected or node[2] != "critical"}
        return "; ".join(
            f"{name} is {actual.get(name)}, not {expected.get(name)}"
            for name in sorted(actual.keys() | expected.keys())
            if actual.get(name) != expected.get(name)
        )

    def _group_difference(self) -> str:
        group = self._request("GET", "/v1/operator/raft/configuration").json()["Servers"]
        actual = sorted((server["ID"], server["Voter"]) for server in group)
        expected = sorted((server.node_id, True) for server in self.cluster.servers)
        return "" if actual == expected else f"the group is {actual}, not {expected}"

    def _wait_until(self, invariant: str, difference: Callable[[], str]) -> None:
        deadline = self.clock.now + HEALING_SECONDS
        while problem := difference():
            if self.clock.now >= deadline:
                raise InvariantViolated(invariant, problem)
            self.cluster.advance(2)

    def _wait_until_equal(self) -> None:
        self._wait_until("servers_are_voters", self._group_difference)
        self._wait_until("catalog_equals_agents", self._catalog_difference)

    def _check_stable(self) -> None:
        """Each node gets a session, which ends if the node fails or is removed even for a moment."""
        names = sorted(agent.node_name for agent in self.cluster.agents.values())
        self._wait_until("agents_have_joined", lambda: self._members_difference(names))
        self._wait_until_equal()
        sessions = {self._request("PUT", "/v1/session/create", {"Node": name}).json()["ID"]: name for name in names}
        for name in sorted(set(self._members()) - set(names)):
            self._trace(f"{name} is pruned")
            self._request("PUT", f"/v1/agent/force-leave/{name}?prune")
        self.cluster.advance(STABLE_SECONDS)
        remaining = {session["ID"] for session in self._request("GET", "/v1/session/list").json()}
        problems = [f"{name} has lost its session" for id, name in sessions.items() if id not in remaining]
        problems += [f"{name} is still in the catalog" for name in self._catalog() if name not in names]
        problems += filter(None, (self._catalog_difference(), self._group_difference()))
        if problems:
            raise InvariantViolated("live_nodes_stay", "; ".join(problems))

    def _members(self) -> dict[str, bool]:
        """Whether each member of the leader's pool is alive."""
        return {member["Name"]: member["Status"] == 1 for member in self._request("GET", "/v1/agent/members").json()}

    def _members_difference(self, names: list[str]) -> str:
        alive = sorted(name for name, is_alive in self._members().items() if is_alive)
        return "" if alive == names else f"{alive} are alive, not {names}"
