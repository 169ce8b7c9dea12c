"""
Changes things in both secondaries while the primary is away, and compares what they serve with the truth.

Each secondary has a mesh gateway and two sidecars with simulated Envoys. The sidecars call C{db} in both secondaries:
one through its own datacenter's gateways, and one through the other's.
"""

from collections.abc import Callable
from itertools import count
from random import Random

from cryptography import x509

from simulation.datacenters.federation import USER_TOKEN, NoResponse, SimulatedFederation, others
from simulation.datacenters.mesh import ROOTS, is_trusted
from simulation.outages.envoy import SimulatedEnvoy
from txconsul.testing.memory_agent import BEGAN_UTC, MemoryAgent

RULE = "secondaries_need_no_primary"
#: Each happens once, in a random order and secondary.
CHANGES = (
    "replace_instance",
    "add_gateway",
    "remove_gateway",
    "replace_gateway",
    "restart_server",
    "restart_leader",
    "replace_local_token",
    "expire_leaves",
)
#: Longer than a leaf certificate is valid.
LEAF_EXPIRY_SECONDS = 73 * 3600.0
_GATEWAY = {"Kind": "mesh-gateway", "Service": "gateway", "Port": 8443}
_INSTANCE = {"Service": "db", "Port": 5432, "Connect": {"Native": True}}


def can_lose_primary(federation: SimulatedFederation) -> bool:
    """
    Return whether there are two secondaries that resolve tokens by themselves. The checks need calls between two, and
    the manual says that without token replication, tokens end when the servers restart without a primary.
    """
    return not federation.lost and all(map(federation.stores_tokens, others(federation.primary)))


class _Secondary:
    """
    What is true in a secondary datacenter.

    @ivar agent: has the proxies.
    @ivar gateways: the addresses of the mesh gateways on other nodes than that agent; C{instances}: those of C{db}.
    @ivar tokens: the local tokens. All but the last are deleted.
    """

    def __init__(self, name: str, agent: MemoryAgent) -> None:
        self.name = name
        self.agent = agent
        self.gateways: list[str] = []
        self.instances: list[str] = []
        self.tokens: list[dict[str, str]] = []
        self.envoys: dict[str, SimulatedEnvoy] = {}


class AbsentPrimary:
    """One absence of the primary, in a federation without other faults."""

    def __init__(self, federation: SimulatedFederation, rng: Random, trace: Callable[[str], None]) -> None:
        self._federation = federation
        self._rng = rng
        self._trace = trace
        self._secondaries = [_Secondary(dc, federation.agents[dc][-1]) for dc in others(federation.primary)]
        self._addresses = (f"198.51.100.{number}" for number in count(1))

    async def run(self) -> None:
        """Stop the primary, check after each change, and start it again. @raise InvariantViolated: a check failed."""
        federation, rng = self._federation, self._rng
        for dc in self._secondaries:
            await self._add_gateway(dc)
            await self._add_gateway(dc)
            await self._register(dc, dc.instances, _INSTANCE)
            await self._register_proxies(dc)
            for id in ("gateway", "local", "remote"):
                dc.envoys[id] = SimulatedEnvoy(federation.cluster, dc.agent.address, id, USER_TOKEN, lambda *_: None)
        await federation.eventually("proxies_are_configured", self._check)
        await federation.sleep(rng.choice((0.0, 3.0)))  # with the pause, the federation states are complete
        is_silent = rng.random() < 0.5
        self._trace(f"*> the primary is {'without power' if is_silent else 'killed'}")
        for agent in federation.agents[federation.primary]:
            agent.kill(is_silent)
        for change in rng.sample(CHANGES, len(CHANGES)):
            dc = rng.choice(self._secondaries)
            self._trace(f"*> {change} in {dc.name}")
            await getattr(self, f"_{change}")(dc)
            await federation.eventually(RULE, self._check)
        self._trace("*> the primary returns")
        for agent in federation.agents[federation.primary]:
            agent.start()
        for check in (federation.check_federated, self._check):
            await federation.eventually("federation_converges", check)

    def _other(self, dc: _Secondary) -> _Secondary:
        return next(other for other in self._secondaries if other is not dc)

    async def _register_proxies(self, dc: _Secondary) -> None:
        """Register the gateway, and the sidecars. These are named after their modes."""
        upstreams = [
            {"DestinationName": "db", "Datacenter": target.name, "LocalBindPort": port}
            for port, target in enumerate(self._secondaries, 9000)
        ]
        services: list[dict[str, object]] = [{"Kind": "mesh-gateway", "Name": "gateway", "Port": 8443}]
        for port, mode in enumerate(("local", "remote"), 21000):
            proxy = {"DestinationServiceName": "web", "Upstreams": upstreams, "MeshGateway": {"Mode": mode}}
            services.append({"Kind": "connect-proxy", "Name": mode, "Port": port, "Proxy": proxy})
        for service in services:
            request = dc.agent, "PUT", "/v1/agent/service/register", service
            await self._federation.eventually(RULE, self._federation.ask, *request)

    # ---- changes ----

    async def _register(self, dc: _Secondary, addresses: list[str], service: object) -> None:
        addresses.append(address := next(self._addresses))
        node = {"Node": address, "Address": address, "Service": service}
        await self._federation.insist(dc.name, "PUT", "/v1/catalog/register", node)

    async def _deregister(self, dc: _Secondary, addresses: list[str]) -> None:
        address = addresses.pop(self._rng.randrange(len(addresses)))
        await self._federation.insist(dc.name, "PUT", "/v1/catalog/deregister", {"Node": address})

    async def _replace_instance(self, dc: _Secondary) -> None:
        await self._deregister(dc, dc.instances)
        await self._register(dc, dc.instances, _INSTANCE)

    async def _add_gateway(self, dc: _Secondary) -> None:
        await self._register(dc, dc.gateways, _GATEWAY)

    async def _remove_gateway(self, dc: _Secondary) -> None:
        await self._deregister(dc, dc.gateways)

    async def _replace_gateway(self, dc: _Secondary) -> None:
        await self._remove_gateway(dc)
        await self._add_gateway(dc)

    async def _restart_server(self, dc: _Secondary, server: MemoryAgent | None = None) -> None:
        server = server or self._rng.choice(self._federation.servers[dc.name])
        server.kill()
        await self._federation.sleep(self._rng.uniform(0.1, 10.0))
        server.start()
        if server is dc.agent:  # in memory, an agent does not store its registrations
            await self._register_proxies(dc)

    async def _restart_leader(self, dc: _Secondary) -> None:
        await self._restart_server(dc, self._federation.cluster.leader(dc.name))

    async def _replace_local_token(self, dc: _Secondary) -> None:
        if self._federation.has_acls:
            token = {"Local": True, "Policies": [{"Name": "users"}]}
            for _ in range(2):
                dc.tokens.append((await self._federation.insist(dc.name, "PUT", "/v1/acl/token", token)).json())
            await self._federation.insist(dc.name, "DELETE", f"/v1/acl/token/{dc.tokens[-2]['AccessorID']}")

    async def _expire_leaves(self, dc: _Secondary) -> None:
        for agent in self._federation.cluster.agents.values():
            agent.wall_offset += LEAF_EXPIRY_SECONDS

    # ---- checks; each raises NoResponse for a difference ----

    async def _check(self) -> None:
        for dc in self._secondaries:
            self._check_endpoints(dc)
            await self._check_certificate(dc)
        for dc in self._secondaries:
            for agent in self._federation.agents[dc.name]:
                await self._check_responses(dc, agent)

    def _check_endpoints(self, dc: _Secondary) -> None:
        own, other = ({*each.gateways, each.agent.address} for each in (dc, self._other(dc)))
        for id, expected in (("local", own), ("remote", other), ("gateway", other)):
            _compare(f"the endpoints of {id} in {dc.name}", dc.envoys[id].instances, {*expected, *dc.instances})

    async def _check_certificate(self, dc: _Secondary) -> None:
        chain, now = dc.envoys["local"].certificate, BEGAN_UTC + self._federation.clock.now + dc.agent.wall_offset
        if not chain or x509.load_pem_x509_certificate(chain.encode()).not_valid_after_utc.timestamp() <= now:
            raise NoResponse(f"a sidecar in {dc.name} has no valid certificate")
        roots = (await self._federation.ask(self._other(dc).agent, "GET", ROOTS)).json()["Roots"]
        if not is_trusted(chain, [root["RootCert"] for root in roots]):
            raise NoResponse(f"the other secondary does not trust a sidecar in {dc.name}")

    async def _check_responses(self, dc: _Secondary, agent: MemoryAgent) -> None:
        for target in self._secondaries:
            rows = (await self._federation.ask(agent, "GET", f"/v1/health/service/db?dc={target.name}")).json()
            _compare(f"db of {target.name} at {agent.name}", [row["Node"]["Address"] for row in rows], target.instances)
        for token in dc.tokens:
            response = await self._federation.send(agent, "GET", "/v1/catalog/nodes", token=token["SecretID"])
            _compare(f"a local token at {agent.name}", response.status, 200 if token is dc.tokens[-1] else 403)


def _compare(subject: str, found: object, expected: object) -> None:
    if found != expected:
        raise NoResponse(f"{subject}: {found} instead of {expected}")
