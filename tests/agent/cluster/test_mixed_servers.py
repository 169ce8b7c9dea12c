"""A datacenter in which a server announces that it runs Consul, and the last steps of a migration."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.cli.invoking import invoke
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
        """A change of a service's named port reaches the catalog only after the Consul server has left."""
        self.start()
        self.register(9100)
        self.register(9101)
        self.assertEqual(self.metrics_port(), 9100)
        self.consul.ask("PUT", "/v1/agent/leave")
        self.cluster.advance(130)
        self.assertEqual(self.metrics_port(), 9101)

    def test_failedServer(self):
        """
        Deleting a key prefix with a null byte is refused while a failed Consul server is in the Raft group, and works
        after its removal.
        """
        self.start(configuration={"autopilot": {"cleanup_dead_servers": False}})
        self.consul.kill(silent=True)
        self.cluster.advance(60)
        self.assertEqual(self.delete_prefix(), 500)
        self.assertEqual(self.client.ask("DELETE", f"/v1/operator/raft/peer?id={self.consul.node_id}").status, 200)
        self.assertEqual(self.delete_prefix(), 200)

    def test_otherDatacenter(self):
        """Deleting a key prefix with a null byte is refused only in the datacenter that has a Consul server."""
        self.start(datacenters=("dc1", "dc2"))
        self.assertEqual(self.delete_prefix(), 200)
        self.assertEqual(self.client.ask("DELETE", "/v1/kv/y%00?recurse&dc=dc2").status, 500)


@slow
class RepairTests(SynchronousTestCase):
    """One server has other virtual addresses and no earlier log, as after loading a snapshot of Consul."""

    def setUp(self):
        cluster = MemoryCluster(3, 1)
        self.odd, self.client = cluster["server3"], cluster["client1"]
        self.odd.configuration["raft_trailing_logs"] = 1
        self.cluster = self.enterContext(cluster)
        cluster.advance(15)
        for name in ("orders", "payments"):
            self.client.ask("PUT", "/v1/config", {"Kind": "service-defaults", "Name": name})
        self.client.ask("PUT", "/v1/kv/later", "1")
        cluster.advance(1)
        table = self.odd.agent.server.store.tables.virtual_ips
        (first, one), (second, other) = table.rows.items()
        table.put(first, replace(one, ip=other.ip))
        table.put(second, replace(other, ip=one.ip))
        self.assertEqual(self.odd.ask("GET", "/v1/snapshot?stale").status, 200)

    def verify(self):
        return invoke("doctor", "-verify-state", agent=Connected(self.client))

    def addresses(self):
        return {server.agent.server.store.virtual_ips.of_service("orders") for server in self.cluster.servers}

    def repair(self, chosen, differing):
        if not chosen.leads:
            words = ("operator", "raft", "transfer-leader", f"-id={chosen.node_id}")
            self.assertEqual(invoke(*words, agent=Connected(self.client)).status, 0)
        self.assertEqual(self.client.ask("GET", "/v1/snapshot").status, 200)
        for server in differing:
            self.assertEqual(invoke("leave", agent=Connected(server)).status, 0)
            self.cluster.until(lambda server=server: not server.is_up)
            server.rebuild(server.node_id)
            server.start()
            self.cluster.until(lambda server=server: server.agent.server.consensus.has_vote)

    def test_found(self):
        """C{doctor -verify-state} exits with status 2 and names the table and the server whose state differs."""
        outcome = self.verify()
        self.assertEqual(outcome.status, 2)
        self.assertIn(b"1. The table service-virtual-ips of server3", outcome.out)

    def test_majority(self):
        """
        After the differing server is rebuilt, all servers have the majority's virtual address, and the verification
        passes.
        """
        self.repair(self.cluster["server1"], [self.odd])
        self.assertEqual((self.verify().status, self.addresses()), (0, {"240.0.0.1"}))

    def test_minority(self):
        """
        After the differing server becomes the leader and the other two are rebuilt, all have its virtual address, and
        the verification passes.
        """
        self.repair(self.odd, self.cluster.servers[:2])
        self.assertEqual((self.verify().status, self.addresses()), (0, {"240.0.0.2"}))
