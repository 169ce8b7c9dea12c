"""The subsets of a service behind a terminating gateway, which has neither the tags nor the metadata of any."""

from typing import Any

from tests import slow
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, ROUTE

SUBSETS = {
    "v1": {"Filter": '"v1" in Service.Tags'},
    "v2": {"Filter": ' (Service.Meta.version == "v2" or Service.Port == 2) and Service.Port != 8443 '},
}
V1, V2, EXIT = "10.7.0.1", "10.7.0.2", "10.7.0.9"


@slow
class AtClientTests(MeshTestCase):
    """The proxies are at a client agent."""

    def prepare(self, datacenters: tuple[str, ...] = ("dc1",), **configuration: Any) -> None:
        """Start the cluster, with two versions of C{old} and their gateway in the last datacenter."""
        self.start(datacenters, **configuration)
        self.cluster.advance(5)
        self.datacenter = datacenters[-1]
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.write("terminating-gateway", "terminating-gateway", Services=[{"Name": "old"}])
        self.write("service-resolver", "old", DefaultSubset="v2", Subsets=SUBSETS)
        self.add("old", V1, Tags=["v1"])
        self.add("old", V2, Meta={"version": "v2"})
        self.add("terminating-gateway", EXIT, Kind="terminating-gateway", Port=8443)

    def add(self, name: str, address: str, **fields: Any) -> None:
        """Register an instance on a node of its own."""
        node = {"Datacenter": self.datacenter, "Node": address, "Address": address}
        self.ask("PUT", "catalog/register", {**node, "Service": {"Service": name, "Port": 1, **fields}})

    def healthy(self, id: str = "web-sidecar-proxy", token: str = "") -> dict[str, list[str]]:
        """Connect an Envoy, and return its healthy hosts by the beginnings of the clusters' names."""
        return {
            name.partition(".default")[0]: [
                end["endpoint"]["address"]["socket_address"]["address"]
                for group in assignment.get("endpoints", ())
                for end in group.get("lb_endpoints", ())
                if end["health_status"] == "HEALTHY"
            ]
            for name, assignment in self.connect(id, token=token)[0].has[ENDPOINT].items()
        }

    def test_split(self) -> None:
        """
        Each subset in a traffic split has the terminating gateway as an endpoint, and only those mesh instances that
        match the subset's filter.
        """
        self.prepare()
        self.add("old", "10.7.0.3", Tags=["v1"], Connect={"Native": True})
        self.write("service-splitter", "old", Splits=[{"Weight": 50, "ServiceSubset": name} for name in SUBSETS])
        self.sidecar("old")
        self.assertEqual(self.healthy(), {"v1.old": ["10.7.0.3", EXIT], "v2.old": [EXIT]})

    def join_mesh(self, address: str, status: str = "passing", **fields: Any) -> None:
        """Give the instance at an address a sidecar."""
        proxy = {"DestinationServiceName": "old", "DestinationServiceID": "old"}
        self.add("old-proxy", address, Kind="connect-proxy", Proxy=proxy, **fields)
        check = {"Name": "up", "ServiceID": "old-proxy", "Status": status}
        self.ask("PUT", "catalog/register", {"Node": address, "Address": address, "Check": check})

    def test_inMesh(self) -> None:
        """
        The terminating gateway is not an endpoint of a subset whose instances all have sidecars, for a mesh gateway and
        for a sidecar.
        """
        self.prepare()
        self.join_mesh(V2, Meta={"version": "v2"})
        self.gateway("mesh-gateway")
        self.assertEqual(self.healthy("mesh-gateway"), {"old": [V2], "v1.old": [EXIT], "v2.old": [V2]})
        self.sidecar("old")
        self.assertEqual(self.healthy(), {"v2.old": [V2]})

    def test_hiddenInstance(self) -> None:
        """
        The terminating gateway stays an endpoint of a subset if ACLs hide an instance from the proxy's token, since
        that instance may have no sidecar.
        """
        self.prepare(acl=ACL)
        self.join_mesh(V2, Meta={"version": "v2"})
        self.add("old", "10.7.0.3", Meta={"version": "v2"})
        rules = 'service_prefix "" { policy = "write" } node_prefix "" { policy = "read" }'
        self.ask("PUT", "acl/policy", {"Name": "p", "Rules": rules + ' node "10.7.0.3" { policy = "deny" }'})
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "p"}]}).json()["SecretID"]
        self.sidecar("old")
        self.assertEqual(self.healthy(token=token), {"v2.old": [V2, EXIT]})

    def test_failover(self) -> None:
        """A subset that is the target of a failover has the terminating gateway as its healthy endpoint."""
        self.prepare()
        self.write("service-resolver", "new", Failover={"*": {"Service": "old", "ServiceSubset": "v1"}})
        self.sidecar("new")
        self.assertEqual(sorted(self.healthy().values()), [[], [EXIT]])

    def test_gateways(self) -> None:
        """A mesh gateway sends each subset to the terminating gateway, which selects the instances."""
        self.prepare()
        self.gateway("mesh-gateway")
        self.assertEqual(self.healthy("mesh-gateway"), {"old": [EXIT], "v1.old": [EXIT], "v2.old": [EXIT]})
        self.gateway("terminating-gateway")
        self.assertEqual(self.healthy("terminating-gateway"), {"old": [V2], "v1.old": [V1], "v2.old": [V2]})

    def test_otherDatacenter(self) -> None:
        """
        For a subset behind another datacenter's terminating gateway, a sidecar has that datacenter's mesh gateway as a
        healthy endpoint.
        """
        self.prepare(("dc1", "dc2"), ports={"grpc": 8502}, primary_datacenter="dc1")
        self.add("mesh-gateway", "10.7.0.8", Kind="mesh-gateway")
        self.write("proxy-defaults", "global", MeshGateway={"Mode": "remote"})
        self.write("service-resolver", "far", Redirect={"Service": "old", "Datacenter": "dc2"})
        self.sidecar("far")
        self.assertEqual(self.healthy(), {"v2.old": ["10.7.0.8"]})

    def test_renewedConnections(self) -> None:
        """
        HTTP connections to another datacenter have a maximum duration of 30 seconds through a mesh gateway, and none
        without one.
        """
        self.prepare(("dc1", "dc2"), ports={"grpc": 8502}, primary_datacenter="dc1")
        self.write("service-resolver", "far", Redirect={"Service": "old", "Datacenter": "dc2"})
        self.sidecar("far")
        for mode, expected in (("none", []), ("remote", ["30s"])):
            self.write("proxy-defaults", "global", Config={"protocol": "http"}, MeshGateway={"Mode": mode})
            clusters = self.connect("web-sidecar-proxy")[0].has[CLUSTER]
            self.assertEqual(found(clusters, "max_connection_duration"), expected)


@slow
class AtServerTests(AtClientTests):
    """The proxies are at a server."""

    agent_of_proxies = "server1"

    def export(self) -> None:
        """Export the subset C{v1} to a peer."""
        self.start(("dc1", "dc2"))
        self.datacenter, peer = "dc1", self.cluster["dc2-server1"]
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.write("terminating-gateway", "terminating-gateway", Services=[{"Name": "old"}])
        self.write("service-resolver", "old", DefaultSubset="v1", Subsets=SUBSETS)
        self.add("old", V1, Tags=["v1"])
        self.gateway("terminating-gateway")
        self.gateway("mesh-gateway")
        token = self.ask("POST", "peering/token", {"PeerName": "two"}).json()
        peer.ask("POST", "/v1/peering/establish", {"PeerName": "one", **token})
        self.write("exported-services", "default", Services=[{"Name": "old", "Consumers": [{"Peer": "two"}]}])

    def is_healthy_at_peer(self) -> bool:
        """Return what the peer knows a moment later."""
        self.cluster.advance(5)
        return bool(self.cluster["dc2-server1"].ask("GET", "/v1/health/connect/old?peer=one&passing").json())

    def test_exported(self) -> None:
        """
        A cluster peer sees an exported service as healthy while the terminating gateway serves an instance of its
        default subset, and as unhealthy while the only instance has a critical sidecar.
        """
        self.export()
        seen = [self.is_healthy_at_peer()]
        self.join_mesh(V1, "critical", Tags=["v1"])
        seen.append(self.is_healthy_at_peer())
        self.add("old", "10.7.0.3", Tags=["v1"])
        seen.append(self.is_healthy_at_peer())
        self.assertEqual(seen, [True, False, True])

    def test_exportedWithoutWeight(self) -> None:
        """
        A cluster peer sees an exported service as unhealthy if its only sidecar has a warning and a warning weight of
        0.
        """
        self.export()
        self.join_mesh(V1, "warning", Tags=["v1"], Weights={"Passing": 1, "Warning": 0})
        self.assertFalse(self.is_healthy_at_peer())


class ProtocolTests(MeshTestCase):
    """The protocol that a terminating gateway speaks while C{proxy-defaults} say HTTP."""

    def test_serviceDefaults(self) -> None:
        """
        A terminating gateway uses HTTP from C{proxy-defaults} for a service, unless that service's C{service-defaults}
        set another protocol or a destination.
        """
        entries = {
            "absent": None,
            "silent": {"Meta": {"team": "finance"}},
            "own": {"Protocol": "tcp"},
            "destination": {"Destination": {"Addresses": ["192.0.2.1"], "Port": 443}},
        }
        self.start()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        for name, fields in entries.items():
            if fields is not None:
                self.write("service-defaults", name, **fields)
        self.write("terminating-gateway", "terminating-gateway", Services=[{"Name": name} for name in entries])
        self.gateway("terminating-gateway")
        routes = self.connect("terminating-gateway")[0].has[ROUTE]
        self.assertEqual([name for name in entries if name in str([*routes])], ["absent", "silent"])
