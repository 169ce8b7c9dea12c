"""Faults of disks, credentials and firewalls, in a datacenter with TLS, encrypted gossip and a token for each agent."""

from base64 import b64encode
from collections.abc import Callable, Collection, Iterable, Sequence
from random import Random
from typing import Any
from uuid import UUID

from simulation.agents import TOKEN
from simulation.agents_tls import certificate_files, present_offset, tls_configuration
from simulation.failure_report import Transcript
from simulation.invariants import InvariantViolated
from simulation.single_faults.sources import FAULT_SECONDS, start_stopped
from txconsul.net.memory import Conditions
from txconsul.swim.keyring import Keyring
from txconsul.testing.memory_agent import Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

_KEY, _NEW_KEY = b"o" * 32, b"n" * 32
_RPC_PORT, _GOSSIP_PORT = 8300, 8301


class SingleProductionFault:
    """A L{SingleFault<simulation.single_faults.sources.SingleFault>} that no other simulation has."""

    names: Sequence[str] = (
        *("hanging_disk", "hanging_leader_disk", "hanging_disks", "expired_certificate", "wrong_certificate"),
        *("deleted_agent_token", "deleted_service_token", "missing_gossip_key", "wrong_gossip_key"),
        *("blocked_udp", "blocked_rpc_port", "little_loss", "little_delay", "short_pause"),
    )
    token = TOKEN

    def __init__(self, seed: int, fault: str) -> None:
        self._rng, self._fault = Random(f"production {seed}"), fault
        keys = {"tls": tls_configuration(["dc1"])["tls"], "encrypt": b64encode(_KEY).decode()}
        self.cluster = MemoryCluster(3, 2, seed=seed, configuration=keys)
        self.transcript = Transcript()
        #: The tokens of each agent and of its service, as they are created.
        self._tokens: dict[tuple[str, str], dict[str, Any]] = {}
        self._repairs: list[Callable[[], object]] = []
        self._hosts: list[str] = []
        offset = present_offset()
        for agent in self.members():
            agent.wall_offset = offset
            self._configure(agent)

    def _configure(self, agent: MemoryAgent) -> None:
        identities = {
            "agent": {"NodeIdentities": [{"NodeName": agent.name, "Datacenter": "dc1"}]},
            "service": {"ServiceIdentities": [{"ServiceName": "web"}]},
        }
        secrets = {}
        for use, identity in identities.items():
            accessor, secrets[use] = (str(UUID(bytes=self._rng.randbytes(16), version=4)) for _ in range(2))
            self._tokens[agent.name, use] = {"AccessorID": accessor, "SecretID": secrets[use], **identity}
        tokens = {"agent": secrets["agent"]} | ({"initial_management": TOKEN} if agent.is_server else {})
        agent.configuration["acl"] = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        agent.configuration["services"] = [{"name": "web", "token": secrets["service"], "check": {"ttl": "24h"}}]

    def _ask(self, agent: MemoryAgent | None, method: str, target: str, body: Body = b"") -> None:
        """Send an operator's request; by default to the leader."""
        agent = agent or self._leader()
        response = agent.ask(method, target, body, {"X-Consul-Token": TOKEN})
        if response.status != 200:
            raise InvariantViolated("operator_succeeds", f"{agent.name} {method} {target}: {response.text}")

    def _leader(self) -> MemoryAgent:
        self.cluster.until(lambda: self.cluster.leader() is not None)
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    def _any(self, agents: Iterable[MemoryAgent] = ()) -> MemoryAgent:
        agent = self._rng.choice([*agents] or [*self.members()])
        self.transcript.add(self.cluster.clock.now, f"*> {self._fault} at {agent.name}")
        return agent

    def start(self) -> None:
        """Start the cluster, and create the tokens."""
        self.cluster.start()
        self.cluster.advance(1)
        for token in self._tokens.values():
            self._ask(None, "PUT", "/v1/acl/token", token)

    def members(self) -> Iterable[MemoryAgent]:
        """All agents."""
        return self.cluster.agents.values()

    def inject(self) -> Collection[str]:
        """Begin the fault."""
        getattr(self, f"_{self._fault}")()
        return self._hosts

    def repair(self) -> None:
        """End the fault."""
        self.cluster.mend()
        self.cluster.wire.conditions = Conditions()
        for repair in self._repairs:
            repair()
        start_stopped(self.cluster)

    # ---- disks ----

    def _hang(self, server: MemoryAgent) -> None:
        clock = self.cluster.clock
        end = clock.now + FAULT_SECONDS
        server.disk.sync_seconds = lambda: end - clock.now

    def _hanging_disk(self) -> None:
        self._hang(self._any(server for server in self.cluster.servers if not server.leads))

    def _hanging_leader_disk(self) -> None:
        self._hang(self._leader())

    def _hanging_disks(self) -> None:
        for server in self._rng.sample(self.cluster.servers, 2):
            self._hang(server)

    # ---- credentials ----

    def _restart(self, agent: MemoryAgent, settings: dict[str, object]) -> None:
        """Restart an agent with other settings, until the repair."""

        def restart(configuration: dict[str, Any]) -> None:
            agent.kill()
            agent.configuration = configuration
            start_stopped(self.cluster)

        before = agent.configuration
        self._repairs.append(lambda: restart(before))
        restart(before | settings)

    def _use_certificate(self, kind: str) -> None:
        agent = self._any()
        settings = agent.configuration["tls"]["internal_rpc"] | certificate_files(("dc1",), kind)
        self._restart(agent, {"tls": {"internal_rpc": settings}})

    def _expired_certificate(self) -> None:
        self._use_certificate("expired")

    def _wrong_certificate(self) -> None:
        self._use_certificate("foreign")

    def _delete_token(self, use: str) -> None:
        """Delete a token. The agent then has a change to send."""
        agent = self._any()
        token = self._tokens[agent.name, use]
        self._hosts = [agent.name]
        self._ask(None, "DELETE", f"/v1/acl/token/{token['AccessorID']}")
        self._repairs.append(lambda: self._ask(None, "PUT", "/v1/acl/token", token))
        self._ask(agent, "PUT", "/v1/agent/check/pass/service:web")

    def _deleted_agent_token(self) -> None:
        self._delete_token("agent")

    def _deleted_service_token(self) -> None:
        """The agent's token reports the check's result, so only a service that the catalog lacks does harm."""
        self._delete_token("service")
        self._ask(None, "PUT", "/v1/catalog/deregister", {"Node": self._hosts[0], "ServiceID": "web"})

    def _missing_gossip_key(self) -> None:
        """All agents but one have a second key, as if that one had missed its installation."""
        self._hosts = [self._any().name]
        for agent in self.members():
            if agent.name not in self._hosts:
                _keyring_of(agent).install(_NEW_KEY)
        key = {"Key": b64encode(_NEW_KEY).decode()}
        self._repairs.append(lambda: self._ask(None, "POST", "/v1/operator/keyring", key))

    def _wrong_gossip_key(self) -> None:
        self._restart(self._any(), {"encrypt": b64encode(_NEW_KEY).decode()})

    # ---- the network ----

    def _blocked_udp(self) -> None:
        blocked = self._any()
        for name in self.cluster.agents:
            if name != blocked.name:
                self.cluster.wire.block(name, blocked.name, "UDP", _GOSSIP_PORT)

    def _blocked_rpc_port(self) -> None:
        """A firewall before a server, which then restarts, so that no connection remains."""
        blocked = self._any(self.cluster.servers)
        for name in self.cluster.agents:
            if name != blocked.name:
                self.cluster.wire.block(name, blocked.name, "TCP", _RPC_PORT)
        blocked.kill()
        start_stopped(self.cluster)

    # ---- harmless faults ----

    def _little_loss(self) -> None:
        self.cluster.wire.conditions = Conditions(loss=0.01)

    def _little_delay(self) -> None:
        self.cluster.wire.conditions = Conditions(delay=0.02, late=0.05, double=0.02)

    def _short_pause(self) -> None:
        self._any().pause(0.3)


def _keyring_of(agent: MemoryAgent) -> Keyring:
    assert agent.agent is not None and agent.agent.pools.lan.keyring is not None
    return agent.agent.pools.lan.keyring
