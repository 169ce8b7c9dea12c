"""A restored snapshot: of an earlier time, or of another cluster."""

from __future__ import annotations

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryAgent, MemoryCluster

ROOT = "11111111-2222-3333-4444-555555555555"


class RestoredTests(SynchronousTestCase):
    """The leader begins anew with the restored state."""

    def start(self, **more: Any) -> tuple[MemoryCluster, MemoryAgent]:
        """Start a datacenter, with one server unless C{more} says otherwise."""
        cluster = MemoryCluster(**more).start()
        self.addCleanup(cluster.stop)
        return cluster, cluster["server1"]

    def snapshot(self, server: MemoryAgent) -> bytes:
        """Save a snapshot."""
        archive: bytes = server.ask("GET", "/v1/snapshot").body
        return archive

    def restore(self, server: MemoryAgent, archive: bytes) -> None:
        """Restore a snapshot."""
        answer = server.ask("PUT", "/v1/snapshot", archive, headers={"X-Consul-Token": ROOT})
        self.assertEqual(answer.status, 200, answer.text)

    def test_sessions(self) -> None:
        """A restored session that is not renewed expires, and releases its lock."""
        cluster, server = self.start(servers=3)
        session = server.ask("PUT", "/v1/session/create", '{"TTL": "10s"}').json()["ID"]
        self.assertTrue(server.ask("PUT", f"/v1/kv/lock?acquire={session}", "me").json())
        archive = self.snapshot(server)
        server.ask("PUT", f"/v1/session/destroy/{session}")
        self.restore(server, archive)
        self.assertEqual(server.ask("GET", "/v1/kv/lock").json()[0].get("Session"), session)
        cluster.advance(21)
        self.assertIsNone(server.ask("GET", "/v1/kv/lock").json()[0].get("Session"))

    def test_nodes(self) -> None:
        """
        The nodes of this cluster are soon registered, and can have sessions. Those of another one are kept for a
        minute, in which they may join.
        """
        _, other = self.start(clients=2, seed=2)
        cluster, server = self.start(clients=1)
        self.restore(server, self.snapshot(other))
        cluster.advance(10)
        for agent in cluster.agents.values():
            answer = agent.ask("PUT", "/v1/session/create")
            self.assertEqual(answer.status, 200, answer.text)
        for expected in (["client1", "client2", "server1"], ["client1", "server1"]):
            nodes = [row["Node"] for row in server.ask("GET", "/v1/catalog/nodes").json()]
            self.assertEqual(nodes, expected)
            cluster.advance(60)

    def test_services(self) -> None:
        """Restored services that their agent does not know any more stay for a moment, so that they can be seen."""
        cluster, server = self.start()
        server.ask("PUT", "/v1/agent/service/register", '{"Name": "old"}')
        cluster.advance(5)
        archive = self.snapshot(server)
        server.ask("PUT", "/v1/agent/service/deregister/old")
        self.restore(server, archive)
        cluster.advance(2)
        self.assertIn("old", server.ask("GET", "/v1/catalog/services").json())
        cluster.advance(5)
        self.assertNotIn("old", server.ask("GET", "/v1/catalog/services").json())

    def test_newerServices(self) -> None:
        """Agents soon register the services that are newer than the snapshot, not all together, and show no event."""
        cluster, server = self.start(clients=4)
        cluster.advance(10)
        archive = self.snapshot(server)
        for client in cluster.clients:
            client.ask("PUT", "/v1/agent/service/register", '{"Name": "new"}')
        cluster.advance(1)
        self.restore(server, archive)
        counts = []
        for _ in range(28):
            counts.append(len(server.ask("GET", "/v1/catalog/service/new").json()))
            cluster.advance(0.25)
        self.assertEqual((counts[0], counts[-1]), (0, 4))
        self.assertGreater(len(set(counts)), 2)
        self.assertEqual([agent.ask("GET", "/v1/event/list").json() for agent in cluster.agents.values()], [[]] * 5)

    def test_accessControl(self) -> None:
        """After a snapshot of a cluster without ACLs, the initial management token still works."""
        _, other = self.start()
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT}}
        cluster, server = self.start(configuration={"acl": acl})
        self.restore(server, self.snapshot(other))
        cluster.advance(1)
        answer = server.ask("GET", "/v1/acl/token/self", headers={"X-Consul-Token": ROOT})
        self.assertEqual(answer.status, 200, answer.text)

    def test_authority(self) -> None:
        """After a snapshot of a cluster without a certificate authority, there is a new one."""
        _, other = self.start(configuration={"connect": {"enabled": False}})
        cluster, server = self.start()
        self.restore(server, self.snapshot(other))
        cluster.advance(1)
        self.assertEqual(len(server.ask("GET", "/v1/connect/ca/roots").json()["Roots"]), 1)
