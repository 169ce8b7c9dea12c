"""Which role of Vault signs a leaf certificate, and which refusals lead to a second attempt."""

import json
from unittest.mock import Mock

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import NOW, TRUST, authority, request
from txconsul.connect.ca.certificate_parsing import read_request
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.providers.vault import authority as vault
from txconsul.providers.vault.client import VaultRefused

VAULT = {"Address": "http://vault:8200", "Token": "token", "RootPKIPath": "root", "IntermediatePKIPath": "dc1"}
WEB = ServiceID(TRUST, "dc1", "web")
TOO_LONG = "notAfter is beyond the expiration of the CA"


class SigningTests(SynchronousTestCase):
    """
    @ivar issuer: the certificate with which Vault signs. It expires an hour after C{NOW}.
    @ivar written: the paths of the POST requests, without that of the engine.
    """

    def setUp(self):
        self.issuer, self.now = authority(1)[1].public_bytes(Encoding.PEM), NOW
        self.patch(vault, "session_for", lambda *arguments: self)

    async def request(self, method, path, *arguments, **options):
        if method == "GET":
            return self.issuer
        self.written.append(path.removeprefix("dc1/"))
        if self.refusal:
            raise VaultRefused(self.refusal, 400)
        return json.dumps({"data": {"certificate": "leaf", "issuing_ca": "issuer"}}).encode()

    def sign(self, allowed=(), requested=(), refusal=""):
        """Sign a request with some DNS names, of which the server has allowed some."""
        self.written, self.refusal = [], refusal
        context = Mock(environment={}, is_primary=True, trust_domain=TRUST, leaf_seconds=7200, now=lambda: self.now)
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(WEB)), *map(x509.DNSName, allowed)])
        return Deferred.fromCoroutine(vault.VaultCA(VAULT, context).sign(read_request(request(WEB, *requested)), names))

    def test_namesOfRequest(self):
        """
        The Vault role that takes names from the request signs only if a DNS name has an underscore and the request has
        no names beyond the allowed ones. Otherwise the usual role signs.
        """
        for allowed, requested, role in (
            (["a_b"], ["a_b"], vault.CSR_ROLE),
            (["a_b"], ["a_b", "server.dc1.consul"], vault.ROLE),
            (["ab"], ["ab"], vault.ROLE),
        ):
            self.successResultOf(self.sign(allowed, requested))
            self.assertEqual(self.written, [f"sign/{role}"])

    def assert_not_repeated(self, refusal):
        self.failureResultOf(self.sign(refusal=refusal), VaultRefused)
        self.assertEqual(self.written, [f"sign/{vault.ROLE}"])

    def test_otherRefusal(self):
        """An ordinary refusal leads neither to a write of the role, nor to a shorter certificate."""
        self.assert_not_repeated("permission denied")

    def test_issuerAlmostExpired(self):
        """
        When Vault refuses a lifetime beyond that of its issuer, no shorter certificate is requested if the issuer has
        almost expired.
        """
        self.now = NOW + 3600 - vault.ISSUER_MARGIN_SECONDS
        self.assert_not_repeated(TOO_LONG)

    def test_noIssuer(self):
        """
        When Vault refuses a lifetime as too long and has no issuer any more, the refusal is passed on without a second
        attempt.
        """
        self.issuer = b""
        self.assert_not_repeated(TOO_LONG)
