"""The routes of a mesh gateway that exposes the servers."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.features.envoy.resources.snapshots import found, generated, instance, proxy_of
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER
from txconsul.features.envoy.resources.kinds.mesh_gateway import MeshGateway
from txconsul.features.envoy.resources.kinds.wan_federation import ExposedServers
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService, ServiceAddress

META = {"consul-wan-federation": "1"}


def server(name: str, address: str, status: str = "passing") -> CheckServiceNode:
    """Return an instance of the service C{consul}."""
    return replace(instance(address, status, service="consul", port=8300), node=Node(node=name, address=address))


def resources(*servers: CheckServiceNode, **gateways: list[CheckServiceNode]) -> dict[str, dict[str, Any]]:
    """Return the resources of a gateway in C{dc1}."""
    service = NodeService(kind="mesh-gateway", service="gateway", address="10.0.0.9", port=8443, meta=META)
    exposed = ExposedServers(domain="consul", servers=servers)
    return generated(MeshGateway(proxy=proxy_of(service), gateways=gateways, exposed=exposed))


def routes(there: dict[str, dict[str, Any]]) -> dict[str, tuple[str, str]]:
    """Return the cluster and the name of the statistics for each server name."""
    *chains, _ = there[LISTENER]["default:10.0.0.9:8443"]["filter_chains"]
    return {found(one, "server_names")[0][0]: (*found(one, "cluster"), *found(one, "stat_prefix")) for one in chains}


def endpoints(there: dict[str, dict[str, Any]], cluster: str) -> list[tuple[str, int, str]]:
    """Return the addresses of a cluster, with their health."""
    keys = ("address", "port_value")
    assignment = there[ENDPOINT][cluster]
    addresses = [tuple(address[key] for key in keys) for address in found(assignment, "socket_address")]
    return [(*address, health) for address, health in zip(addresses, found(assignment, "health_status"), strict=True)]


class RouteTests(SynchronousTestCase):
    """The names are Consul's."""

    def test_ownServers(self) -> None:
        """
        A gateway's own servers need no federation state. A failed one is reached by its name, but not as any server.
        """
        there = resources(server("one", "10.0.0.1"), server("two", "10.0.0.2", "critical"))
        names = ["one.server.dc1.consul", "two.server.dc1.consul"]
        self.assertEqual(routes(there), {name: (name, "mesh_gateway_local_server.default.dc1") for name in names})
        self.assertEqual(endpoints(there, names[1]), [("10.0.0.2", 8300, "HEALTHY")])
        self.assertEqual(
            endpoints(there, "server.dc1.consul"), [("10.0.0.1", 8300, "HEALTHY"), ("10.0.0.2", 8300, "UNHEALTHY")]
        )
        self.assertEqual(found(there[CLUSTER], "transport_socket"), [])

    def test_otherDatacenters(self) -> None:
        """
        Traffic for the servers of another datacenter goes only to those of its mesh gateways that are marked for WAN
        federation, at their WAN addresses. A gateway's host name is resolved by DNS.
        """
        wan = {"wan": ServiceAddress(address="192.0.2.2", port=443)}
        dc2 = [instance("10.2.0.1", meta=META, tagged_addresses=wan), instance("10.2.0.2")]
        there = resources(dc1=[instance("10.0.0.9", meta=META)], dc2=dc2, dc3=[instance("gateway.example", meta=META)])
        self.assertEqual(routes(there)["*.server.dc2.consul"], ("server.dc2.consul", "mesh_gateway_remote.default.dc2"))
        self.assertNotIn("*.server.dc1.consul", routes(there))
        self.assertEqual(endpoints(there, "server.dc2.consul"), [("192.0.2.2", 443, "HEALTHY")])
        self.assertEqual(len(endpoints(there, "dc2.internal.t.consul")), 2)
        self.assertEqual(there[CLUSTER]["server.dc3.consul"]["type"], "LOGICAL_DNS")

    def test_invalidName(self) -> None:
        """A server whose node name Envoy would reject gets no filter chain, and the other server keeps its own."""
        there = resources(server("a*", "10.0.0.1"), server("one", "10.0.0.2"))
        self.assertEqual(list(routes(there)), ["one.server.dc1.consul"])


class AgentTests(MeshTestCase):
    """A gateway at a client agent."""

    def test_metadata(self) -> None:
        """
        A mesh gateway gets clusters for the servers, named in the configured domain, only once it is registered with
        the metadata C{consul-wan-federation}.
        """
        self.start(domain="example.")
        self.gateway("mesh-gateway")
        envoy, _ = self.connect("mesh-gateway")
        self.assertEqual(list(envoy.has[CLUSTER]), [])
        service = {"Kind": "mesh-gateway", "Name": "mesh-gateway", "Port": 8443, "Meta": META}
        self.ask("PUT", "agent/service/register", service)
        self.cluster.advance(2)
        self.assertEqual(set(envoy.has[CLUSTER]), {"server.dc1.example", "server1.server.dc1.example"})
