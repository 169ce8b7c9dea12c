"""What the scenarios of the simulation C{links} share."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from random import Random

from simulation.agents import ACL_CONFIGURATION, TOKEN
from simulation.agents_tls import tls_configuration
from simulation.invariants import InvariantViolated
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

MANAGEMENT = {"X-Consul-Token": TOKEN}
#: How long agents cache a token.
TOKEN_TTL = 5


def names(agents: Iterable[MemoryAgent]) -> list[str]:
    """Return the names of some agents."""
    return [agent.name for agent in agents]


class LinkScenario(ABC):
    """
    One fault in a cluster with TLS and ACLs. Each datacenter has three servers and a client agent.

    @ivar notes: what the seed has chosen.
    """

    datacenters: tuple[str, ...] = ("dc1",)

    def __init__(self, fault: str, seed: int) -> None:
        self.fault = fault
        self.rng = Random(f"links {seed}")
        multiplier = self.rng.choice((1, 5))
        self.notes = [fault, f"raft_multiplier {multiplier}"]
        configuration = {
            **tls_configuration(self.datacenters),
            "acl": {**ACL_CONFIGURATION, "token_ttl": f"{TOKEN_TTL}s", "enable_token_replication": True},
            "primary_datacenter": "dc1",
            "performance": {"raft_multiplier": multiplier},
            "autopilot": {"cleanup_dead_servers": False},
            "retry_interval": "1s",
            "retry_interval_wan": "1s",
        }
        if self.rng.random() < 0.7:
            del configuration["transports"]
        else:
            self.notes.append("gossip over TLS")
        self.cluster = MemoryCluster(3, 1, datacenters=self.datacenters, seed=seed, configuration=configuration)
        self.clock, self.wire = self.cluster.clock, self.cluster.wire

    @abstractmethod
    def run(self) -> None:
        """Start the cluster, inject the fault, and check the rules."""

    def servers(self, datacenter: str = "dc1") -> list[MemoryAgent]:
        """Return the servers of a datacenter."""
        return [server for server in self.cluster.servers if server.configuration["datacenter"] == datacenter]

    def require(self, rule: str, seconds: float, problem: Callable[[], str]) -> None:
        """Let time pass until there is no problem, which may take so many seconds."""
        end = self.clock.now + seconds
        while text := problem():
            if self.clock.now >= end:
                raise InvariantViolated(rule, f"after {seconds:.1f} s, {text}")
            self.cluster.advance(0.1)

    def write(self, agent: MemoryAgent, path: str, body: Body = b"", method: str = "PUT") -> Response:
        """Repeat a request until it succeeds."""
        responses = []

        def problem() -> str:
            responses.append(response := agent.ask(method, f"/v1/{path}", body, MANAGEMENT))
            return "" if response.status == 200 else f"{path} fails at {agent.name}: {response.body!r}"

        self.require("writes_succeed", 60.0, problem)
        return responses[-1]
