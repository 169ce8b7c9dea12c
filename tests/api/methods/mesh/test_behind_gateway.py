"""
The services behind a gateway at a glance.
"""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.ui import behind_gateway
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.ui import ServiceInfo


def way(service: str, port: int = 0, *hosts: str) -> GatewayService:
    """Return a service behind a gateway."""
    return GatewayService(service=ServiceName(name=service), port=port, hosts=hosts or None)


class BehindGatewayTests(SynchronousTestCase):
    """L{behind_gateway}."""

    def test_twoListeners(self) -> None:
        """An instance of a service on two listeners counts once."""
        infos = [
            ServiceInfo(
                gateway_service=way("web", port), node=Node(node="n1"), service=NodeService(id=id, service="web")
            )
            for port in (80, 81)
            for id in ("web-1", "web-2")
        ]
        self.assertEqual([web.instance_count for web in behind_gateway(infos, "dc1", ())], [2])

    def test_addresses(self) -> None:
        """Each address of a service is listed once, with its configured hosts or its DNS name."""
        infos = [
            ServiceInfo(gateway_service=one, node=Node(node=node), service=NodeService(service="web"))
            for one in (way("web", 80), way("web", 81, "web.test", "w.test."))
            for node in ("n1", "n2")
        ]
        infos.append(ServiceInfo(gateway_service=way("far")))
        far, web = behind_gateway(infos, "dc1", ("consul.", "alt"))
        self.assertEqual((far.name, far.instance_count, far.gateway_config.addresses), ("far", 0, None))
        self.assertEqual((web.name, web.nodes), ("web", ("n1", "n2")))
        self.assertEqual(
            web.gateway_config.addresses,
            ("web.ingress.dc1.consul:80", "web.ingress.dc1.alt:80", "web.test:81", "w.test:81"),
        )
