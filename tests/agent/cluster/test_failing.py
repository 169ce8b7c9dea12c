"""C{/v1/txconsul/health/failing} at a client agent of three servers with access control."""

from datetime import datetime
from typing import Any

from tests import slow
from tests.agent.cluster.secured import ROOT, ask
from tests.clusters import MemoryClusterTestCase
from txconsul.api.methods.catalog import large_removals
from txconsul.testing import MemoryAgent

ROUTE = "txconsul/health/failing"


def seconds(row: dict[str, Any]) -> float:
    """The time of a row."""
    return datetime.fromisoformat(row["Since"]).timestamp()


def columns(rows: list[dict[str, Any]], *names: str) -> list[tuple[Any, ...]]:
    """Some fields of each row."""
    return [tuple([row[name] for name in names]) for row in rows]


@slow
class FailingTests(MemoryClusterTestCase):
    def setUp(self) -> None:
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}
        configuration = {"acl": acl, "performance": {"raft_multiplier": 1}}
        self.start(servers=3, clients=1, configuration=configuration)
        self.client = self.cluster.clients[0]
        self.cluster.advance(10)

    def put(self, path: str, body: Any = b"") -> Any:
        """Write through the client agent."""
        response = ask(self.client, "PUT", path, body)
        self.assertEqual(response.status, 200, response.text)
        return response.json() if response.body else None

    def register(self, node: str, name: str, status: str = "passing", **service: Any) -> None:
        """Put an instance with one check into the catalog."""
        check = {"CheckID": name, "Name": f"{name} responds", "ServiceID": name, "Status": status, "Output": status}
        instance = {"Service": name, "Port": 80, **service}
        self.put("catalog/register", {"Node": node, "Address": "10.9.0.1", "Service": instance, "Check": check})

    def sidecar(self, node: str, name: str, status: str, id: str | None = None) -> None:
        """Register a proxy of a service."""
        proxy = {"DestinationServiceName": name, "DestinationServiceID": name if id is None else id}
        self.register(node, f"{name}-proxy", status, Kind="connect-proxy", Proxy=proxy)

    def node_check(self, node: str, id: str, status: str = "critical", **fields: Any) -> None:
        """Register a check of a node."""
        check = {"CheckID": id, "Name": id, "Status": status, **fields}
        self.put("catalog/register", {"Node": node, "Address": "10.9.0.1", "Check": check})

    def failing(self, query: str = "", agent: MemoryAgent | None = None, secret: str = ROOT) -> Any:
        """The summary."""
        response = ask(agent or self.client, "GET", f"{ROUTE}?{query}", secret=secret)
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def test_unavailable(self) -> None:
        """A service is unavailable if each instance is critical or in maintenance. It is listed before the others."""
        for node, name, status in [("a", "all", "passing"), ("a", "down", "passing"), ("b", "down", "critical")]:
            self.register(node, name, status)
        for node, status in [("a", "passing"), ("b", "critical"), ("c", "critical"), ("d", "warning")]:
            self.register(node, "busy", status)
        self.node_check("a", "_node_maintenance")
        failing = self.failing()
        self.assertEqual((failing["UnavailableServices"], failing["PausedServices"]), (2, 1))
        self.assertEqual(
            columns(failing["Services"], "Name", "ServiceID"), [("down", "down"), ("busy", "busy"), ("all", "all")]
        )

    def test_longOutput(self) -> None:
        """A long output keeps its start and its end."""
        self.node_check("a", "disk", Output="Traceback" + "." * 1000 + "No space left")
        self.assertRegex(self.failing()["Nodes"][0]["Output"], r"^Traceback\.{140}…\.{137}No space left$")

    def lose_client(self) -> None:
        """The client agent leaves with the only instances of C{billing} and C{mail}, and with one of two of C{web}."""
        for name in ("billing", "mail", "web"):
            self.put("agent/service/register", {"Name": name, "Port": 80, "Connect": {"SidecarService": {}}})
        self.register("a", "web")
        self.put("agent/leave")
        self.client = self.cluster.servers[0]
        self.cluster.advance(10)

    def lost(self, **more: Any) -> list[tuple[Any, ...]]:
        """The names and the nodes of the lost services."""
        failing = self.failing(**more)
        self.assertEqual(failing["LostServices"], len(failing["Lost"]))
        return sorted(columns(failing["Lost"], "Name", "Node"))

    def test_lost(self) -> None:
        """Each server lists the services that went with an agent's node, until they are registered again."""
        self.lose_client()
        for server in self.cluster.servers:
            self.assertEqual(self.lost(query="stale", agent=server), [("billing", "client1"), ("mail", "client1")])
        self.register("a", "Billing")
        self.put("catalog/deregister", {"Node": "a", "ServiceID": "Billing"})
        self.assertEqual(self.lost(), [("mail", "client1")])

    def test_lostWithLargeNode(self) -> None:
        """The services of a node are also listed if the leader removes it with many commands."""
        self.patch(large_removals, "ROWS_MAX", 1)
        self.lose_client()
        for server in self.cluster.servers:
            self.assertEqual(self.lost(query="stale", agent=server), [("billing", "client1"), ("mail", "client1")])

    def test_lostWithoutPermission(self) -> None:
        """A lost service is listed only for a token that may read it and its node."""
        self.lose_client()
        for node, expected in [("client1", [("mail", "client1")]), ("a", [])]:
            rules = f'service "mail" {{ policy = "read" }} node "{node}" {{ policy = "read" }}'
            self.put("acl/policy", {"Name": node, "Rules": rules})
            self.assertEqual(
                self.lost(secret=self.put("acl/token", {"Policies": [{"Name": node}]})["SecretID"]), expected
            )

    def test_proportions(self) -> None:
        """
        The summary counts each instance once, including the checks of its node and sidecar, counts maintenance apart
        from failures, and lists the worst service first. C{limit}, C{service} and C{node} narrow the lists.
        """
        healthy = self.failing()
        self.assertEqual((healthy["Services"], healthy["Nodes"], healthy["TotalNodes"]), ([], [], 4))
        for node in "abc":
            for name in ("web", "db", "mail"):
                self.register(node, name, "critical" if name == "db" else "passing")
            self.sidecar(node, "web", "critical" if node == "a" else "passing")
        self.sidecar("b", "mail", "warning", id="")
        self.sidecar("c", "remote", "critical")
        for node, name in (("dead", "mail"), ("paused", "batch"), ("paused", "mail")):
            self.register(node, name)
        self.node_check("dead", "serfHealth")
        self.node_check("paused", "serfHealth")
        self.node_check("paused", "_node_maintenance", Notes="New disks")
        found = self.failing()
        self.assertEqual(
            columns(found["Services"], "Name", "Status", "Instances", "Critical", "Warning", "Maintenance", "Sidecars"),
            [
                ("db", "critical", 3, 3, 0, 0, 0),
                ("remote", "critical", 1, 1, 0, 0, 0),
                ("web", "critical", 3, 1, 0, 0, 1),
                ("mail", "critical", 5, 1, 1, 1, 1),
                ("batch", "maintenance", 1, 0, 0, 1, 0),
            ],
        )
        self.assertEqual(
            columns(found["Services"][2:], "Node", "ServiceID", "Check", "Reason"),
            [
                ("a", "web", "web-proxy responds", ""),
                ("dead", "mail", "serfHealth", "New disks"),
                ("paused", "batch", "_node_maintenance", "New disks"),
            ],
        )
        self.assertEqual(
            columns(found["Nodes"], "Name", "Status", "Instances", "Reason"),
            [("dead", "failed", 1, ""), ("paused", "maintenance", 2, "New disks")],
        )
        counts = "FailingServices", "ServicesInMaintenance", "TotalServices", "FailingNodes", "NodesInMaintenance"
        self.assertEqual(columns([self.failing("limit=1")], *counts), [(4, 1, 6, 1, 1)])
        self.assertEqual(columns(self.failing("limit=1")["Services"], "Name"), [("db",)])
        self.assertEqual(found["Checks"], [])
        checks = ask(self.client, "GET", "health/state/any", secret=ROOT).json()
        statuses = [check["Status"] for check in checks if (check["Node"], check["Status"]) != ("paused", "critical")]
        self.assertEqual(found["TotalChecks"], len(statuses))
        self.assertEqual(found["FailingChecks"], len(statuses) - statuses.count("passing"))
        self.assertEqual(columns(self.failing("service=WEB")["Checks"], "Node", "CheckID"), [("a", "web-proxy")])
        self.assertEqual(columns(self.failing("node=a")["Checks"], "CheckID"), [("db",), ("web-proxy",)])
        self.assertEqual(ask(self.client, "GET", f"{ROUTE}?limit=1001").status, 400)

    def test_instances(self) -> None:
        """A service and a node list the same status for an instance, whatever the limit."""
        for node, own, sidecar in (
            ("a", "passing", "critical"),
            ("b", "warning", "passing"),
            *[(n, "passing", "passing") for n in "cde"],
        ):
            self.register(node, "web", own)
            self.sidecar(node, "web", sidecar)
        self.node_check("c", "serfHealth")
        self.node_check("d", "_node_maintenance")
        statuses = {"a": "critical", "b": "warning", "c": "critical", "d": "maintenance"}
        rows = [{"Node": n, "ServiceID": "web", "Status": s, "Sidecars": ["web-proxy"]} for n, s in statuses.items()]
        self.assertEqual(self.failing("service=web&limit=0")["Instances"], rows)
        self.assertEqual([row for node in "abcde" for row in self.failing(f"node={node}")["Instances"]], rows)
        self.assertEqual(columns(self.failing("service=web-proxy&node=a")["Instances"], "ServiceID"), [("web-proxy",)])
        self.assertEqual(self.failing("service=web", secret="")["Instances"], [])
        self.assertIsNone(self.failing()["Instances"])

    def test_aliasCheck(self) -> None:
        """If an instance and its sidecar fail, the instance's check is the cause, whichever was written first."""
        self.sidecar("a", "web", "critical")
        self.cluster.advance(1)
        self.register("a", "web", "critical")
        for query in ("", "service=web", "node=A", "node=a&service=web"):
            found = self.failing(query)["Services"]
            self.assertEqual(columns(found, "Check", "Instances", "Sidecars"), [("web responds", 1, 0)], query)

    def test_checksInMaintenance(self) -> None:
        """The checks of an instance in maintenance and of its sidecar count neither as failing nor in the total."""
        before = self.failing()["TotalChecks"]
        for node in ("a", "b"):
            self.register(node, "web", "critical")
            self.sidecar(node, "web", "critical")
        self.node_check("a", "_service_maintenance:web", ServiceID="web")
        self.assertEqual(columns([self.failing()], "FailingChecks", "TotalChecks"), [(2, before + 2)])

    def test_permissions(self) -> None:
        """The summary of failures has neither names nor counts of services and nodes that the token may not read."""
        for node in ("open", "secret"):
            self.register(node, "web", "warning")
            self.register(node, "vault", "critical")
        self.sidecar("open", "web", "critical")
        self.node_check("secret", "disk")
        self.put(
            "acl/policy", {"Name": "web", "Rules": 'node "open" { policy = "read" } service "web" { policy = "read" }'}
        )
        secret = self.put("acl/token", {"Policies": [{"Name": "web"}]})["SecretID"]
        self.assertEqual(self.failing()["FailingServices"], 2)  # this response is cached now
        found = self.failing(secret=secret)
        self.assertEqual(columns(found["Services"], "Name", "Status", "Instances"), [("web", "warning", 1)])
        self.assertEqual(columns([found], "FailingChecks", "TotalChecks"), [(1, None)])
        self.assertEqual(
            columns([found], "Nodes", "FailingNodes", "TotalServices", "TotalNodes"), [([], 0, None, None)]
        )
        for query in ("service=vault", "node=secret"):
            self.assertEqual(columns([self.failing(query, secret=secret)], "Services", "Checks"), [([], [])])
        self.register("open", "web")
        self.sidecar("open", "web", "passing")
        headers = ask(self.client, "GET", f"{ROUTE}?service=web", secret=secret).headers
        self.assertNotIn("x-consul-results-filtered-by-acls", headers)  # it would tell that something else is failing
        self.assertEqual(self.failing(secret="")["Services"], [])

    @slow
    def test_since(self) -> None:
        """
        A failing check's C{Since} is the time of its last change of status. A new output or a refused transaction does
        not change it.
        """
        self.register("a", "first", "critical")
        start = seconds(self.failing()["Services"][0])
        self.register("a", "web", "warning")
        self.cluster.advance(60)
        self.register("a", "web", "critical")
        self.cluster.advance(60)
        self.node_check("a", "web", ServiceID="web", Output="Another text")
        passing = {"Check": {"Verb": "set", "Check": {"Node": "a", "CheckID": "web", "Status": "passing"}}}
        refused = {"KV": {"Verb": "check-index", "Key": "none", "Index": 1}}
        self.assertEqual(ask(self.client, "PUT", "txn", [passing, refused]).status, 409)
        [check] = self.failing("service=web")["Checks"]
        self.assertApproximates(seconds(check) - start, 60, 1)
        self.assertFalse(check["AtLeast"])
        self.register("a", "web")
        self.register("a", "web", "critical")
        self.assertApproximates(seconds(self.failing("service=web")["Checks"][0]) - start, 120, 1)

    @slow
    def test_sessionCheck(self) -> None:
        """For a check of the type C{session}, C{Since} is the time at which the session was destroyed."""
        self.register("a", "web", "critical")
        start = seconds(self.failing()["Services"][0])
        self.node_check("a", "lock", Type="session", Definition={"SessionName": "lock"})
        session = self.put("session/create", {"Node": "a", "Name": "lock", "NodeChecks": []})["ID"]
        self.assertEqual(self.failing()["Nodes"], [])
        self.cluster.advance(30)
        self.put(f"session/destroy/{session}")
        self.assertApproximates(seconds(self.failing()["Nodes"][0]) - start, 30, 1)

    @slow
    def test_serversAgree(self) -> None:
        """
        A server that was down when a check failed later reports the same C{Since} as the others did, even without a
        leader.
        """
        late = next(server for server in self.cluster.servers if not server.leads)
        late.kill()
        self.cluster.advance(2)
        self.register("a", "web", "critical")
        expected = self.failing("service=web")["Checks"]
        self.cluster.advance(5)
        late.start()
        self.cluster.advance(15)
        for server in self.cluster.servers:
            if server is not late:
                server.kill()
        self.cluster.advance(20)
        self.assertIsNone(self.cluster.leader())
        for agent in (late, self.client):
            self.assertEqual(self.failing("stale&service=web", agent)["Checks"], expected)

    @slow
    def test_restored(self) -> None:
        """
        After the restore of a snapshot, a failing service has the time of the restore as C{Since}, marked with
        C{AtLeast}.
        """
        self.register("a", "web", "critical")
        start = seconds(self.failing()["Services"][0])
        archive = ask(self.client, "GET", "snapshot").body
        self.cluster.advance(60)
        self.put("snapshot", archive)
        self.cluster.advance(30)
        [service] = self.failing()["Services"]
        self.assertTrue(service["AtLeast"])
        self.assertApproximates(seconds(service) - start, 60, 5)

    @slow
    def test_restartedFromSnapshot(self) -> None:
        """
        After a restart from a snapshot, a follower gives the time of the first write after the snapshot as a failing
        service's C{Since}, not the time of its restart.
        """
        self.register("a", "web", "critical")
        start = seconds(self.failing()["Services"][0])
        self.put("snapshot", ask(self.client, "GET", "snapshot").body)
        self.put("kv/first")
        self.cluster.advance(30)
        self.put("kv/last")
        follower = next(server for server in self.cluster.servers if not server.leads)
        follower.kill()
        follower.start()
        self.cluster.advance(15)
        [service] = self.failing("stale", follower)["Services"]
        self.assertTrue(service["AtLeast"])
        self.assertApproximates(seconds(service), start, 5)

    @slow
    def test_blocks(self) -> None:
        """A blocking query returns when a check fails."""
        self.register("a", "web")
        index = ask(self.client, "GET", ROUTE).headers["x-consul-index"]
        waiting = self.client.request("GET", f"/v1/{ROUTE}?index={index}", b"", {"X-Consul-Token": ROOT})
        self.cluster.advance(2)
        self.assertNoResult(waiting)
        self.register("a", "web", "critical")
        self.assertEqual(self.cluster.result(waiting, 2).json()["FailingServices"], 1)
