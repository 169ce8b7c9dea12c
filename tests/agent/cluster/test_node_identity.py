"""Nodes that are rebuilt or renamed, and names that differ only in case."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import long_search, slow
from txconsul.testing import MemoryAgent, MemoryCluster

ROOT = "11111111-2222-3333-4444-555555555555"
NEW_ID = "99999999-2222-3333-4444-555555555555"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}


class IdentityTestCase(SynchronousTestCase):
    """A cluster with a client agent that runs the service C{web}."""

    def start(self, servers: int = 1, **configuration: Any) -> None:
        """Start the cluster, and wait for the service."""
        self.cluster = MemoryCluster(servers, 1, configuration={"retry_interval": "1s", **configuration})
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]
        self.client.configuration["services"] = [{"name": "web", "token": ROOT}]
        self.cluster.start()
        self.wait_for("web", "client1", 30)

    def ask(self, method: str, target: str, body: Any = b"", agent: MemoryAgent | None = None) -> Any:
        """Send a request with the management token, and return its JSON, if any."""
        response = (agent or self.server).ask(method, target, body, {"X-Consul-Token": ROOT})
        return response.json() if response.status == 200 and response.body else None

    def healthy(self, service: str) -> list[str]:
        """Return the nodes of the healthy instances."""
        rows = self.ask("GET", f"/v1/health/service/{service}?passing") or []
        return [row["Node"]["Node"] for row in rows if row["Checks"]]

    def wait_for(self, service: str, node: str, seconds: float) -> None:
        """Wait until the service is healthy on this node only."""
        self.cluster.until(lambda: self.healthy(service) == [node], seconds)

    def nodes(self) -> dict[str, str]:
        """Return the IDs of all nodes."""
        return {row["Node"]: row["ID"] for row in self.ask("GET", "/v1/catalog/nodes")}

    def assertCatalogHasAgents(self) -> None:
        """The catalog has exactly the running agents."""
        running = {agent.node_name: agent.node_id for agent in self.cluster.agents.values() if agent.is_up}
        self.assertEqual(self.nodes(), running)

    def assertAllServersVote(self) -> None:
        """The voters of the Raft group are the servers."""
        group = self.ask("GET", "/v1/operator/raft/configuration")["Servers"]
        self.assertEqual({row["ID"] for row in group if row["Voter"]}, {each.node_id for each in self.cluster.servers})

    def assertKeepsSession(self, session: str, seconds: float = 200) -> None:
        """The session still exists after some full checks of the leader and the agents."""
        self.cluster.advance(seconds)
        self.assertEqual(len(self.ask("GET", f"/v1/session/info/{session}")), 1)


class RenamedDatacenterTests(IdentityTestCase):
    """All agents restart with another name of their datacenter."""

    @slow
    def test_nodes(self) -> None:
        """After the datacenter is renamed, all nodes in the catalog have the new datacenter name."""
        self.start()
        for agent in (self.client, self.server):
            agent.kill()
            agent.configuration["datacenter"] = "paris"
        self.server.start()
        self.client.start()
        self.cluster.advance(30)
        self.assertEqual([row["Datacenter"] for row in self.ask("GET", "/v1/catalog/nodes")], ["paris", "paris"])


@slow
class RebuiltTests(IdentityTestCase):
    """A node comes back with its name, and another ID."""

    def rebuild_client(self) -> None:
        """Start the client agent without its data, and with the service C{db}."""
        self.client.rebuild(NEW_ID)
        self.client.configuration["services"] = [{"name": "db", "token": ROOT}]
        self.client.start()

    def test_whileServersRestart(self) -> None:
        """
        A client that is rebuilt with a new ID while the server restarts replaces its old node, whose services and
        sessions are removed.
        """
        for configuration in ({}, {"acl": ACL}):
            self.start(**configuration)
            session = self.ask("PUT", "/v1/session/create", agent=self.client)["ID"]
            self.client.kill()
            self.server.kill()
            self.server.start()
            self.cluster.until(lambda: self.server.leads)
            self.rebuild_client()
            self.wait_for("db", "client1", 10)
            self.assertEqual((self.healthy("web"), self.ask("GET", f"/v1/session/info/{session}")), ([], []))
            self.assertCatalogHasAgents()

    def test_beforeFailureIsDetected(self) -> None:
        """
        A client that is rebuilt with a new ID before gossip notices its failure has its service healthy within ten
        seconds.
        """
        self.start()
        self.client.kill()
        self.rebuild_client()
        self.wait_for("db", "client1", 10)

    def test_serverAfterRestore(self) -> None:
        """
        A rebuilt server that restores its predecessor's snapshot has its new ID in the catalog, and can register
        services.
        """
        for configuration in ({}, {"acl": ACL}):
            self.start(**configuration)
            archive = self.server.ask("GET", "/v1/snapshot", headers={"X-Consul-Token": ROOT}).body
            self.server.kill()
            self.server.rebuild(NEW_ID)
            self.server.start()
            self.cluster.until(lambda: self.server.leads)
            self.cluster.advance(1)
            self.ask("PUT", "/v1/snapshot", archive)
            self.cluster.advance(1)
            self.assertEqual(self.nodes()["server1"], NEW_ID)
            self.ask("PUT", "/v1/agent/service/register", {"Name": "db"})
            self.wait_for("db", "server1", 5)

    @slow
    def test_serverWhileOthersRestart(self) -> None:
        """
        A server that is rebuilt with a new ID while all servers restart becomes a voter, and the catalog has its new
        ID.
        """
        self.start(servers=3)
        for server in self.cluster.servers:
            server.kill()
        self.cluster["server3"].rebuild(NEW_ID)
        self.cluster.start().advance(30)
        self.assertCatalogHasAgents()
        self.assertAllServersVote()


@slow
class RenamedTests(IdentityTestCase):
    """A node comes back with its ID, and another name."""

    def test_tokenForNewName(self) -> None:
        """
        A client that restarts under a new name is renamed in the catalog, with its service and metadata, although its
        token covers only the new name.
        """
        for name in ("other", "CLIENT1"):
            self.start(acl=ACL)
            rules = f'node "{name}" {{ policy = "write" }} service "web" {{ policy = "write" }}'
            self.ask("PUT", "/v1/acl/policy", {"Name": "agent", "Rules": rules})
            token = self.ask("PUT", "/v1/acl/token", {"Policies": [{"Name": "agent"}]})
            self.client.kill()
            self.client.configuration |= {
                "node_name": name,
                "node_meta": {"rack": "7"},
                "acl": {**ACL, "tokens": {"agent": token["SecretID"]}},
                "services": [{"name": "web", "token": token["SecretID"]}],
            }
            self.client.start()
            self.wait_for("web", name, 45)
            self.cluster.advance(20)
            self.assertCatalogHasAgents()
            meta = self.ask("GET", f"/v1/catalog/node/{name}")["Node"]["Meta"]
            self.assertEqual(sorted(meta), ["consul-network-segment", "consul-version", "rack"])

    @slow
    def test_serverKeepsItsVote(self) -> None:
        """The removal of the old name does not remove the server from the Raft group."""
        self.start(servers=3)
        self.cluster.advance(30)
        renamed = next(server for server in self.cluster.servers[1:] if not server.leads)
        renamed.kill()
        renamed.configuration["node_name"] = renamed.name.upper()
        renamed.start()
        self.cluster.advance(60)
        self.ask("PUT", f"/v1/agent/force-leave/{renamed.name}?prune")
        for _ in range(30):
            self.cluster.advance(1)
            self.assertAllServersVote()
        self.assertCatalogHasAgents()


class CaseTests(IdentityTestCase):
    """The catalog ignores the case of names and IDs; gossip and agents do not."""

    def add_client(self) -> MemoryAgent:
        """Start the agent C{CLIENT1}, with the service C{db}."""
        agent = self.cluster.add(server=False)
        agent.configuration |= {"node_name": "CLIENT1", "services": [{"name": "db"}]}
        agent.start()
        return agent

    @long_search
    def test_formerNode(self) -> None:
        """
        The node C{CLIENT1} keeps its service and session after an earlier C{client1} has failed or left, and when that
        member is pruned.
        """
        for end in (lambda: self.client.kill(), lambda: self.client.ask("PUT", "/v1/agent/leave")):
            self.start()
            end()
            successor = self.add_client()
            self.wait_for("db", "CLIENT1", 60)
            session = self.ask("PUT", "/v1/session/create", agent=successor)["ID"]
            self.assertKeepsSession(session)
            self.ask("PUT", "/v1/agent/force-leave/client1?prune")
            self.assertKeepsSession(session)
            self.assertEqual((self.healthy("db"), self.healthy("web")), (["CLIENT1"], []))

    @slow
    def test_bothAlive(self) -> None:
        """
        When a second agent C{CLIENT1} joins, changes services and leaves, the node C{client1} keeps its service and
        session.
        """
        self.start()
        session = self.ask("PUT", "/v1/session/create", agent=self.client)["ID"]
        before = self.ask("GET", "/v1/health/service/web")
        other = self.add_client()
        self.assertKeepsSession(session)
        for target in ("register", "deregister/web"):
            self.ask("PUT", f"/v1/agent/service/{target}", {"Name": "web"}, other)
        self.ask("PUT", "/v1/agent/leave", agent=other)
        self.assertKeepsSession(session)
        self.assertEqual(self.ask("GET", "/v1/health/service/web"), before)

    @slow
    def test_serviceAndCheck(self) -> None:
        """
        Deregistering the service C{DB} leaves the service C{db}, its check and its session, whichever was registered
        last.
        """
        for ids in (("DB", "db"), ("db", "DB")):
            self.start()
            for id in ids:
                check = {"CheckID": id, "TTL": "24h", "Status": "passing"}
                self.ask("PUT", "/v1/agent/service/register", {"ID": id, "Name": "db", "Check": check}, self.client)
            session = self.ask("PUT", "/v1/session/create", {"ServiceChecks": [{"ID": "db"}]}, self.client)["ID"]
            self.ask("PUT", "/v1/agent/service/deregister/DB", agent=self.client)
            self.assertKeepsSession(session, 1)
            self.assertEqual([row["ServiceID"] for row in self.ask("GET", "/v1/catalog/service/db")], ["db"])
            self.assertEqual([row["CheckID"] for row in self.ask("GET", "/v1/health/checks/db")], ["db"])
            self.assertKeepsSession(session)

    @slow
    def test_serviceAfterRestart(self) -> None:
        """
        If an agent restarts with the service C{WEB} in place of C{web}, the catalog has only C{WEB}, although the
        service's token covers only that name.
        """
        self.start(acl=ACL)
        self.ask("PUT", "/v1/acl/policy", {"Name": "upper", "Rules": 'service "WEB" { policy = "write" }'})
        token = self.ask("PUT", "/v1/acl/token", {"Policies": [{"Name": "upper"}]})["SecretID"]
        self.client.kill()
        self.client.configuration["services"] = [{"name": "WEB", "token": token}]
        self.client.start()
        self.cluster.advance(10)
        self.assertEqual([row["ServiceID"] for row in self.ask("GET", "/v1/catalog/service/web")], ["WEB"])
