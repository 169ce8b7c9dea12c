"""Datacenters in memory, with TLS and ACLs, whose servers reach each other only through gateways."""

from itertools import count
from typing import Any

from tests.agent.certificates.issued import CA, VERIFIED
from tests.transports.mesh_gateway.fake_gateway import FakeGateway
from tests.transports.tls.hosts import LoggingTestCase, issue
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

SECRET = "4a1f0b0e-52c3-4e0c-9d55-0d5b2f6a7c11"
GATEWAY_PORT = 8443
ALIVE = 1


def datacenter_of(agent: MemoryAgent) -> str:
    """The name of an agent's datacenter."""
    return str(agent.configuration["datacenter"])


class FederationTestCase(LoggingTestCase):
    """
    @ivar gateways: the running ones, by the name of their host.
    @ivar crossings: the pairs of servers of different datacenters between which something was sent.
    """

    def prepare(self, servers: int = 3, clients: int = 0, datacenters: tuple[str, ...] = ("dc1", "dc2")) -> None:
        """Make the cluster, but do not start it."""
        tokens = {"initial_management": SECRET, "agent": SECRET, "replication": SECRET}
        common = {
            "primary_datacenter": "dc1",
            "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
        }
        self.cluster = cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=common)
        self.addCleanup(cluster.stop)
        self.gateways: dict[str, FakeGateway] = {}
        self.crossings: set[tuple[str, str]] = set()
        for agent in cluster.agents.values():
            name = f"{'server' if agent.is_server else 'client'}.{datacenter_of(agent)}.consul"
            self.give_certificate(agent, [name, f"{agent.name}.{name}"])
        for server in cluster.servers:
            del server.configuration["retry_join_wan"]
            server.configuration["connect"] = {"enable_mesh_gateway_wan_federation": True}
            if datacenter_of(server) != "dc1":
                server.configuration["primary_gateways"] = ["dc1-gateway1"]
        can_reach = cluster.wire.can_reach

        def record(sender: str, receiver: str) -> bool:
            agents = [cluster.agents.get(name) for name in (sender, receiver)]
            if len({datacenter_of(agent) for agent in agents if agent is not None}) == 2:
                self.crossings.add((sender, receiver))
            return can_reach(sender, receiver)

        self.patch(cluster.wire, "can_reach", record)

    def give_certificate(self, agent: MemoryAgent, names: list[str]) -> None:
        """Configure an agent's certificate."""
        agent.configuration["tls"] = {"internal_rpc": {**self.files(issue(CA, names)), **VERIFIED}}

    def federate(self) -> None:
        """Start the agents, then one gateway in each datacenter, and wait until all servers know each other."""
        self.cluster.start()
        for datacenter in dict.fromkeys(map(datacenter_of, self.cluster.servers)):
            self.add_gateway(datacenter)
        self.until_all_alive()

    def start_gateway(self, datacenter: str, number: int = 1) -> str:
        """Start a gateway that routes as Envoy does. Return its address."""
        name, address = f"{datacenter}-gateway{number}", f"10.9.{datacenter[2:]}.{number}"
        turns = count()

        def route(server_name: str) -> tuple[str, int] | None:
            *node, _, target, _ = server_name.split(".")
            if target != datacenter:
                choices = [(other, GATEWAY_PORT) for other in self.gateways if other.startswith(target)]
            else:
                servers = [server for server in self.cluster.servers if datacenter_of(server) == target]
                choices = [(server.address, 8300) for server in servers if node in ([], [server.name])]
            return choices[next(turns) % len(choices)] if choices else None

        gateway = self.gateways[name] = FakeGateway(self.cluster.wire.host(name, address), route)
        self.successResultOf(gateway.network.listen(f"tcp:{GATEWAY_PORT}", gateway.factory))
        return address

    def register_gateway(
        self, datacenter: str, node: str, address: str, status: str = "passing", **fields: Any
    ) -> None:
        """Register a gateway, as soon as the datacenter knows the token."""
        service = {"Kind": "mesh-gateway", "Service": "mesh-gateway", "Port": GATEWAY_PORT}
        body = {
            "Node": node,
            "Address": address,
            "Service": {**service, "Meta": {"consul-wan-federation": "1"}, **fields},
            "Check": {"Name": "listening", "ServiceID": "mesh-gateway", "Status": status},
        }
        server = self.server_of(datacenter)
        self.cluster.until(lambda: self.request(server, "PUT", "catalog/register", body).status == 200, 120)

    def add_gateway(self, datacenter: str, number: int = 1) -> None:
        """Start and register a gateway."""
        self.register_gateway(datacenter, f"{datacenter}-gateway{number}", self.start_gateway(datacenter, number))

    def kill_gateway(self, name: str, silent: bool = False) -> None:
        """End a gateway. It stays in the catalog, and passing."""
        self.gateways.pop(name).network.kill(silent)

    def server_of(self, datacenter: str) -> MemoryAgent:
        """A running server, if possible a follower."""
        running = [server for server in self.cluster.servers if server.is_up and datacenter_of(server) == datacenter]
        return min(running, key=lambda server: server.leads)

    def request(self, agent: MemoryAgent, method: str, path: str, body: Any = b"", token: str = SECRET) -> Any:
        """Send a request."""
        return agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": token})

    def ask(self, agent: MemoryAgent, method: str, path: str, body: Any = b"", token: str = SECRET) -> Any:
        """Send a request that must succeed, and return the response."""
        response = self.request(agent, method, path, body, token)
        self.assertEqual(response.status, 200, response.body)
        return response

    def alive_for(self, server: MemoryAgent) -> set[str]:
        """The hosts that are alive in a server's WAN pool."""
        assert server.agent is not None
        assert server.agent.pools.wan is not None
        members = server.agent.pools.wan.core.members
        return {member.name.rpartition(".")[0] for member in members if member.status == ALIVE}

    def are_all_alive(self) -> bool:
        """Whether each running server sees exactly the running servers as alive."""
        running = [server for server in self.cluster.servers if server.is_up]
        return all(self.alive_for(server) == {server.name for server in running} for server in running)

    def until_all_alive(self, seconds: float = 300) -> None:
        """Wait for L{are_all_alive}."""
        self.until(self.are_all_alive, seconds)

    def until(self, done: Any, seconds: float = 300) -> None:
        """Check a condition once a second."""
        end = self.cluster.clock.now + seconds
        while not done():
            self.assertLess(self.cluster.clock.now, end, "the condition is still false")
            self.cluster.advance(1)

    def can_write(self, source: str, target: str) -> bool:
        """Whether a write from one datacenter reaches another."""
        return bool(self.request(self.server_of(source), "PUT", f"kv/from/{source}?dc={target}", "x").status == 200)
