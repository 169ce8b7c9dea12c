"""Three simulated datacenters with TLS, ACLs and data, started and federated. Their number chooses the layout."""

from collections.abc import Awaitable, Callable, Sequence
from itertools import permutations
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from simulation.agents import TOKEN
from simulation.agents_kv_replication import COPYING, REPLICATION
from simulation.agents_tls import tls_configuration
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of, missing_members
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

DATACENTERS = ("dc1", "dc2", "dc3")
#: The numbers of servers in the three datacenters. Each server costs CPU time, so most layouts have a small one.
LAYOUTS = ((3, 3, 3), (3, 3, 1), (3, 1, 1), (3, 1, 1), (1, 3, 1), (1, 3, 1), (1, 1, 3))
#: The share of federations with ACLs, and of their secondaries with token replication.
ACL_SHARE = 0.85
TOKEN_REPLICATION_SHARE = 0.6
#: The share of federations whose last datacenter starts later, with its link down.
LATE_SHARE = 0.15
#: The token of all clients. It is global, and has its permissions from a policy.
USER_TOKEN = "0b6f3c1e-52d4-4a77-9c58-7e1d2a4b8f90"
_RULES = " ".join(
    [f'{kind}_prefix "" {{ policy = "write" }}' for kind in ("agent", "key", "node", "query", "session")]
    + ['service_prefix "" { policy = "write" intentions = "write" } acl = "write" operator = "write"']
)
#: How long a client waits for a response.
TIMEOUT_SECONDS = 15.0
#: How long an operator waits for anything, and how long the federation may take to converge.
CONVERGENCE_SECONDS = 60.0
#: The pause before an operator tries again.
RETRY_SECONDS = 1.0


class NoResponse(Exception):
    """The agent did not respond, or not with success."""


class SimulatedFederation:
    """
    @ivar cluster: the agents.
    @ivar ready: the datacenters that have started and have their data.
    @ivar primary: the primary datacenter. A promotion changes it.
    @ivar was_promoted_back: whether the first primary was promoted. It may then have its first root, or a new one.
    @ivar lost: the datacenters that will not return.
    @ivar failover: for each datacenter, the order in which its prepared query tries the others; empty for the nearest.
    @ivar archives: a snapshot of each ready datacenter.
    @ivar trust_domain: of the mesh at the start; C{first_root} is the ID of its root.
    """

    def __init__(self, number: int, servers: int | None = None, *, may_start_late: bool = True) -> None:
        """
        @param servers: in each datacenter, or None to let the number choose.
        @param may_start_late: whether the last datacenter may be left for the faults to start.
        @raise InvariantViolated: the datacenters do not federate.
        """
        rng = self._rng = Random(f"federation {number}")
        layout = rng.choice(LAYOUTS)
        self.has_acls = rng.random() < ACL_SHARE
        self.down_policy = rng.choice(("extend-cache", "extend-cache", "async-cache", "deny"))
        self._token_ttl = rng.choice(("3s", "30s"))
        self.replicates_tokens = {dc: rng.random() < TOKEN_REPLICATION_SHARE for dc in DATACENTERS}
        self.ready = DATACENTERS[:-1] if rng.random() < LATE_SHARE and may_start_late else DATACENTERS
        self.primary = DATACENTERS[0]
        self.was_promoted_back = False
        self.lost: set[str] = set()
        self.failover = {dc: rng.sample(others(dc), 2) if rng.random() < 0.7 else [] for dc in DATACENTERS}
        self.archives: dict[str, bytes] = {}
        self.trust_domain = self.first_root = ""
        self.cluster = MemoryCluster(0, datacenters=DATACENTERS, seed=number)
        self.clock = self.cluster.clock
        self.servers: dict[str, list[MemoryAgent]] = {}
        self.agents: dict[str, list[MemoryAgent]] = {}
        for dc, size in zip(DATACENTERS, layout, strict=True):
            self.servers[dc] = [self.cluster.add(datacenter=dc) for _ in range(servers or size)]
            clients = 1 if size > 1 else rng.randrange(2)
            self.agents[dc] = self.servers[dc] + [self.cluster.add(server=False, datacenter=dc) for _ in range(clients)]
        for agent in self.cluster.agents.values():
            self._configure(agent)
        #: The runs of agents that have resolved L{USER_TOKEN}.
        self._has_token: set[tuple[str, int]] = set()
        self.cluster.result(Deferred.fromCoroutine(self._set_up()))

    def __str__(self) -> str:
        words = ["+".join(str(len(servers)) for servers in self.servers.values())]
        if self.has_acls:
            replicating = "+".join(dc for dc in DATACENTERS if self.replicates_tokens[dc]) or "none"
            words += [f"token replication in {replicating}", f"{self.down_policy} after {self._token_ttl}"]
        return ", ".join(words)

    # ---- setting it up ----

    def _configure(self, agent: MemoryAgent) -> None:
        dc, keys = datacenter_of(agent), agent.configuration
        keys["retry_join"] = [server.name for server in self.servers[dc] if server is not agent]
        keys |= {"primary_datacenter": self.primary, "tls": tls_configuration(DATACENTERS)["tls"]}
        keys["ports"] = {"dns": 8600, "grpc": 8502}
        if agent.is_server:
            keys["bootstrap_expect"] = len(self.servers[dc])
            keys["retry_join_wan"] = [server.name for server in self.cluster.servers if server is not agent]
            keys |= REPLICATION if dc == COPYING else {}
        if self.has_acls:
            tokens = dict.fromkeys(("agent", "replication"), TOKEN) | {"dns": USER_TOKEN}
            keys["acl"] = {
                "enabled": True,
                "default_policy": "deny",
                "down_policy": self.down_policy,
                "token_ttl": self._token_ttl,
                "enable_token_replication": self.replicates_tokens[dc],
                "tokens": tokens | ({"initial_management": TOKEN} if dc == self.primary else {}),
            }

    async def _set_up(self) -> None:
        for dc in self.ready:
            for agent in self.agents[dc]:
                agent.start()
        if self.has_acls:
            await self.insist(self.primary, "PUT", "/v1/acl/policy", {"Name": "users", "Rules": _RULES})
            token = {"SecretID": USER_TOKEN, "Policies": [{"Name": "users"}]}
            await self.insist(self.primary, "PUT", "/v1/acl/token", token)
        await self.insist(self.primary, "PUT", "/v1/config", {"Kind": "service-defaults", "Name": "first"})
        await self.insist(self.primary, "PUT", "/v1/kv/shared/first", "first")
        for dc in self.ready:
            await self._add_data(dc)
        await self.insist(COPYING, "GET", "/v1/kv/copied/first")
        for dc in self.ready:
            await self.insist(dc, "GET", "/v1/config/service-defaults/first")
            await self.insist(dc, "GET", "/v1/agent/connect/ca/leaf/web")
            for agent in self.agents[dc]:
                await self.eventually("federation_starts", self.cache_token, agent)
            self.archives[dc] = (await self.insist(dc, "GET", "/v1/snapshot")).body
        await self._change_data()
        roots = (await self.insist(self.primary, "GET", "/v1/connect/ca/roots")).json()
        self.trust_domain, self.first_root = roots["TrustDomain"], roots["ActiveRootID"]
        for _ in range(3):  # this opens the connections between all servers, so that no world pays for the handshakes
            await self.eventually("federation_starts", self.check_federated, self.ready)

    async def _change_data(self) -> None:
        """Change replicated data after the snapshots, so that each restore has something to undo."""
        for name in ("first", "later"):
            entry = {"Kind": "service-defaults", "Name": name, "Meta": {"value": "later"}}
            await self.insist(self.primary, "PUT", "/v1/config", entry)
            await self.insist(self.primary, "PUT", f"/v1/kv/shared/{name}", "later")
        if self.has_acls:
            await self.insist(self.primary, "PUT", "/v1/acl/policy", {"Name": "later"})
            await self.insist(self.primary, "PUT", "/v1/acl/token", {"Policies": [{"Name": "later"}]})

    async def _add_data(self, dc: str) -> None:
        """Register a local service and one for each other datacenter's failover, and create the prepared queries."""
        for service in ("near", *(f"shop-{other}" for other in others(dc))):
            instance = {"Node": "host", "Address": address_in(dc), "Service": {"Service": service}}
            await self.insist(dc, "PUT", "/v1/catalog/register", instance)
        failover = {"Datacenters": self.failover[dc]} if self.failover[dc] else {"NearestN": 2}
        for name, service in (("near", "near"), ("shop", f"shop-{dc}")):
            query = {"Name": name, "Service": {"Service": service, "Failover": failover}}
            await self.insist(dc, "POST", "/v1/query", query)

    # ---- tokens ----

    def stores_tokens(self, dc: str) -> bool:
        """Whether a datacenter resolves tokens without the primary."""
        is_primary = all(agent.configuration["primary_datacenter"] == dc for agent in self.agents[dc])
        return not self.has_acls or is_primary or self.replicates_tokens[dc]

    def without_token(self, dc: str) -> list[MemoryAgent]:
        """The agents that need the primary for L{USER_TOKEN}, and have not resolved it since their start."""
        agents = () if self.stores_tokens(dc) else self.agents[dc]
        return [agent for agent in agents if (agent.name, agent.runs) not in self._has_token]

    async def cache_token(self, agent: MemoryAgent) -> None:
        """Let an agent resolve L{USER_TOKEN}. @raise NoResponse: it cannot."""
        run = agent.name, agent.runs
        await self.ask(agent, "GET", "/v1/agent/self", token=USER_TOKEN)
        self._has_token.add(run)

    # ---- requests of the operator ----

    @property
    def living(self) -> list[str]:
        """The datacenters that are not lost."""
        return [dc for dc in DATACENTERS if dc not in self.lost]

    async def sleep(self, seconds: float) -> None:
        """Wait in simulated time."""
        await deferLater(self.clock, seconds)

    async def send(self, agent: MemoryAgent, method: str, target: str, body: Body = b"", *, token: str) -> Response:
        """@raise NoResponse: the connection failed, or the time is up."""
        request = agent.request(method, target, body, {"X-Consul-Token": token} if self.has_acls else {})
        try:
            return await request.addTimeout(TIMEOUT_SECONDS, self.clock)
        except Exception as error:  # whatever ends the connection
            raise NoResponse(f"{agent.name} {method} {target}: {type(error).__name__}") from None

    async def ask(
        self, agent: MemoryAgent, method: str, target: str, body: Body = b"", *, token: str = TOKEN
    ) -> Response:
        """Send a request, by default with the management token. @raise NoResponse: it did not succeed."""
        response = await self.send(agent, method, target, body, token=token)
        if response.status != 200:
            raise NoResponse(f"{agent.name} {method} {target}: {response.status} {response.text[:200]}")
        return response

    async def insist(self, dc: str, method: str, target: str, body: Body = b"") -> Response:
        """Send a request to a datacenter until it succeeds."""
        responses: list[Response] = []

        async def attempt() -> None:
            server = self.cluster.leader(dc)
            if server is None:
                raise NoResponse(f"{dc} has no leader")
            responses.append(await self.ask(server, method, target, body))

        await self.eventually("operator_succeeds", attempt)
        return responses[0]

    async def eventually(
        self, invariant: str, attempt: Callable[..., Awaitable[object]], *arguments: object, since: float | None = None
    ) -> None:
        """
        Repeat an attempt while it raises L{NoResponse}.

        @param since: when the time starts, by default now.
        @raise InvariantViolated: it still does after L{CONVERGENCE_SECONDS}.
        """
        deadline = (self.clock.now if since is None else since) + CONVERGENCE_SECONDS
        while True:
            try:
                await attempt(*arguments)
            except NoResponse as error:
                if self.clock.now >= deadline:
                    raise InvariantViolated(invariant, f"after {CONVERGENCE_SECONDS:.0f} s: {error}") from None
            else:
                return
            await self.sleep(RETRY_SECONDS)

    async def check_federated(self, datacenters: Sequence[str] = ()) -> None:
        """
        @param datacenters: by default all that are not lost.
        @raise NoResponse: a server lacks another one in the WAN pool, or an agent does not reach another datacenter.
        """
        datacenters = datacenters or self.living
        servers = [server for dc in datacenters for server in self.servers[dc]]
        for server in servers:
            if missing := missing_members(server, servers, wan=True):
                raise NoResponse(f"{server.name} misses {', '.join(missing)} in the WAN pool")
        for dc, other in permutations(datacenters, 2):
            for agent in self.agents[dc]:
                await self.ask(agent, "GET", f"/v1/catalog/service/near?dc={other}")


def others(dc: str) -> list[str]:
    """The other datacenters."""
    return [other for other in DATACENTERS if other != dc]


def address_in(dc: str) -> str:
    """The address of the services in a datacenter."""
    return f"192.0.2.{DATACENTERS.index(dc) + 1}"
