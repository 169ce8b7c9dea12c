"""C{/v1/connect/ca/} and the agent's own answer."""

from cryptography import x509
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster


@slow
class AuthorityTests(SynchronousTestCase):
    """A server and a client."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(1, 1).start()
        self.cluster.advance(5)  # until the client has joined
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]

    def tearDown(self) -> None:
        self.cluster.stop()

    def test_roots(self) -> None:
        """Any agent returns the roots of a new cluster, as JSON and as PEM, without secrets."""
        for agent in (self.client, self.server):
            found = agent.ask("GET", "/v1/connect/ca/roots").json()
            self.assertEqual([one["ID"] for one in found["Roots"]], [found["ActiveRootID"]])
            self.assertEqual([name for name in found["Roots"][0] if "SigningKey" in name], ["SigningKeyID"])
            pem = agent.ask("GET", "/v1/connect/ca/roots?pem=true")
            self.assertEqual(pem.headers["content-type"], "application/pem-certificate-chain")
            self.assertEqual(len(x509.load_pem_x509_certificates(pem.body)), 1)

    def test_changed(self) -> None:
        """A blocking query at one agent is answered after the CA configuration was changed at another one."""
        path = "/v1/agent/connect/ca/roots"
        self.client.ask("GET", path)
        known = self.client.ask("GET", path)
        waiting = self.client.request("GET", f"{path}?index={known.index}&wait=5m")
        self.cluster.advance(30)
        self.assertNoResult(waiting)
        config = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}}
        self.assertEqual(self.server.ask("PUT", "/v1/connect/ca/configuration", config).status, 200)
        self.assertEqual(len(self.cluster.result(waiting, 5).json()["Roots"]), 2)
        self.assertEqual(self.client.ask("GET", "/v1/connect/ca/configuration").json()["Config"], config["Config"])

    def test_outdated_index(self) -> None:
        """Of two changes with the same ModifyIndex, the second is refused."""
        path = "/v1/connect/ca/configuration"
        read = self.client.ask("GET", path).json()
        changes = [{**read, "Config": {**read["Config"], "LeafCertTTL": ttl}} for ttl in ("24h", "48h")]
        self.assertEqual([self.client.ask("PUT", path, change).status for change in changes], [200, 500])

    def test_leaf(self) -> None:
        """
        An agent returns a service's certificate, signed by the root, with its private key. A second request gets the
        same certificate, while another agent has its own.
        """
        path = "/v1/agent/connect/ca/leaf/web"
        answer = self.client.ask("GET", path)
        found = answer.json()
        roots = self.client.ask("GET", "/v1/connect/ca/roots?pem=true")
        certificate = x509.load_pem_x509_certificate(found["CertPEM"].encode())
        certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(roots.body))
        self.assertIn("EC PRIVATE KEY", found["PrivateKeyPEM"])
        self.assertEqual((answer.index, found["Service"]), (found["ModifyIndex"], "web"))
        self.assertEqual(self.client.ask("GET", path).json(), found)
        self.assertNotEqual(self.server.ask("GET", path).json()["SerialNumber"], found["SerialNumber"])

    def test_refused(self) -> None:
        """An invalid CA configuration is refused with the same status and reason at a client agent and at a server."""
        for config, status, words in (
            ({"Provider": "consul", "Config": {"LeafCertTTL": "1m"}}, 500, "leaf cert TTL must be greater"),
            ({"Provider": "consul", "State": {"a": "b"}}, 400, "Provider State is read-only. It must be omitted"),
        ):
            for agent in (self.client, self.server):
                answer = agent.ask("PUT", "/v1/connect/ca/configuration", config)
                self.assertEqual(answer.status, status)
                self.assertIn(words, answer.text)


class WithoutTests(SynchronousTestCase):
    """Clusters without a CA."""

    def test_switchedOff(self) -> None:
        """
        With C{connect.enabled = false}, reading the CA's roots or configuration gets 500 with "Connect must be
        enabled".
        """
        cluster = MemoryCluster(1, configuration={"connect": {"enabled": False}}).start()
        for path in ("/v1/connect/ca/roots", "/v1/connect/ca/configuration", "/v1/agent/connect/ca/roots"):
            answer = cluster["server1"].ask("GET", path)
            self.assertEqual((answer.status, answer.text[:23]), (500, "Connect must be enabled"))
        cluster.stop()

    def test_noPrimary(self) -> None:
        """While its primary datacenter cannot be reached, a datacenter has no CA, and the error says so."""
        cluster = MemoryCluster(1, configuration={"primary_datacenter": "far"}).start()
        answer = cluster["server1"].ask("GET", "/v1/connect/ca/roots")
        self.assertEqual((answer.status, answer.text[:19]), (500, "CA has not finished"))
        cluster.stop()


class SecondaryTests(SynchronousTestCase):
    """Two datacenters, the second of which has its certificates from the first."""

    @slow
    def test_leaf(self) -> None:
        """The primary's roots verify a leaf certificate of the secondary, also after a change to another root."""
        cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1"}).start()
        self.addCleanup(cluster.stop)
        cluster.advance(20)  # until the datacenters have found each other
        primary, far = cluster["server1"], cluster["dc2-client1"]
        for bits in (256, 384):
            config = {"Provider": "consul", "Config": {"PrivateKeyBits": bits}}
            self.assertEqual(primary.ask("PUT", "/v1/connect/ca/configuration", config).status, 200)
            cluster.advance(60)  # agents request their new certificates at different times
            known = primary.ask("GET", "/v1/connect/ca/roots").json()
            (root,) = (one["RootCert"] for one in known["Roots"] if one["Active"])
            leaf = far.ask("GET", "/v1/agent/connect/ca/leaf/web").json()
            chain = x509.load_pem_x509_certificates(leaf["CertPEM"].encode())
            chain[0].verify_directly_issued_by(chain[1])
            chain[1].verify_directly_issued_by(x509.load_pem_x509_certificate(root.encode()))
            self.assertIn("/dc/dc2/svc/web", leaf["ServiceURI"])
            self.assertEqual(far.ask("GET", "/v1/connect/ca/roots").json()["ActiveRootID"], known["ActiveRootID"])
