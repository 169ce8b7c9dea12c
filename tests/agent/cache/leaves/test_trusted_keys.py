"""Whether a leaf certificate was issued under a trusted root."""

from cryptography import x509
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import NOW, authority, key
from txconsul.agent.cache.leaves.trusted_keys import TrustedKeys
from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import authority_key_id, read_certificate, signing_key_id
from txconsul.records.mesh.ca import CARoot


class TrustedKeysTests(SynchronousTestCase):
    """L{TrustedKeys}."""

    def setUp(self):
        self.key, self.root = authority(1)
        self.other_key, self.other = authority(2)
        self.link = signing.cross_sign(self.other, self.root, self.key, 3, NOW)

    def covers(self, issuer, issuer_key, chain="", intermediates=()):
        """Return whether a new leaf certificate is covered by C{root}, which is inactive."""
        names = x509.SubjectAlternativeName([x509.DNSName("web")])
        pem = signing.leaf(names, key(9).public_key(), issuer, issuer_key, 4, NOW, 60)
        root = CARoot(root_cert=self.root.public_bytes(signing.Encoding.PEM).decode(), intermediate_certs=intermediates)
        return TrustedKeys([root]).covers(authority_key_id(read_certificate(pem)), pem + chain)

    def test_otherRoot(self):
        """A certificate of another root is not covered."""
        self.assertFalse(self.covers(self.other, self.other_key))

    def test_earlierIntermediate(self):
        """
        A leaf certificate is covered if its issuer is among the root's intermediate certificates, even if another entry
        there is unreadable.
        """
        self.assertTrue(self.covers(self.other, self.other_key, intermediates=("damaged", self.link)))

    def test_newerIntermediate(self):
        """A leaf certificate whose issuer the root does not list is covered if its own chain leads to the root."""
        self.assertTrue(self.covers(self.other, self.other_key, chain=self.link))

    def test_noKeyIdentifier(self):
        """A root without a key identifier covers its own certificates."""
        builder = signing.certificate_builder(self.root.subject, self.root.subject, self.key.public_key(), 1, NOW, 60)
        self.root = read_certificate(signing.sign(builder, self.key))
        self.assertTrue(self.covers(self.root, self.key))

    def test_noRoots(self):
        """Any certificate is covered while no root is known."""
        self.assertTrue(TrustedKeys([]).covers(authority_key_id(read_certificate(self.link)), self.link))

    def test_damagedChain(self):
        """A certificate with an unreadable chain is covered only if the key that signed it is the trusted root's."""
        trusted = TrustedKeys([CARoot(root_cert=self.root.public_bytes(signing.Encoding.PEM).decode())])
        signers = signing_key_id(self.root), signing_key_id(self.other)
        self.assertEqual([trusted.covers(signer, "damaged") for signer in signers], [True, False])
