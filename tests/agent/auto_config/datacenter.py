"""A datacenter in memory with TLS, gossip encryption and ACLs, whose client agent has only an intro token."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace
from twisted.logger import capturedLogs, formatEvent

from simulation.agents_tls import openssl_time
from tests.agent.auto_config.intro_tokens import authorization, intro_token
from tests.agent.certificates.issued import BEHIND, SERVER, VERIFIED, Files
from tests.rpc.connections import disconnect
from txconsul.configuration import AgentConfiguration
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC, MemoryAgent

GOSSIP_KEY = "/DrQ9zwjbTqkk3v3KsB2sUUqodWY+nMEkN/x7CALjcw="
ROOT = {"X-Consul-Token": "root"}


class DatacenterTestCase(Files):
    """@ivar file: the client's C{auto-config.json}."""

    def create(self, servers: int = 1, *, plugins: tuple[object, ...] = (), **settings: object) -> None:
        """Create the cluster, without starting it. @param settings: added to those of the servers."""
        self.events = self.enterContext(capturedLogs())
        self.cluster = cluster = MemoryCluster(servers, 1, plugins=plugins)
        self.addCleanup(cluster.stop)
        self.server, self.client = cluster["server1"], cluster["client1"]
        for server in cluster.servers:
            server.configuration |= {
                "tls": {"internal_rpc": {**self.files(SERVER), **VERIFIED}},
                "encrypt": GOSSIP_KEY,
                "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}},
                "auto_config": authorization(),
                **settings,
            }
        self.settings: dict[str, object] = {
            "enabled": True,
            "intro_token": intro_token("client1"),
            "server_addresses": [server.name for server in cluster.servers],
        }
        self.client.configuration = {
            "server": False,
            "tls": {"internal_rpc": {**self.files(), "verify_outgoing": True}},
            "auto_config": self.settings,
        }
        for agent in cluster.agents.values():
            agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - cluster.clock.now
        data_dir, load = os.path.abspath(self.mktemp()), self.client._load_configuration
        self.file = Path(data_dir, "auto-config.json")

        def load_with_data_dir(received: Mapping[str, object] = {}) -> AgentConfiguration:
            return replace(load(received), data_dir=data_dir)

        self.patch(self.client, "_load_configuration", load_with_data_dir)

    def start_servers(self) -> MemoryAgent:
        """Start the servers, and return the leader."""
        for server in self.cluster.servers:
            server.start()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        self.cluster.advance(2)
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    def start_client(self) -> None:
        """Start or restart the client, and give it time to register."""
        self.client.kill()
        self.client.start()
        self.cluster.advance(10)

    def start(self) -> None:
        """Start all agents."""
        self.start_servers()
        self.start_client()

    def get(self, path: str) -> Any:
        """The response to a request at the client, with the management token."""
        response = self.client.ask("GET", path, headers=ROOT)
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def node_tokens(self) -> list[dict[str, Any]]:
        """The tokens that auto_config has made."""
        server = next(server for server in self.cluster.servers if server.is_up)
        tokens = server.ask("GET", "/v1/acl/tokens", headers=ROOT).json()
        return [token for token in tokens if token["Description"].startswith("Auto Config")]

    def assert_registers(self, value: str = "1") -> None:
        """The client writes a change of its node to the catalog, with its own token and a new connection."""
        agent = self.client.agent
        assert agent is not None
        for peer in agent.routing.calls.peers:
            disconnect(agent.routing.calls, peer)
        self.client.configuration["node_meta"] = {"step": value}
        self.cluster.result(agent.reloading.reload())
        self.cluster.advance(5)
        node = self.get(f"/v1/catalog/node/{self.client.node_name}")
        self.assertEqual(node["Node"]["Meta"].get("step"), value)

    def serial_number(self) -> int:
        """That of the client's certificate."""
        assert self.client.agent is not None
        return self.client.agent.tls.issued_identity.chain[0].to_cryptography().serial_number

    def logged(self, text: str) -> list[str]:
        """The lines of all agents with this text."""
        return [line for line in map(formatEvent, self.events) if text in line]
