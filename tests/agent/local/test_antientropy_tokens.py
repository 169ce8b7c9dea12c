"""Anti-entropy with the usual tokens: a node identity for the agent, and a service identity for each service."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

ROOT = "00000000-aaaa-4aaa-8aaa-000000000001"


@slow
class UsualTokensTests(SynchronousTestCase):
    """A server and a client agent with default deny."""

    def setUp(self) -> None:
        """The client has not started yet."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}
        self.cluster = MemoryCluster(configuration={"acl": acl}).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(2)
        self.client = self.cluster.add(server=False)

    def ask(self, method: str, path: str, body: Any = b"") -> Any:
        """Send a request with the management token."""
        response = self.cluster["server1"].ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.body)
        return json.loads(response.body)

    def start(self, node: str, *services: dict[str, Any]) -> None:
        """Start the client with this name and these services, each with a token for its own name only."""
        if self.client.is_up:
            self.client.kill()
            self.cluster.advance(60)
        agent = self.ask("PUT", "acl/token", {"NodeIdentities": [{"NodeName": node, "Datacenter": "dc1"}]})
        for service in services:
            identities = [{"ServiceName": service["name"]}]
            service["token"] = self.ask("PUT", "acl/token", {"ServiceIdentities": identities})["SecretID"]
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"agent": agent["SecretID"]}}
        self.client.configuration |= {"node_name": node, "acl": acl, "services": list(services)}
        self.client.start()
        self.cluster.advance(20)

    def services(self, node: str) -> dict[str, str]:
        """The names of a node's services in the catalog, by ID."""
        return {id: row["Service"] for id, row in self.ask("GET", f"catalog/node/{node}")["Services"].items()}

    def test_sidecar(self) -> None:
        """
        A service and its sidecar reach the catalog with a token for the service's name only. Both are removed when the
        agent restarts without them.
        """
        self.start("a", {"name": "web", "port": 80, "connect": {"sidecar_service": {}}})
        self.assertEqual(sorted(self.services("a")), ["web", "web-sidecar-proxy"])
        self.start("a")
        self.assertEqual(self.services("a"), {})

    def test_otherOwner(self) -> None:
        """The ID of a service or a check can go to another service, whose token may not write the first one."""
        check = {"id": "alive", "name": "alive", "ttl": "1h"}
        self.start("a", {"name": "web", "check": check}, {"name": "db"}, {"id": "x", "name": "old"})
        self.start("a", {"name": "web"}, {"name": "db", "check": check}, {"id": "x", "name": "new"})
        self.assertEqual(self.services("a"), {"web": "web", "db": "db", "x": "new"})
        self.assertEqual([row["CheckID"] for row in self.ask("GET", "health/checks/db")], ["alive"])

    def test_renamedNode(self) -> None:
        """A node is renamed with a token for its new name only, and its services follow within seconds."""
        self.start("a", {"name": "web"})
        self.start("b", {"name": "web"})
        self.assertEqual([row["Node"] for row in self.ask("GET", "catalog/nodes")], ["b", "server1"])
        self.assertEqual(self.services("b"), {"web": "web"})

    @slow
    def test_repairBesideRefused(self) -> None:
        """
        A service that was deleted from the catalog is restored, although the servers keep refusing a second service and
        the check of a third changes every second. Each of those changes arrives within a second.
        """
        check = {"ttl": "1h"}
        self.start(
            "a", {"name": "odd", "address": "0.0.0.0", "check": check}, {"name": "db"}, {"name": "web", "check": check}
        )
        self.ask("PUT", "catalog/deregister", {"Node": "a", "ServiceID": "db"})
        for status in ("passing", "warning") * 16:
            self.client.ask("PUT", "/v1/agent/check/update/service:web", {"Status": status}, {"X-Consul-Token": ROOT})
            self.cluster.advance(1)
            self.assertEqual(self.ask("GET", "health/checks/web")[0]["Status"], status)
        self.assertEqual(sorted(self.services("a")), ["db", "web"])

    def use_node_token(self, policy: str) -> None:
        """Give the client of node C{a} an agent token that may read no service."""
        self.ask("PUT", "acl/policy", {"Name": "node", "Rules": f'node "a" {{ policy = "{policy}" }}'})
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "node"}]})
        self.change("token/agent", {"Token": token["SecretID"]})

    def change(self, path: str, body: Any = b"") -> None:
        """Change something at the client."""
        self.assertEqual(self.client.ask("PUT", f"/v1/agent/{path}", body, {"X-Consul-Token": ROOT}).status, 200)

    @slow
    def test_hiddenRowsAfterOutage(self) -> None:
        """Removals during an outage reach the catalog, although the agent's token cannot see their rows."""
        self.start("a", {"name": "web"}, {"name": "db"})
        self.use_node_token("write")
        self.change("service/maintenance/db?enable=true")
        self.cluster["server1"].kill()
        self.change("service/deregister/web")
        self.change("service/maintenance/db?enable=false")
        self.cluster.advance(20)
        self.cluster["server1"].start()
        self.cluster.advance(90)
        self.assertEqual((self.services("a"), self.ask("GET", "health/checks/db")), ({"db": "db"}, []))

    def test_unknownRows(self) -> None:
        """
        The agent forgets a deregistered service and check that the catalog no longer has, although its agent token may
        only read the node.
        """
        self.start("a", {"name": "web"}, {"name": "db", "check": {"ttl": "1h"}})
        self.use_node_token("read")
        self.cluster.advance(1)
        self.ask("PUT", "catalog/deregister", {"Node": "a", "ServiceID": "web"})
        self.ask("PUT", "catalog/deregister", {"Node": "a", "CheckID": "service:db"})
        self.change("service/deregister/web")
        self.change("check/deregister/service:db")
        self.cluster.advance(5)
        self.assertEqual(([*self.client.agent.local.services], [*self.client.agent.local.checks]), (["db"], []))

    @slow
    def test_hiddenNodeAfterOutage(self) -> None:
        """A removal during an outage reaches the catalog, although the agent's token cannot see the node."""
        self.start("a", {"name": "web"})
        self.ask("PUT", "acl/policy", {"Name": "web", "Rules": 'service "web" { policy = "write" }'})
        self.change("token/agent", {"Token": self.ask("PUT", "acl/token", {"Policies": [{"Name": "web"}]})["SecretID"]})
        self.cluster["server1"].kill()
        self.change("service/deregister/web")
        self.cluster.advance(20)
        self.cluster["server1"].start()
        self.cluster.advance(90)
        self.assertEqual(self.services("a"), {})

    @slow
    def test_oversizedNeighbor(self) -> None:
        """
        A check's failure reaches the catalog within a second while a configured service is too large to be registered.
        That service is large because each of its 90 checks has long notes.
        """
        large = {"name": "large", "checks": [{"ttl": "1h", "notes": "x" * 400_000}] * 90}
        self.start("a", {"name": "web", "check": {"ttl": "1h", "status": "passing"}}, large)
        self.assertEqual([*self.services("a")], ["web"])
        self.change("check/fail/service:web")
        self.cluster.advance(1)
        self.assertEqual(self.ask("GET", "health/checks/web")[0]["Status"], "critical")
