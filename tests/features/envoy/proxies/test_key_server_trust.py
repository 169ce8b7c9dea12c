"""A JWT provider without C{TrustedCA} gets the authorities of the agent's system."""

from tests import slow
from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import CLUSTER
from txconsul.features.envoy.proxies import key_server_trust


@slow
class SystemTrustTests(MeshTestCase):
    def tls_of(self, **remote):
        """Return the authorities, the verified name and the SNI with which an Envoy calls a key server."""
        self.patch(key_server_trust, "_authorities", lambda: "SYSTEM")
        self.start()
        self.sidecar()
        self.write("service-defaults", "web", Protocol="http")
        self.write("jwt-provider", "p", JSONWebKeySet={"Remote": {"URI": "HTTPS://keys.example/", **remote}})
        sources = [{"Name": "db", "Action": "allow"}]
        self.write("service-intentions", "web", Sources=sources, JWT={"Providers": [{"Name": "p"}]})
        cluster = self.connect()[0].has[CLUSTER]["jwks_cluster_p"]
        return [found(cluster, key) for key in ("inline_string", "exact", "sni")]

    def test_systemAuthorities(self):
        """Envoy verifies the key server's name with the system's authorities, and sends that name as SNI."""
        tls = self.tls_of(JWKSCluster={"ConnectTimeout": "3s"})
        self.assertEqual(tls, [["SYSTEM"], ["keys.example"], ["keys.example"]])

    def test_ownAuthority(self):
        """A provider with C{TrustedCA} does not trust the system's authorities."""
        tls = self.tls_of(JWKSCluster={"TLSCertificates": {"TrustedCA": {"InlineString": "OWN"}}})
        self.assertEqual(tls[0], ["OWN"])
