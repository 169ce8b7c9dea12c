"""
The steps of C{docs/migrating.md}, with a rotated gossip key, default deny, and agent tokens that were set over the API.

If C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program, the clusters move from Consul and back. In any case
they move from txconsul to txconsul, which needs the same files.
"""

import os
import signal
from typing import Any
from unittest import SkipTest

from tests.cli.invoking import invoke
from tests.real.migrated_node import NEW_KEY, OLD_KEY, TOKEN, TXCONSUL, Node, Program
from tests.real.process import ProcessTestCase


class MigrationTestCase(ProcessTestCase):
    """Servers and a client agent."""

    def start_cluster(self, program: Program, servers: int) -> None:
        """Start them, and give them what must survive."""
        self.servers = [Node(self, f"server{n}", server=True, bootstrap_expect=servers) for n in range(servers)]
        self.client = Node(self, "client")
        for node in self.nodes:
            node.settings["retry_join"] = [server.host for server in self.servers]
            node.start(program)
        for node in self.nodes:
            node.put("agent/token/agent", {"Token": TOKEN})
        self.client.put("kv/colour", "blue")
        check = {"TTL": "1h", "Status": "passing"}
        self.client.put("agent/service/register", {"Name": "web", "Port": 80, "Check": check})
        self.wait_for_voters()
        self.comes(lambda: len(self.servers[0].request("GET", "agent/members?wan=1") or ()), servers)
        self.ids = {node.name: node.request("GET", "agent/self")["Config"]["NodeID"] for node in self.nodes}
        for words in (f"-install={NEW_KEY}", f"-use={NEW_KEY}", f"-remove={OLD_KEY}"):
            # It fails if a member does not respond within a few seconds.
            self.comes(lambda words=words: self.servers[0].start_command("keyring", words).wait(), 0)
        self.assertIntact()

    @property
    def nodes(self) -> list[Node]:
        """All of them."""
        return [*self.servers, self.client]

    def group(self) -> list[Any]:
        """The servers of the Raft group; none without a leader."""
        return list((self.client.request("GET", "operator/raft/configuration") or {}).get("Servers", ()))

    def wait_for_voters(self) -> None:
        """Wait until all servers vote."""
        names = [server.name for server in self.servers]
        self.comes(lambda: sorted(server["Node"] for server in self.group() if server["Voter"]), names)

    def replace_servers(self, program: Program, count: int) -> None:
        """Replace the first servers in the documented order, which has the leader last."""
        leaders = [server["Node"] for server in self.group() if server["Leader"]]
        for server in sorted(self.servers, key=lambda server: server.name in leaders)[:count]:
            server.run("leave")
            server.settings["bootstrap_expect"] = 1 if program is TXCONSUL else 0  # it must not found a cluster
            server.replace(program)
            self.comes(lambda server=server: bool(server.request("GET", "kv/colour?stale")), True)  # type: ignore[misc]
            self.wait_for_voters()

    def replace_client(self, program: Program) -> None:
        """Replace the client agent."""
        refused = invoke("migrate", "copy", str(self.client.data), f"{self.client.data}-early")
        self.assertIn("An agent runs on", refused.err)
        self.client.process.signal(signal.SIGTERM)
        self.client.replace(program)

    def move_by_snapshot(self, program: Program) -> None:
        """Move a cluster with one server to a new server with the name and files of the old one."""
        (old,) = self.servers
        new = Node(self, old.name, server=True, bootstrap_expect=1)
        archive = f"{new.data}.snap"
        old.run("snapshot", "save", archive)
        old.process.kill()
        old.copy_files(new.data)
        new.start(program)
        new.put("kv/started", "yes")
        new.run("snapshot", "restore", archive)
        self.servers = [new]
        self.client.settings["retry_join"] = [new.host]
        self.replace_client(program)

    def assertIntact(self) -> None:
        """Nodes, services, keys, agent tokens and gossip keys are as before."""

        def nodes() -> dict[str, str]:
            rows = self.client.request("GET", "catalog/nodes") or ()
            return {row["Node"]: row["ID"] for row in rows if row["TaggedAddresses"]}  # an agent's token writes these

        def instances() -> list[int]:
            return [row["Service"]["Port"] for row in self.client.request("GET", "health/service/web?passing") or ()]

        self.comes(nodes, self.ids)
        self.assertIn("web", self.client.request("GET", "agent/services"))
        self.client.put("agent/check/pass/service:web", None)  # Consul starts it as critical
        self.comes(instances, [80])
        self.comes(lambda: self.client.request("GET", "kv/colour?raw"), "blue")
        self.comes(
            lambda: [list(pool["Keys"]) for pool in self.client.request("GET", "operator/keyring") or ()],
            [[NEW_KEY]] * 2,
        )


class OwnTests(MigrationTestCase):
    """Without Consul."""

    def test_mixedServers(self) -> None:
        """
        Nodes, services, keys, tokens and gossip keys survive when one of three servers and the client agent are
        replaced by the documented steps.
        """
        self.start_cluster(TXCONSUL, 3)
        self.replace_servers(TXCONSUL, 1)
        self.replace_client(TXCONSUL)
        self.assertIntact()

    def test_snapshot(self) -> None:
        """
        Nodes, services, keys, tokens and gossip keys survive when a single server is replaced by a new one that
        restores its snapshot.
        """
        self.start_cluster(TXCONSUL, 1)
        self.move_by_snapshot(TXCONSUL)
        self.assertIntact()


class ConsulTests(MigrationTestCase):
    """From Consul, and back."""

    def setUp(self) -> None:
        super().setUp()
        self.consul = (os.environ.get("TXCONSUL_TEST_CONSUL", ""),)
        if not self.consul[0]:
            raise SkipTest("TXCONSUL_TEST_CONSUL is not set")

    def use_own_features(self) -> None:
        """Write a key that expires, and a service with named ports."""
        self.client.put("txconsul/kv/expiring?ttl=1h", "yes")
        ports = [{"Name": "http", "Port": 8080, "Default": True}, {"Name": "metrics", "Port": 9102}]
        self.client.put("agent/service/register", {"Name": "shop", "Ports": ports})
        self.comes(lambda: len(self.client.request("GET", "catalog/service/shop") or ()), 1)

    def assertDocumentedLosses(self) -> None:
        """Consul has the key without its time, and the service with its default port."""
        self.assertEqual(self.client.request("GET", "kv/expiring?raw"), "yes")
        self.assertIsNone(self.client.request("GET", "txconsul/kv/expiring"))
        self.assertEqual(self.client.request("GET", "agent/service/shop")["Port"], 8080)
        self.comes(lambda: [row["ServicePort"] for row in self.client.request("GET", "catalog/service/shop")], [8080])

    def test_mixedServers(self) -> None:
        """
        A cluster keeps its data when all agents are replaced one by one, from Consul to txconsul and back. Only key
        TTLs and named ports are lost on the way back.
        """
        self.start_cluster(self.consul, 3)
        for program in (TXCONSUL, self.consul):
            self.replace_servers(program, 3)
            self.replace_client(program)
            self.assertIntact()
            if program is TXCONSUL:
                self.use_own_features()
        self.assertDocumentedLosses()

    def test_snapshot(self) -> None:
        """
        A cluster keeps its data when it moves by snapshot from Consul to txconsul and back. Only key TTLs and named
        ports are lost on the way back.
        """
        self.start_cluster(self.consul, 1)
        self.move_by_snapshot(TXCONSUL)
        self.assertIntact()
        self.use_own_features()
        self.move_by_snapshot(self.consul)
        self.assertIntact()
        self.assertDocumentedLosses()
