"""A check with C{alias_node} follows a failure through other aliases, and cycles of such checks recover."""

from tests import slow
from tests.clusters import MemoryClusterTestCase

#: The agents with a service C{web}. So all their checks have the same names.
NODES = ("server1", "client1")


@slow
class NodeAliasTests(MemoryClusterTestCase):
    def put(self, node, path, body=b""):
        self.assertEqual(self.cluster[node].ask("PUT", f"/v1/agent/{path}", body).status, 200)

    def statuses(self):
        """Return the catalog's status of the check C{alias} of each node."""
        checks = self.cluster["server1"].ask("GET", "/v1/health/state/any").json()
        by_node = {check["Node"]: check["Status"] for check in checks if check["CheckID"] == "alias"}
        return [by_node.get(node) for node in NODES]

    def start_cycle(self, **configuration):
        self.start(1, 1, configuration=configuration, seconds=5)
        for node, other in NODES, reversed(NODES):
            own = {"CheckID": "own", "Name": "web", "TTL": "1h", "Status": "passing"}
            alias = {"CheckID": "alias", "Name": "web", "AliasNode": other, "AliasService": "web"}
            self.put(node, "service/register", {"Name": "web", "Checks": [own, alias]})
        self.cluster.advance(10)
        self.assertEqual(self.statuses(), ["passing"] * 2)

    def assertFollows(self, *steps):
        """After each result of a node's own check, both aliases have a status within ten seconds."""
        for node, verb, expected in steps:
            self.put(node, f"check/{verb}/own")
            self.cluster.advance(10)
            self.assertEqual(self.statuses(), [expected] * 2, (node, verb))

    def test_sidecar(self):
        """An alias of a sidecar is critical while the sidecar's service is."""
        self.start(1, 1, seconds=5)
        sidecar = {"Checks": [{"AliasService": "web"}]}
        web = {"Name": "web", "Port": 80, "Check": {"CheckID": "own", "TTL": "1h"}}
        self.put("client1", "service/register", {**web, "Connect": {"SidecarService": sidecar}})
        alias = {"Name": "alias", "AliasNode": "client1", "AliasService": "web-sidecar-proxy"}
        self.put("server1", "check/register", alias)
        for verb, expected in ("pass", "passing"), ("fail", "critical"), ("warn", "warning"), ("pass", "passing"):
            self.put("client1", f"check/{verb}/own")
            self.cluster.advance(2)
            self.assertEqual(self.statuses()[0], expected)

    def test_cycle(self):
        """Two aliases of each other follow the worst of both services, also if the two failures overlap."""
        self.start_cycle()
        self.assertFollows(
            ("server1", "fail", "critical"),
            ("client1", "fail", "critical"),
            ("server1", "pass", "critical"),
            ("client1", "warn", "warning"),
            ("client1", "pass", "passing"),
        )

    def test_cycleWithoutOutputs(self):
        """Two aliases of each other also recover with C{discard_check_output}."""
        self.start_cycle(discard_check_output=True)
        self.assertFollows(("server1", "fail", "critical"), ("server1", "pass", "passing"))

    def test_lastingFailure(self):
        """A cycle causes no writes while its failure lasts."""
        self.start_cycle()
        self.assertFollows(("server1", "fail", "critical"))
        before = self.cluster["server1"].ask("GET", "/v1/health/state/any").json()
        self.cluster.advance(600)
        self.assertEqual(self.cluster["server1"].ask("GET", "/v1/health/state/any").json(), before)
