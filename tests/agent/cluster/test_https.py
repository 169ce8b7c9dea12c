"""A server without a certificate for HTTPS gets one from the mesh's CA."""

from typing import Any

from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.certificates.server_certificate import CHECK_SECONDS, RENEW_SECONDS
from txconsul.net.dialing import DialTarget, OutgoingTLS, TLSOptions, dial
from txconsul.net.tls.certificates import Identity, certificates
from txconsul.testing import MemoryAgent, MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC


class ServerCertificateTests(SynchronousTestCase):
    """Servers with C{ports.https} and without C{tls}."""

    def serial_number(self, cluster: MemoryCluster, server: MemoryAgent) -> int:
        """Connect, and verify the certificate with the active root."""
        roots = server.ask("GET", "/v1/connect/ca/roots").json()
        trusted = certificates("".join(root["RootCert"] for root in roots["Roots"] if root["Active"]).encode())
        verifying = OutgoingTLS(Identity(trusted=trusted), now=BEGAN_UTC + cluster.clock.now + server.wall_offset)
        options = TLSOptions(verifying, f"server.dc1.peering.{roots['TrustDomain']}")
        connecting = dial(cluster.client, DialTarget(server.address, 8501, options), Factory.forProtocol(Protocol), 5.0)
        transport: Any = cluster.result(connecting).transport
        number: int = transport.getPeerCertificate().get_serial_number()
        transport.abortConnection()
        return number

    @slow
    def test_served(self) -> None:
        """Leader and follower serve HTTPS. They renew the certificate when it is old, and when the root changes."""
        cluster = MemoryCluster(2, configuration={"ports": {"https": 8501}}).start()
        self.addCleanup(cluster.stop)
        cluster.advance(5)
        numbers = {self.serial_number(cluster, server) for server in cluster.servers}
        for server in cluster.servers:
            server.wall_offset = RENEW_SECONDS
        cluster.advance(CHECK_SECONDS + 1)
        numbers |= {self.serial_number(cluster, server) for server in cluster.servers}
        rotation = {"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}
        self.assertEqual(cluster["server1"].ask("PUT", "/v1/connect/ca/configuration", rotation).status, 200)
        cluster.advance(2)
        numbers |= {self.serial_number(cluster, server) for server in cluster.servers}
        self.assertEqual(len(numbers), 6)
