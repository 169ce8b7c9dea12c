"""Which addresses are left out because they may lead to Envoy's admin interface. No test here connects to any."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.features.envoy.resources.snapshots import LEAF, configuration, found, generated, instance, known, proxy_of
from txconsul.connect.proxies.admin_address import admin_address
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.kinds.gateway_clusters import ServiceSubsets
from txconsul.features.envoy.resources.kinds.mesh_gateway import MeshGateway
from txconsul.features.envoy.resources.kinds.terminating_gateway import RepresentedService, TerminatingGateway
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import DestinationConfig
from txconsul.records.mesh.gateway_service import GatewayService

#: These may lead to any address of the machine.
ANYWHERE = "localhost db.example 127.1 2130706433 0.0.0.0 :: ::ffff:0.0.0.0 0:0::0 fe80::2%2 10.0.0.1%.example"
LOOPBACK = "127.0.0.1 ::ffff:127.0.0.1 ::FFFF:7f00:1"
LOOPBACK_IPV6 = "::1 0:0::0001"
HOSTS = f"{ANYWHERE} {LOOPBACK} {LOOPBACK_IPV6} 127.0.0.2 10.0.0.9 ::ffff:10.0.0.9 10.0.0.1 fe80::1"


class RuleTests(SynchronousTestCase):
    def test_hosts(self) -> None:
        """
        An address is refused if it has the port of Envoy's admin interface and a host that may lead to that interface.
        No host is refused at another port.
        """
        for text, refused in {
            "127.0.0.1:19000": f"{ANYWHERE} {LOOPBACK}",
            "[::1]:19000": f"{ANYWHERE} {LOOPBACK_IPV6}",
            "10.0.0.9:19000": f"{ANYWHERE} 10.0.0.9 ::ffff:10.0.0.9",
            "[fe80::1%eth0]:19000": f"{ANYWHERE} fe80::1",
            "0.0.0.0:19000": HOSTS,
            "[::]:19000": HOSTS,
            "unix:///run/admin.sock": "",
            "": f"{ANYWHERE} {LOOPBACK} {LOOPBACK_IPV6} 127.0.0.2",
        }.items():
            admin = admin_address(text, "terminating-gateway")
            self.assertEqual([host for host in HOSTS.split() if admin.refusal(host, 19000)], refused.split(), text)
            self.assertEqual([host for host in HOSTS.split() if admin.refusal(host, 19001)], [])

    def test_unknown(self) -> None:
        """
        C{admin_address} returns C{None} for a sidecar that does not report its admin address, so no default is assumed.
        """
        self.assertIsNone(admin_address("", "connect-proxy"))


def targets(snapshot: ConfigSnapshot) -> list[str]:
    """Return the hosts and paths in all clusters and endpoints."""
    resources = generated(snapshot)
    both = [resources[CLUSTER], resources[ENDPOINT]]
    return [one["address"] for one in found(both, "socket_address")] + [one["path"] for one in found(both, "pipe")]


class ClusterTests(SynchronousTestCase):
    """Each kind of cluster without the mesh's TLS applies the rule."""

    nodes = [instance(host, port=19005) for host in ("10.0.0.9", "db.example", "10.0.0.1")]
    service = ServiceSubsets(name="db", resolver=ServiceResolverConfigEntry(), subsets=[("", Instances(nodes=nodes))])

    def proxy(self, kind: str) -> Any:
        return proxy_of(NodeService(kind=kind, service="g", address="10.0.0.9", port=8443), admin="10.0.0.9:19005")

    def test_terminatingGateway(self) -> None:
        """
        A terminating gateway leaves out the instances and destination addresses that may lead to Envoy's admin
        interface, reports them as problems, and keeps the others.
        """
        for destination in (None, DestinationConfig(addresses=("10.0.0.9", "db.example", "10.0.0.1"), port=19005)):
            linked = RepresentedService(
                link=GatewayService(),
                leaf=LEAF,
                intentions=(),
                protocol="tcp",
                service=self.service,
                destination=destination,
            )
            gateway = TerminatingGateway(proxy=self.proxy("terminating-gateway"), linked={self.service.name: linked})
            self.assertEqual(targets(gateway), ["10.0.0.1"])
            self.assertIn("db.example:19005 may lead to Envoy's admin interface", configuration(gateway).problems[1])

    def test_meshGateway(self) -> None:
        """A mesh gateway leaves out the instances that may lead to Envoy's admin interface, and keeps the other one."""
        self.assertEqual(targets(MeshGateway(proxy=self.proxy("mesh-gateway"), services=[self.service])), ["10.0.0.1"])

    def sidecar(self, admin: str, *, dual_stack: bool = False, **fields: Any) -> list[str]:
        sidecar = known(**fields)
        proxy = proxy_of(sidecar.proxy.service, admin=admin)
        options = replace(proxy.options, dual_stack=dual_stack)
        return targets(replace(sidecar, proxy=replace(proxy, options=options)))

    def test_socket(self) -> None:
        """
        A sidecar leaves out a local service socket that has the same file name as Envoy's admin socket, in any
        directory.
        """
        admin = "unix:///run/envoy/admin.sock"
        for path in ("/run/envoy/admin.sock", "/var/run/envoy/../envoy//admin.sock", "admin.sock"):
            self.assertEqual(self.sidecar(admin, local_service_socket_path=path), [])
        self.assertEqual(self.sidecar(admin, local_service_socket_path="/run/envoy/web.sock"), ["/run/envoy/web.sock"])

    def test_dualStack(self) -> None:
        """
        A dual-stack sidecar leaves out only the loopback address, IPv4 or IPv6, at which Envoy's admin interface has
        the service's port.
        """
        self.assertEqual(self.sidecar("127.0.0.1:8080", dual_stack=True), ["::1"])
        self.assertEqual(self.sidecar("[::1]:8080", dual_stack=True), ["127.0.0.1"])
