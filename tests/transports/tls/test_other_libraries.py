"""The agent's identity, and its check of peers, for other TLS libraries."""

from types import SimpleNamespace

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from twisted.internet.protocol import Factory, Protocol

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import BEHIND, CA, CLIENT, MESH, PRETENDER, SERVER, VERIFIED, Files, shown
from tests.agent.secure.operated import DAY, OperatedTestCase
from tests.net.tls.issued import authority, key_pem
from tests.transports.tls.hosts import HostsTestCase, refusal
from tests.transports.tls.standard_ssl import SSLNetwork, SSLTransport
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.net.tls.chains import CHAIN_MAX
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC
from txconsul.transports import AgentIdentity


def signed_again(certificate, signing_key, key=None, extension=None, until=None):
    """Return a copy of a certificate with a new signature, and optionally another key, extension or end."""
    builder = x509.CertificateBuilder(
        certificate.issuer,
        certificate.subject,
        (key or certificate).public_key(),
        certificate.serial_number,
        certificate.not_valid_before_utc,
        until or certificate.not_valid_after_utc,
        [one for one in certificate.extensions if type(one.value) is not type(extension)],
    )
    return (builder.add_extension(extension, False) if extension else builder).sign(signing_key, hashes.SHA256())


class IdentityTests(HostsTestCase):
    def test_withoutCertificate(self):
        """An agent with a CA file but no certificate has that CA in C{authorities}, and C{None} as its C{identity}."""
        tls = InternalTLS(self.configuration(self.files()))
        self.assertEqual((tls.identity, tls.authorities), (None, (CA[0],)))

    def test_repr(self):
        """The C{repr} of an agent's identity shows its certificates, but not its private key."""
        self.assertEqual(repr(self.tls().identity), f"AgentIdentity(chain=({CLIENT[0]!r},))")

    def test_reload(self):
        """A listener for changes of the TLS files is called after a reload, and sees the new certificate."""
        tls, seen = self.tls(), []
        tls.listen(lambda: seen.append(tls.identity.chain))
        tls.prepare(self.configuration(self.files(SERVER)))()
        self.assertEqual(seen, [(SERVER[0],)])

    def test_stop(self):
        """A listener that an earlier listener stops during a change is not called for that change."""
        tls, seen = self.tls(), []
        tls.listen(lambda: stop())
        stop = tls.listen(lambda: seen.append(1))
        tls.trust(())
        self.assertEqual(seen, [])

    def test_brokenListener(self):
        """A listener's exception is logged without the key, and the next listener is called."""
        tls, seen = self.tls(), []
        tls.listen(lambda: {}[key_pem(tls.identity.private_key)])
        tls.listen(lambda: seen.append(1))
        tls.trust(())
        [line] = self.logged("KeyError")
        self.assertIn("test_other_libraries.py", line)
        self.assertEqual((seen, self.logged("PRIVATE")), ([1], []))


class VerificationTests(HostsTestCase):
    def test_refused(self):
        """
        Verifying a chain without a handshake refuses forged signatures, issuers that are no CAs, expired certificates,
        wrong key usages, weak keys, and chains that are empty or too long.
        """
        tls, leaf = self.tls(), SERVER[0]
        server_only = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
        middle = authority("Intermediate", CA, ca=True)
        below = authority("server.dc1.consul", middle)[0]
        self.assertEqual(refusal(tls, "servers", below, signed_again(middle[0], CA[1])), "")
        for reason, *chain in (
            ("signature", signed_again(leaf, CLIENT[1]), CA[0]),
            ("signature", below, signed_again(middle[0], CLIENT[1]), CA[0]),
            ("cannot be verified", authority("server.dc1.consul", CLIENT)[0], CLIENT[0]),
            ("expired", signed_again(leaf, CA[1], until=leaf.not_valid_before_utc)),
            ("clientAuth", signed_again(leaf, CA[1], extension=server_only)),
            ("clientAuth", below, signed_again(middle[0], CA[1], extension=server_only)),
            ("digitalSignature", signed_again(leaf, CA[1], extension=x509.KeyUsage(False, True, *[False] * 7))),
            ("weak key", signed_again(leaf, CA[1], rsa.generate_private_key(65537, 1024))),
            ("weak key", signed_again(leaf, CA[1], ec.generate_private_key(ec.SECP192R1()))),
            ("must present", leaf, *[CA[0]] * CHAIN_MAX),
            ("must present",),
        ):
            self.assertIn(reason, refusal(tls, "servers", *chain))

    def test_authorityOnlySignsCertificates(self):
        """A CA does not need the key usage digitalSignature."""
        middle = authority("Intermediate", CA, ca=True)
        limited = signed_again(middle[0], CA[1], extension=x509.KeyUsage(*[False] * 5, True, *[False] * 3))
        self.assertEqual(refusal(self.tls(), "servers", authority("server.dc1.consul", middle)[0], limited), "")

    def test_weakSignature(self):
        """
        A certificate that is signed with SHA-1 is refused. The library cannot sign with SHA-1, so the test makes
        SHA-256 count as SHA-1.
        """
        tls = self.tls()
        self.patch(hashes, "SHA1", hashes.SHA256)
        self.assertIn("weak signature", refusal(tls, "servers", SERVER[0]))

    def test_unrelatedCA(self):
        """A certificate from the mesh's CA is refused as an agent's even if the agents' CA is appended to its chain."""
        tls = self.tls()
        tls.trust(shown(MESH).chain)
        self.assertIn("not from a CA for agents", refusal(tls, "datacenter", PRETENDER[0], CA[0]))

    def test_damaged(self):
        """C{verify_peer} raises L{ValueError} for data that is not a certificate."""
        for der in (b"", b"no certificate"):
            self.assertRaises(ValueError, self.tls().mutual("servers").verify_peer, [der])


@slow
class StandardSSLTests(OperatedTestCase, Files):
    """Agents gossip over the module C{ssl}."""

    def setUp(self):
        self.plugin = SSLTransport()
        self.options = {"plugins": [self.plugin], "configuration": {"transports": {"lan": "ssl", "wan": "ssl"}}}

    def network(self, agent, link="lan"):
        return self.plugin.networks[agent.agent.tls, link]

    def assert_joins(self, agent, other, link="lan"):
        """A join works, which needs a new connection."""
        target = f"/v1/agent/join/{other.address}" + ("?wan=1" if link == "wan" else "")
        self.assertEqual(self.ask(agent, "PUT", target).status, 200)

    def refusals(self, server, identity, link="lan"):
        """Connect to a server with an identity, and return why it refuses that."""
        tls, below = server.agent.tls, self.cluster.wire.host("visitor", "10.0.9.9")
        own = SimpleNamespace(identity=identity, authorities=tls.authorities, mutual=tls.mutual, listen=tls.listen)
        description = f"tcp:{server.address}:{8302 if link == 'wan' else 8301}"
        SSLNetwork(below, SimpleNamespace(tls=own, link=link)).connect(description, Factory.forProtocol(Protocol))
        self.cluster.advance(0.5)
        return "\n".join(self.network(server, link).refusals)

    def test_renewal(self):
        """Gossip works after the first certificates have expired."""
        server, client = self.start(1, 1, **self.options).agents.values()
        for _ in range(2):
            self.step_clocks(20 * DAY)
            self.cluster.advance(12)
        self.assert_joins(client, server)

    def test_newCA(self):
        """
        After the CA is rotated and the old root is no longer trusted, joins work in the LAN pool and the WAN pool.
        """
        cluster = self.start(1, 1, datacenters=("dc1", "dc2"), **self.options)
        (server, remote), client = cluster.servers, cluster["client1"]
        [old] = client.agent.tls.authorities
        self.assertIn(old, remote.agent.tls.authorities)
        self.command(server, "rotate-authority", "-distrust")
        self.wait(lambda: all(old not in one.agent.tls.authorities for one in (server, remote, client)), 70)
        self.assert_joins(client, server)
        self.assert_joins(remote, server, "wan")

    def test_forged(self):
        """A forged leaf before the real root is refused by the handshake, and also by the check alone."""
        [server] = self.start(1, 0, **self.options).servers
        tls, key = server.agent.tls, CLIENT[1]
        chain = (signed_again(tls.certificate, key, key), *tls.authorities)
        self.assertIn("signature", self.refusals(server, AgentIdentity(chain, key)))
        self.assertIn("signature", refusal(tls, "datacenter", *chain))

    def test_removed(self):
        """A removed agent loses its open connections, and gets no new one."""
        server, client = self.start(1, 1, **self.options).agents.values()
        network, identity = self.network(server), client.agent.tls.identity
        self.wait(lambda: network.connections)
        self.cluster.advance(2)
        opened = list(network.connections)
        self.command(server, "remove-agent", "client1")
        self.assertEqual({connection.is_verified for connection in opened}, {False})
        client.kill()
        network.refusals.clear()
        self.assertIn("was removed", self.refusals(server, identity))

    def test_clientOnWAN(self):
        """A server refuses a client agent's certificate at its WAN port."""
        self.options["configuration"]["ports"] = {"serf_wan": 8302}
        server, client = self.start(1, 1, **self.options).agents.values()
        self.assertIn("not that of a server", self.refusals(server, client.agent.tls.identity, "wan"))

    def test_meshService(self):
        """With C{auto_encrypt}, a service is refused, although an accepted agent has the same CA."""
        self.cluster, self.token = MemoryCluster(1, 2, **self.options), ""
        server, automatic, with_files = self.cluster.agents.values()
        for agent, certificate in ((server, SERVER), (automatic, None), (with_files, CLIENT)):
            settings = VERIFIED if certificate else {"verify_outgoing": True}
            agent.configuration["tls"] = {"internal_rpc": {**self.files(certificate), **settings}}
            agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - self.cluster.clock.now
            self.addCleanup(agent.kill)
        server.configuration["auto_encrypt"] = {"allow_tls": True}
        automatic.configuration["auto_encrypt"] = {"tls": True}
        self.cluster.start().advance(20)
        self.assert_joins(automatic, with_files)
        leaf = self.get(server, "/v1/agent/connect/ca/leaf/web")
        chain = tuple(x509.load_pem_x509_certificates(leaf["CertPEM"].encode()))
        identity = AgentIdentity(chain, load_pem_private_key(leaf["PrivateKeyPEM"].encode(), None))
        self.assertIn("of the service mesh", self.refusals(server, identity))
