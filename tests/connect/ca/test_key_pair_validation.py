"""Certificates and private keys in configuration entries."""

from base64 import b64encode

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.key_pairs import OWN, Key, certificate
from txconsul.connect.ca.certificate_parsing import BadCertificate
from txconsul.connect.ca.key_pair_validation import check_key_pair


def shown(key: Key, how: PrivateFormat = PrivateFormat.PKCS8) -> str:
    """Return a private key as PEM."""
    return key.private_bytes(Encoding.PEM, how, NoEncryption()).decode()


class KeyPairTests(SynchronousTestCase):
    """L{check_key_pair}. The texts are Consul's."""

    def refused(self, certificate: str, key: str, text: str) -> None:
        """Check that a pair is refused with this text."""
        error = self.assertRaises(BadCertificate, check_key_pair, certificate, key)
        self.assertTrue(str(error).startswith(text), str(error))

    def test_good(self) -> None:
        """Private keys may have any usual format, and other PEM blocks may surround them."""
        check_key_pair(certificate(), shown(OWN))
        check_key_pair(f"# mine\n{certificate()}{certificate('ca')}", shown(OWN, PrivateFormat.TraditionalOpenSSL))
        other = ed25519.Ed25519PrivateKey.generate()
        check_key_pair(certificate(key=other), shown(other))

    def test_unreadable(self) -> None:
        """Texts that are not a certificate or a private key are refused."""
        good, key = certificate(), shown(OWN)
        self.refused(good, "", "failed to parse private key PEM")
        self.refused("x", key, "failed to parse certificate PEM")
        self.refused(key, key, "failed to parse certificate: x509: ")
        self.refused(good, good, "tls: found a certificate rather than a key in the PEM for the private key")
        other = good.replace("CERTIFICATE", "X509 CERTIFICATE")
        self.refused(other, key, 'tls: failed to find "CERTIFICATE" PEM block')
        broken = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"
        self.refused(good, broken, "tls: failed to parse private key")

    def test_strangers(self) -> None:
        """The private key must match the certificate."""
        other = shown(ec.generate_private_key(ec.SECP256R1()))
        self.refused(certificate(), other, "tls: private key does not match public key")
        other = shown(ed25519.Ed25519PrivateKey.generate())
        self.refused(certificate(), other, "tls: private key type does not match public key type")

    def test_damagedNumbers(self) -> None:
        """An RSA key is refused if one of its numbers does not fit the others."""
        key = rsa.generate_private_key(65537, 2048)
        pem, numbers = certificate(key=key), key.private_numbers()
        check_key_pair(pem, shown(key))
        der = key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        for number in (numbers.public_numbers.n, numbers.d, numbers.p, numbers.dmp1, numbers.dmq1, numbers.iqmp):
            damaged = b64encode(der.replace((number % 2**64).to_bytes(8), (number % 2**64 ^ 2).to_bytes(8))).decode()
            text = f"-----BEGIN PRIVATE KEY-----\n{damaged}\n-----END PRIVATE KEY-----\n"
            self.refused(pem, text, "tls: failed to parse private key")

    def test_unclosedBlocks(self) -> None:
        """Many starts of blocks are refused. A pattern that backtracks needs twenty minutes for these."""
        self.refused("", "-----BEGIN :-----\n" * 100_000, "failed to parse private key PEM")

    def test_small(self) -> None:
        """Envoy accepts no RSA keys below 2048 bits."""
        small = rsa.generate_private_key(65537, 1024)
        key = shown(small, PrivateFormat.TraditionalOpenSSL)
        self.refused(certificate(key=small), key, "key length must be at least 2048 bits")

    def test_nameless(self) -> None:
        """The certificate of a key pair needs a valid host name."""
        self.refused(certificate(""), shown(OWN), 'host "" must be a valid DNS hostname')
        self.refused(certificate("a..b"), shown(OWN), 'host "a..b" must be a valid DNS hostname')

    @given(st.binary(max_size=40), st.text(max_size=20))
    def test_anything(self, data: bytes, text: str) -> None:
        """Arbitrary or damaged text as the key or as the certificate is refused with L{BadCertificate}."""
        good = certificate()
        for one in (text, f"-----BEGIN {text}-----\n{text}\n-----END {text}-----", good[:40] + data.hex() + good[80:]):
            self.refused(good, one, "")
            self.refused(one, shown(OWN), "")
