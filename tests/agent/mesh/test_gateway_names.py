"""A name that Envoy or the CA would refuse does not harm the other services of a gateway."""

from __future__ import annotations

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.xds.snapshots import known
from txconsul.agent.mesh.service_queries import without_reserved_hosts
from txconsul.xds.envoy_protobuf import LISTENER

HOSTS = ["shop.example", "server.dc2.consul"]


class GatewayNameTests(MeshTestCase):
    """All services use HTTP."""

    def setUp(self) -> None:
        self.start()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})

    def assert_host_left_out(self, kind: str) -> None:
        """The CA signs the gateway's certificate, and the log names the host that it lacks."""
        self.gateway(kind)
        self.connect(kind)
        self.assertEqual((self.logged("CSR SAN"), self.logged("the host server.dc2.consul is left out")), (0, 1))

    def test_routeHost(self) -> None:
        """A server's name is left out of an API gateway's certificate."""
        listener = {"Name": "a", "Port": 81, "Protocol": "http"}
        self.write("api-gateway", "api-gateway", TLS={"Enabled": True}, Listeners=[listener])
        rules = [{"Services": [{"Name": "shop"}]}]
        self.write("http-route", "shop", Parents=[{"Name": "api-gateway"}], Hostnames=HOSTS, Rules=rules)
        self.assert_host_left_out("api-gateway")

    def test_ingressHost(self) -> None:
        """A server's name is left out of an ingress gateway's certificate."""
        listener = {"Port": 81, "Protocol": "http", "Services": [{"Name": "shop", "Hosts": HOSTS}]}
        self.write("ingress-gateway", "ingress-gateway", TLS={"Enabled": True}, Listeners=[listener])
        self.assert_host_left_out("ingress-gateway")

    def test_longSource(self) -> None:
        """An intention whose source is too long for a regular expression closes only its destination."""
        kind = "terminating-gateway"
        self.write(kind, kind, Services=[{"Name": "odd"}, {"Name": "shop"}])
        self.deny("%" * 200_001, "odd")
        self.deny("x" * 5000, "shop")
        self.gateway(kind)
        listeners = str(self.connect(kind)[0].has[LISTENER])
        self.assertEqual([name for name in ("odd", "shop") if f"leaf:{name}" in listeners], ["shop"])


class ReservedHostTests(SynchronousTestCase):
    """The hosts for a gateway's certificate."""

    def test_otherHostsStay(self):
        """Only a server's name is left out."""
        queries = Mock(datacenter="dc1", sources=Mock(domain="consul"))
        proxy, hosts = without_reserved_hosts(queries, known().proxy, HOSTS)
        self.assertEqual((proxy.reserved_hosts, hosts), ({"server.dc2.consul"}, ("shop.example",)))
