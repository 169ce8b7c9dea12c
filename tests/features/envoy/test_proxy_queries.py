"""Prepared queries and JWT providers of a simulated Envoy, at a cluster in memory."""

from tests import slow
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER
from txconsul.features.envoy.proxies.prepared_queries import POLL_SECONDS


@slow
class PreparedQueryTests(MeshTestCase):
    """The upstream C{q}."""

    def setUp(self) -> None:
        """Register three instances, of which one lacks the tag, and one has a failed check."""
        self.start()
        for number, tag, status in ((1, "a", "passing"), (2, "a", "critical"), (3, "b", "passing")):
            service = {"Service": "db", "Port": 1, "Tags": [tag], "Connect": {"Native": True}}
            check = {"CheckID": "ignored", "Name": "ignored", "Status": status}
            node = {"Node": f"n{number}", "Address": f"192.0.2.{number}", "Service": service, "Check": check}
            self.ask("PUT", "catalog/register", node)
        upstream = {"DestinationType": "prepared_query", "DestinationName": "q", "LocalBindPort": 9000}
        sidecar = {"SidecarService": {"Proxy": {"Upstreams": [upstream]}}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": sidecar})

    def create(self) -> str:
        """Create the query, and return its id."""
        service = {"Service": "DB", "Tags": ["a"], "IgnoreCheckIDs": ["ignored"]}
        id: str = self.ask("POST", "query", {"Name": "q", "Service": service}).json()["ID"]
        return id

    def healthy(self, envoy: Envoy) -> list[str]:
        """Wait for the next execution, and return the healthy instances."""
        self.cluster.advance(POLL_SECONDS + 1)
        endpoints = [one for some in found(envoy.has[ENDPOINT], "lb_endpoints") for one in some]
        return [found(one, "socket_address")[0]["address"] for one in endpoints if one["health_status"] == "HEALTHY"]

    def test_createdAndDeleted(self) -> None:
        """
        Envoy has the instances that a prepared query selects while the query exists, and none before or after. The
        upstream's listener is not sent again.
        """
        envoy, _ = self.connect()
        self.assertEqual((self.healthy(envoy), self.logged("there is no such prepared query")), ([], 1))
        self.assertIn("prepared_query:q:127.0.0.1:9000", envoy.has[LISTENER])
        envoy.received.clear()
        id = self.create()
        self.assertEqual(self.healthy(envoy), ["192.0.2.1", "192.0.2.2"])
        (cluster,) = (one for name, one in envoy.has[CLUSTER].items() if name.startswith("q.default.dc1.query."))
        self.assertRegex(" ".join(found(cluster, "exact")), r"^spiffe://\S+/dc/dc1/svc/db$")
        self.ask("DELETE", f"query/{id}")
        self.assertEqual(self.healthy(envoy), [])
        self.assertNotIn(LISTENER, envoy.received)

    def test_serverName(self) -> None:
        """A query upstream's server name is that of the query, or that of the service behind a terminating gateway."""
        self.ask("POST", "query", {"Name": "q", "Service": {"Service": "db"}})
        envoy, _ = self.connect()
        self.healthy(envoy)
        self.assertRegex(" ".join(found(envoy.has[CLUSTER], "sni")), r"^q\.default\.dc1\.query\.\S+$")
        self.write("terminating-gateway", "out", Services=[{"Name": "db"}])
        gateway = {"Kind": "terminating-gateway", "Service": "out", "Port": 1}
        self.ask("PUT", "catalog/register", {"Node": "n4", "Address": "192.0.2.4", "Service": gateway})
        self.assertIn("192.0.2.4", self.healthy(envoy))
        self.assertRegex(" ".join(found(envoy.has[CLUSTER], "sni")), r"^db\.default\.dc1\.internal\.\S+$")

    def test_sameResult(self) -> None:
        """Repeating a prepared query with unchanged instances sends Envoy no update, despite their random order."""
        self.create()
        envoy, _ = self.connect()
        envoy.received.clear()
        self.cluster.advance(10 * POLL_SECONDS)
        self.assertEqual(envoy.received, [])


class ProviderPermissionTests(MeshTestCase):
    """Who may read C{jwt-provider} entries."""

    def test_read(self) -> None:
        """
        A C{jwt-provider} entry can be read by a token that may write some service, but not by one that may only read
        it.
        """
        self.start(acl=ACL)
        self.write("jwt-provider", "login", JSONWebKeySet={"Local": {"Filename": "keys"}})
        for verb, status in (("write", 200), ("read", 403)):
            self.ask("PUT", "acl/policy", {"Name": verb, "Rules": f'service "web" {{ policy = "{verb}" }}'})
            token = self.ask("PUT", "acl/token", {"Policies": [{"Name": verb}]}).json()["SecretID"]
            response = self.cluster["client1"].ask(
                "GET", "/v1/config/jwt-provider/login", b"", {"X-Consul-Token": token}
            )
            self.assertEqual(response.status, status)
