"""A name that Envoy or the CA would refuse, or that is not yet signed, does not harm a gateway's other services."""

from unittest.mock import Mock, patch

from cryptography import x509
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.snapshots import known
from txconsul.agent.cache.leaves.leaf_certificates import LeafCertificates
from txconsul.connect.proxies.envoy_protobuf import LISTENER, SECRET
from txconsul.errors import Unavailable
from txconsul.features.envoy.proxies.service_queries import without_reserved_hosts

HOSTS = ["shop.example", "server.dc2.consul"]


@slow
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
        """
        An intention whose source name is too long for a regular expression removes only its own destination from a
        terminating gateway's listeners. The gateway's other service stays.
        """
        kind = "terminating-gateway"
        self.write(kind, kind, Services=[{"Name": "odd"}, {"Name": "shop"}])
        self.deny("%" * 200_001, "odd")
        self.deny("x" * 5000, "shop")
        self.gateway(kind)
        listeners = str(self.connect(kind)[0].has[LISTENER])
        self.assertEqual([name for name in ("odd", "shop") if f"leaf:{name}" in listeners], ["shop"])


@slow
class AddedHostTests(MeshTestCase):
    """A gateway has a certificate for one host, and gets another host while the authority does not sign."""

    def publish(self, kind: str, *hosts: str) -> None:
        """Set the hosts of a gateway."""
        if kind == "ingress-gateway":
            listener = {"Port": 81, "Protocol": "http", "Services": [{"Name": "shop", "Hosts": hosts}]}
        else:
            listener = {"Name": "a", "Port": 81, "Protocol": "http"}
            rules = [{"Services": [{"Name": "shop"}]}]
            self.write("http-route", "shop", Parents=[{"Name": kind}], Hostnames=hosts, Rules=rules)
        self.write(kind, kind, TLS={"Enabled": True}, Listeners=[listener])
        self.cluster.advance(5)

    def hosts_of(self, envoy: Envoy) -> set[str]:
        """Return the example hosts in the certificates of an Envoy."""
        chains = [one["tls_certificate"] for one in envoy.has[SECRET].values() if "tls_certificate" in one]
        leaves = [x509.load_pem_x509_certificate(one["certificate_chain"]["inline_string"].encode()) for one in chains]
        names = [leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value for leaf in leaves]
        return {name for one in names for name in one.get_values_for_type(x509.DNSName) if name.endswith(".example")}

    def assert_former_host_stays(self, kind: str) -> None:
        """The running Envoy and a new one have the former certificate, until the new one is signed."""
        self.start()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.publish(kind, "shop.example")
        self.gateway(kind)
        envoys = [self.connect(kind)[0]]
        with patch.object(LeafCertificates, "_send_request", side_effect=Unavailable("sealed")):
            self.publish(kind, "shop.example", "blog.example")
            envoys.append(self.connect(kind)[0])
            self.assertEqual([*map(self.hosts_of, envoys)], [{"shop.example"}] * 2)
        self.cluster.advance(60)
        self.assertEqual([*map(self.hosts_of, envoys)], [{"shop.example", "blog.example"}] * 2)

    def test_ingress(self) -> None:
        """
        When an ingress gateway gets a new host while the CA cannot sign, running and new Envoys keep the former
        certificate. Both get one with both hosts when signing works again.
        """
        self.assert_former_host_stays("ingress-gateway")

    def test_api(self) -> None:
        """
        When an API gateway gets a new host while the CA cannot sign, running and new Envoys keep the former
        certificate. Both get one with both hosts when signing works again.
        """
        self.assert_former_host_stays("api-gateway")


class ReservedHostTests(SynchronousTestCase):
    """The hosts for a gateway's certificate."""

    def test_otherHostsStay(self):
        """
        L{without_reserved_hosts} removes a server's name from a gateway's hosts and records it as reserved. The other
        host stays.
        """
        queries = Mock(datacenter="dc1", sources=Mock(domain="consul"))
        proxy, hosts = without_reserved_hosts(queries, known().proxy, HOSTS)
        self.assertEqual((proxy.reserved_hosts, hosts), ({"server.dc2.consul"}, ("shop.example",)))
