"""When the callers of a subset leave out the terminating gateways of its service."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.config_entry.resolver import ServiceResolverSubset
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.target_instances import without_unneeded_gateways

WHOLE, SUBSET = ServiceResolverSubset(), ServiceResolverSubset(filter="Service.Meta.version == v2")


def instance(node, id, status="passing", **fields):
    """Return an instance with one check."""
    service = NodeService(id=id, service="api", **fields)
    return CheckServiceNode(node=Node(node=node), service=service, checks=(HealthCheck(status=status),))


def proxy(node, destination_id="", status="passing"):
    """Return the sidecar of an instance."""
    config = ConnectProxyConfig(destination_service_name="api", destination_service_id=destination_id)
    return instance(node, f"proxy-{destination_id}", status, kind="connect-proxy", proxy=config)


GATEWAY = instance("g", "out", kind="terminating-gateway")
A1, A2, B1 = instance("a", "api1"), instance("a", "api2"), instance("b", "api1")


def has_gateway(own, instances, subset=SUBSET):
    """Return whether the gateway stays beside these proxies and native instances."""
    return GATEWAY in without_unneeded_gateways(subset, [*own, GATEWAY], lambda: instances)


class GatewayTests(SynchronousTestCase):
    """A gateway links the service."""

    def test_allInMesh(self):
        """A gateway that links a service is left out if each instance is native or has a proxy."""
        for name, (own, instances) in {
            "sidecars": ([proxy("a", "api1"), proxy("b", "api1")], [A1, B1]),
            "native": ([A1], [A1]),
            "another letter case": ([proxy("A", "API1")], [A1]),
            "a proxy without an ID": ([proxy("a", "api1"), proxy("a")], [A1, A2]),
            "only a proxy is registered": ([proxy("a")], []),
        }.items():
            self.assertFalse(has_gateway(own, instances), name)

    def test_notAll(self):
        """A gateway that links a service stays unless each instance is certainly native or has a proxy."""
        for name, (own, instances) in {
            "no instances": ([], []),
            "no proxy": ([], [A1]),
            "the same ID at another node": ([proxy("a", "api1")], [A1, B1]),
            "another ID at the same node": ([proxy("a", "api1")], [A1, A2]),
            "one proxy without an ID for two": ([proxy("a")], [A1, A2]),
            "a proxy without an ID at another node": ([proxy("b")], [A1]),
            "unknown instances": ([proxy("a", "api1")], None),
        }.items():
            self.assertTrue(has_gateway(own, instances), name)

    def test_criticalSidecars(self):
        """
        If a service's only sidecar is critical, its terminating gateway is kept for callers of the whole service, but
        left out for callers of a subset.
        """
        own = [proxy("a", "api1", "critical")]
        self.assertEqual((has_gateway(own, [A1], WHOLE), has_gateway(own, [A1], SUBSET)), (True, False))

    def test_wholeService(self):
        """For callers of the whole service, the terminating gateway is left out as soon as one sidecar is healthy."""
        self.assertFalse(has_gateway([proxy("a", "api1", "critical"), proxy("b", "api1")], [A1, B1], WHOLE))

    def test_noFurtherQuery(self):
        """The instances are not read if there are only proxies, or only gateways."""
        for in_mesh in ([proxy("a", "api1")], [GATEWAY]):
            self.assertEqual(without_unneeded_gateways(SUBSET, in_mesh, self.fail), in_mesh)
