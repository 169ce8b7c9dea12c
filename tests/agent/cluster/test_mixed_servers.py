"""A datacenter in which a server announces that it runs Consul."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul import CONSUL_VERSION
from txconsul.testing import MemoryCluster

CONSUL = f"{CONSUL_VERSION}:75d14e0c"


@slow
class MixedServersTests(SynchronousTestCase):
    def start(self, **options):
        """Start txconsul, and then add a server of Consul to the last datacenter."""
        datacenter = options.get("datacenters", ["dc1"])[-1]
        self.cluster = self.enterContext(MemoryCluster(3, 1, **options))
        self.client = self.cluster["client1"]
        self.consul = self.cluster.add(datacenter=datacenter)
        self.consul.build = CONSUL
        self.consul.start()
        self.cluster.advance(20)

    def delete_prefix(self):
        return self.client.ask("DELETE", "/v1/kv/y%00?recurse").status

    def register(self, metrics):
        ports = [{"Name": "http", "Port": 80, "Default": True}, {"Name": "metrics", "Port": metrics}]
        self.client.ask("PUT", "/v1/agent/service/register", {"Name": "web", "Ports": ports})
        self.cluster.advance(3)

    def metrics_port(self):
        return self.client.ask("GET", "/v1/catalog/service/web").json()[0]["ServicePorts"][1]["Port"]

    def test_agentCatchesUp(self):
        """The catalog gets an agent's new named port when Consul has gone."""
        self.start()
        self.register(9100)
        self.register(9101)
        self.assertEqual(self.metrics_port(), 9100)
        self.consul.ask("PUT", "/v1/agent/leave")
        self.cluster.advance(130)
        self.assertEqual(self.metrics_port(), 9101)

    def test_failedServer(self):
        """A failed server of Consul counts until it is removed from the Raft group."""
        self.start(configuration={"autopilot": {"cleanup_dead_servers": False}})
        self.consul.kill(silent=True)
        self.cluster.advance(60)
        self.assertEqual(self.delete_prefix(), 500)
        self.assertEqual(self.client.ask("DELETE", f"/v1/operator/raft/peer?id={self.consul.node_id}").status, 200)
        self.assertEqual(self.delete_prefix(), 200)

    def test_otherDatacenter(self):
        """Servers of Consul restrict only the writes of their own datacenter."""
        self.start(datacenters=("dc1", "dc2"))
        self.assertEqual(self.delete_prefix(), 200)
        self.assertEqual(self.client.ask("DELETE", "/v1/kv/y%00?recurse&dc=dc2").status, 500)
