"""The certificates of a secured cluster's agents."""

from random import Random

from cryptography import x509
from msgspec.structs import replace
from OpenSSL import crypto
from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca import agents_authority as authority
from txconsul.connect.ca.agents_authority import CERTIFICATE_SECONDS, EARLY_SECONDS, LINKS_MAX, fingerprint
from txconsul.connect.ca.certificate_parsing import read_certificate

NOW = 1_700_000_000
SERVER_NAME = "server.dc1.consul"


class AgentsAuthorityTests(SynchronousTestCase):
    def setUp(self):
        self.entropy = Random(1).randbytes
        self.key = authority.new_private_key(self.entropy)
        self.cluster = self.found()
        self.first_root = self.cluster.authority.roots[0]

    def found(self):
        return authority.new_founding("dc1", "consul.", "one", "id", self.key, NOW, self.entropy).cluster

    def sign(self, role="server", name="one", cluster=None):
        public = authority.public_key_of(self.key)
        addresses = ["::ffff:10.0.0.1", "example.com"]
        return authority.sign_agent(cluster or self.cluster, role, name, public, addresses, NOW, self.entropy)

    def rotate(self, times):
        for _ in range(times):
            self.cluster = authority.with_new_root(self.cluster, NOW, self.entropy)

    def problem(self, certificate, *more, now=NOW, name=SERVER_NAME):
        chain = (*authority.setup_chain(certificate, self.cluster.authority), *more)
        return authority.chain_problem([*map(read_certificate, chain)], {fingerprint(self.first_root)}, name, now)

    def test_names(self):
        """
        A server's certificate has its server and node names, localhost and its IP addresses. A client agent's does not
        have its node name, even if that is a server's name.
        """
        for role, name, hosts in (
            ("server", "one", [SERVER_NAME, f"one.{SERVER_NAME}", "localhost"]),
            ("client", SERVER_NAME, ["client.dc1.consul", "localhost"]),
        ):
            names = read_certificate(self.sign(role, name)).extensions.get_extension_for_class(
                x509.SubjectAlternativeName
            )
            self.assertEqual([str(entry.value) for entry in names.value], [*hosts, "127.0.0.1", "::1", "10.0.0.1"])

    def test_otherNames(self):
        """
        A server's certificate is accepted for its own datacenter only, and a client agent's is not accepted as a
        server's.
        """
        self.assertEqual(self.problem(self.sign()), "")
        self.assertIn("not valid for", self.problem(self.sign("client", SERVER_NAME)))
        self.assertIn("not valid for", self.problem(self.sign(), name="server.dc2.consul"))

    def test_dates(self):
        """
        A certificate is accepted in the first and the last second of its lifetime, and refused one second outside it.
        """
        certificate = self.sign()
        for now in (NOW - EARLY_SECONDS, NOW + CERTIFICATE_SECONDS):
            self.assertEqual(self.problem(certificate, now=now), "")
        for now in (NOW - EARLY_SECONDS - 1, NOW + CERTIFICATE_SECONDS + 1):
            self.assertIn("expired or is not yet valid", self.problem(certificate, now=now))

    def test_otherAuthority(self):
        """A certificate of another authority is refused, even if the real root is sent too, or is signed by it."""
        other = self.found()
        root = other.authority.roots[0]
        link = authority.link(self.first_root, root, other.private_key, NOW, self.entropy)
        self.assertIn("not from the expected CA", self.problem(self.sign(cluster=other), root, link))

    def test_forgedIssuer(self):
        """A certificate that names the real root as its issuer, but is signed with another key, is refused."""
        forged = replace(self.cluster, private_key=self.key)
        self.assertIn("not from the expected CA", self.problem(self.sign(cluster=forged)))

    def test_agentCannotSign(self):
        """A server certificate that a client agent has signed with its own certificate is refused."""
        own = self.sign("client")
        forged = replace(self.cluster, private_key=self.key, authority=replace(self.cluster.authority, roots=(own,)))
        self.assertIn("not from the expected CA", self.problem(self.sign(cluster=forged), own))

    def test_links(self):
        """
        An agent that trusts only the first root accepts new certificates until C{LINKS_MAX} rotations have dropped the
        cross-signed certificate that leads to that root.
        """
        self.rotate(LINKS_MAX - 1)
        self.cluster = replace(self.cluster, authority=replace(self.cluster.authority, roots=self.roots()[-1:]))
        self.assertEqual(self.problem(self.sign()), "")
        self.rotate(1)
        self.assertEqual(len(self.cluster.authority.links), LINKS_MAX)
        self.assertIn("not from the expected CA", self.problem(self.sign()))

    def test_numberOfLinks(self):
        """Each rotation of the root adds one cross-signed certificate, until there are C{LINKS_MAX} of them."""
        for count in range(len(self.cluster.authority.links), LINKS_MAX + 3):
            self.assertEqual(len(self.cluster.authority.links), min(count, LINKS_MAX))
            self.rotate(1)

    def roots(self):
        return self.cluster.authority.roots

    def test_ordinaryChain(self):
        """
        After two rotations, OpenSSL verifies an agent's chain under each of the trusted roots. If only the newest root
        is trusted, the chain has no cross-signed certificates.
        """
        self.rotate(2)
        leaf, *links = (
            crypto.X509.from_cryptography(read_certificate(pem))
            for pem in authority.ordinary_chain(self.sign(), self.cluster.authority)
        )
        for root in self.roots():
            store = crypto.X509Store()
            store.add_cert(crypto.X509.from_cryptography(read_certificate(root)))
            store.set_time(leaf.to_cryptography().not_valid_before_utc)
            crypto.X509StoreContext(store, leaf, links).verify_certificate()
        self.assertEqual(authority.ordinary_chain("", replace(self.cluster.authority, roots=self.roots()[-1:])), ("",))
