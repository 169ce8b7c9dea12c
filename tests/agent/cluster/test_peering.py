"""Two peered clusters of several servers: exported services are visible in the other cluster, also after elections."""

from __future__ import annotations

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster

SHARED = {"Kind": "exported-services", "Name": "default", "Services": [{"Name": "web", "Consumers": [{"Peer": "two"}]}]}


class PeeringTests(SynchronousTestCase):
    """The cluster C{one} has a service C{web} that C{two} may use, and another one."""

    def setUp(self) -> None:
        """They are peers."""
        self.cluster = MemoryCluster(3, 1, datacenters=("dc1", "dc2")).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(5)
        token = self.ask("server2", "POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.ask("dc2-server3", "POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        self.cluster.advance(1)

    def ask(self, agent: str, method: str, path: str, body: Any = b"") -> Any:
        """A request that is answered well."""
        answer = self.cluster[agent].ask(method, f"/v1/{path}", body)
        self.assertEqual(answer.status, 200, answer.body)
        return answer.json() if answer.body else None

    def share(self) -> None:
        """Have the services, and share the one."""
        check = {"CheckID": "web", "TTL": "1h", "Status": "passing"}
        self.ask("server1", "PUT", "agent/service/register", {"Name": "web", "Port": 80, "Check": check})
        self.ask("server1", "PUT", "agent/service/register", {"Name": "hidden", "Port": 81})
        self.ask("server1", "PUT", "config", SHARED)
        self.cluster.advance(1)

    def seen(self, name: str = "web", agent: str = "dc2-server1") -> list[tuple[str, str]]:
        """The nodes of a service's instances and their state, as the other cluster sees them."""
        found = self.ask(agent, "GET", f"health/service/{name}?peer=one&stale")
        return [(one["Node"]["Node"], one["Checks"][0]["Status"]) for one in found]

    def state(self, agent: str, name: str) -> tuple[str, Any, Any]:
        """The state of a peering, and its imported and exported services."""
        found = self.ask(agent, "GET", f"peering/{name}")
        return found["State"], found["StreamStatus"]["ImportedServices"], found["StreamStatus"]["ExportedServices"]

    def test_shared(self) -> None:
        """
        Exported services are visible at every agent of the other cluster, with each change, until the export ends.
        """
        self.assertEqual(self.state("server3", "two"), ("ACTIVE", None, None))
        self.share()
        for agent in ("dc2-server1", "dc2-server2", "dc2-server3", "dc2-client1"):
            self.assertEqual((self.seen("web", agent), self.seen("hidden", agent)), ([("server1", "passing")], []))
        self.assertEqual(self.state("server1", "two"), ("ACTIVE", None, ["web"]))
        for agent in ("dc2-server2", "dc2-client1"):
            self.assertEqual(self.state(agent, "one"), ("ACTIVE", ["web"], None))
        self.ask("server1", "PUT", "agent/check/fail/web")
        self.cluster.advance(1)
        self.assertEqual(self.seen(), [("server1", "critical")])
        self.ask("server1", "DELETE", "config/exported-services/default")
        self.cluster.advance(1)
        self.assertEqual(self.seen(), [])

    def test_gateways(self) -> None:
        """In the mesh, the way to a service is by the other cluster's gateways, as soon as there are any."""
        self.share()
        path = "health/connect/web?peer=one&stale"
        self.assertEqual(self.ask("dc2-client1", "GET", path), [])
        gateway = {"Kind": "mesh-gateway", "Name": "mesh", "Address": "10.0.0.9", "Port": 8443}
        self.ask("server2", "PUT", "agent/service/register", gateway)
        self.cluster.advance(2)
        (one,) = self.ask("dc2-client1", "GET", path)
        self.assertEqual((one["Service"]["Address"], one["Service"]["Port"]), ("10.0.0.9", 8443))
        self.assertEqual(self.state("server3", "two"), ("ACTIVE", None, ["web"]))
        self.ask("server1", "DELETE", "config/exported-services/default")
        self.cluster.advance(2)
        self.assertEqual(self.ask("dc2-client1", "GET", path), [])

    def test_otherLeaders(self) -> None:
        """After elections on either side, the new leaders connect, and changes from the meantime arrive."""
        for datacenter in ("dc1", "dc2", "dc1"):
            leader = self.cluster.leader(datacenter)
            assert leader is not None
            leader.kill()
            self.cluster.advance(30)
            leader.start()
            self.cluster.advance(30)
        self.share()
        self.cluster.advance(5)
        self.assertEqual(self.seen(), [("server1", "passing")])

    def test_ended(self) -> None:
        """The cluster that deletes the peering keeps nothing of it. The other one has it only as terminated."""
        self.share()
        self.ask("dc2-server1", "DELETE", "peering/one")
        self.cluster.advance(2)
        self.assertEqual(self.ask("dc2-server1", "GET", "peerings"), [])
        self.assertEqual(self.state("server1", "two")[0], "TERMINATED")
        self.assertEqual(self.seen(), [])
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(2)
        self.assertEqual(self.ask("server1", "GET", "peerings"), [])

    def test_endedByWhoIsCalled(self) -> None:
        """The other way round."""
        self.share()
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(2)
        self.assertEqual(self.ask("server1", "GET", "peerings"), [])
        self.assertEqual(self.state("dc2-server1", "one")[0], "TERMINATED")
        self.assertEqual(self.seen(), [])
