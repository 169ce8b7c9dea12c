"""Each reason for which an auth method refuses its settings, a claim, or what its provider says."""

import json
from unittest.mock import Mock

from cryptography.hazmat.primitives.asymmetric import ed25519, rsa, x25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import as_older_java, authority, certificate_pem, key_pem
from tests.providers.jwt_keys import KEY, PUBLIC
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.providers import jwt_claims, jwt_keys
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.auth_methods import AuthMethods
from txconsul.providers.fetcher import ErrorResponse, Fetcher
from txconsul.providers.jwt_method import JWTMethod
from txconsul.providers.kubernetes import KubernetesMethod
from txconsul.providers.oidc import exchange_queue
from txconsul.providers.oidc.method import _with_query
from txconsul.providers.oidc.provider import OpenIDProvider, ProviderMetadata
from txconsul.providers.oidc.settings import (
    OIDCClientAssertion,
    OIDCClientAssertionKey,
    read_private_key,
    read_settings,
)
from txconsul.records.acl.objects import ACLAuthMethod
from txconsul.records.acl.oidc import hide_client_secrets
from txconsul.records.acl.requests import HIDDEN
from txconsul.storage.disk_thread import Inline

OIDC = {
    "OIDCDiscoveryURL": "https://issuer",
    "OIDCClientID": "id",
    "OIDCClientSecret": "secret",
    "AllowedRedirectURIs": ["https://ui/back", "http://localhost:1/back", "http://user@localhost:1/other"],
}
METADATA = ProviderMetadata("", "token", "", "userinfo", "", (), False)


class _ProviderTestCase(SynchronousTestCase):
    """@ivar documents: what the next requests to the provider return or raise."""

    def setUp(self):
        self.documents, self.requests = [], []
        self.context = AuthMethodContext(name="m", network=Mock(clock=Clock()), now=lambda: 1000.0, environment={})
        self.patch(Fetcher, "document", self.document)

    async def document(self, url, **options):
        self.requests.append(options)
        if isinstance(document := self.documents.pop(0), Exception):
            raise document
        return document

    def assertRefused(self, cause, function, *arguments, **options):
        async def call():
            return await function(*arguments, **options)

        self.assertIn(cause, str(self.failureResultOf(Deferred.fromCoroutine(call()), TxconsulError).value))


class JWTTests(_ProviderTestCase):
    """Claims, keys and settings."""

    def test_times(self):
        """
        A JWT needs at least one of C{iat}, C{exp} and C{nbf}. Times that are not finite numbers, and an issue time in
        the future, are refused.
        """
        leeways = {"expiration": 0, "not_before": 0, "skew": 0}
        for cause, claims in (
            ("no issue time", {}),
            ("expected number", {"exp": True}),
            ("expected number", {"exp": "2000"}),
            ("expected number", {"nbf": 10**400}),
            ("expected number", {"exp": -(10**400)}),
            ("expected number", {"exp": float("nan")}),
            ("issued in the future", {"nbf": 1000, "iat": 2000}),
        ):
            self.assertRefused(cause, jwt_claims.check_times, claims, 1000, **leeways)
        for name in ("iat", "exp", "nbf"):
            jwt_claims.check_times({name: 1000}, 1000, **leeways)

    def test_audience(self):
        """
        A token without an audience is refused if audiences are bound. If none is bound, a check that is not strict
        accepts any.
        """
        self.assertRefused("does not match", jwt_claims.check_audience, {}, ("us",), strict=False)
        jwt_claims.check_audience({"aud": "them"}, (), strict=False)

    def test_mapping(self):
        """Only ASCII digits select an item of a list. Missing and empty values are left out."""
        names = {"/a/0": "first", "/a/\u0660": "other digit", "/a/x": "word", "b": "missing"}
        self.assertEqual(jwt_claims.map_claims({"a": ["x"]}, names), {"first": "x"})
        self.assertEqual(jwt_claims.map_list_claims({"a": ["", "x"]}, {"a": "list"}), {"list": ("x",)})

    def test_nameOfBlock(self):
        """A key or a certificate is read whatever its PEM block is called, also with headers and CR LF."""
        certificate, key = authority("issuer")
        rsa_key = rsa.RSAPublicNumbers(65537, 2**2047 + 1).public_key()
        for pem, expected in (
            (PUBLIC, KEY.public_key()),
            (certificate_pem(certificate).decode(), key.public_key()),
            (as_older_java(certificate).decode(), key.public_key()),
            (rsa_key.public_bytes(Encoding.PEM, PublicFormat.PKCS1).decode(), rsa_key),
        ):
            for name in ("CERTIFICATE", "PUBLIC KEY", "RSA PUBLIC KEY", "P-256 key", ""):
                lines = [
                    f"-----BEGIN {name}-----",
                    "Comment: a-b",
                    "",
                    *pem.splitlines()[1:-1],
                    f"-----END {name}-----",
                ]
                read = jwt_keys.read_public_key("\r\n".join(lines))
                self.assertEqual(read.public_numbers(), expected.public_numbers())

    def test_unreadableKey(self):
        """A damaged or private key is refused without the words of a library."""
        for pem in (PUBLIC.replace("MFkw", ""), PUBLIC.replace("MFkw", "MFk"), key_pem(KEY).decode()):
            self.assertRefused("is no readable public key or certificate", jwt_keys.read_public_key, pem)

    def test_keys(self):
        """
        A PEM text without a signing key is refused, as is provider metadata without a URL for keys. The algorithm
        C{none} is never supported, and HS256 only with a client secret.
        """
        key = x25519.X25519PrivateKey.generate().public_key()
        for pem in ("", key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()):
            self.assertRefused("does not contain any valid", jwt_keys.read_public_key, pem)
        jwt_keys.read_public_key(PUBLIC)
        metadata = {"id_token_signing_alg_values_supported": ["none", "HS256", "RS256"]}
        self.assertEqual(jwt_keys.supported_algorithms(metadata, with_secret=False), ("RS256",))
        self.assertEqual({*jwt_keys.supported_algorithms(metadata, with_secret=True)}, {"HS256", "RS256"})
        fetcher = Fetcher(self.context.network)
        self.documents += [{"issuer": "i", "jwks_uri": 1}, {"issuer": "i", "jwks_uri": ""}]
        for _ in range(2):
            self.assertRefused("names no keys", jwt_keys.discover, fetcher, "i")

    def test_authorities(self):
        """
        C{JWKSCACert} is accepted only together with C{JWKSURL}, and C{OIDCDiscoveryCACert} only with
        C{OIDCDiscoveryURL}.
        """
        pem = certificate_pem(authority("ca", ca=True)[0]).decode()
        for own, other in (("JWKS", "OIDCDiscovery"), ("OIDCDiscovery", "JWKS")):
            JWTMethod({f"{own}URL": "https://a", f"{own}CACert": pem}, self.context)
            settings = {f"{other}URL": "https://a", f"{own}CACert": pem}
            self.assertRefused("should not be set unless", JWTMethod, settings, self.context)

    def test_unknownType(self):
        """A type without a provider can neither be written nor used."""
        methods = AuthMethods(self.context.network, self.context.now, Inline())
        self.assertRefused("Type should be one of", methods.validate_type, "other")
        self.assertRefused("no auth method registered", methods.identify, ACLAuthMethod(type="other"), "")


class KubernetesTests(_ProviderTestCase):
    """Logins with the token of a service account."""

    def method(self, **settings):
        pem = certificate_pem(authority("ca", ca=True)[0]).decode()
        return KubernetesMethod({"Host": "a", "CACert": pem, "ServiceAccountJWT": "a.b.c", **settings}, self.context)

    def test_settings(self):
        """The Kubernetes auth method needs a CA, and a token that fits into a header."""
        self.assertRefused("CACert is required", self.method, CACert="")
        for token in ("a.b", "a.b.\xe9", "a.b.c\0"):
            self.assertRefused("not a valid JWT", self.method, ServiceAccountJWT=token)

    def test_review(self):
        """
        A Kubernetes login is refused if the token's review has an error, or names a user that is no service account.
        """
        for cause, status in (
            ("lookup failed: why", {"error": "why", "user": {"username": "system:serviceaccount:a:b"}}),
            ("not a service account", {"user": {"username": "system:node:a:b"}}),
        ):
            self.documents[:] = [{"status": {"authenticated": True, **status}}, {}]
            self.assertRefused(cause, self.method().identify, "a.b.c")


class OIDCTests(_ProviderTestCase):
    """Logins in a browser."""

    def provider(self):
        return OpenIDProvider(read_settings(OIDC), self.context)

    def error(self, status, **fields):
        return ErrorResponse(Mock(status=status, text="", body=json.dumps(fields).encode()))

    def test_settings(self):
        """Each invalid setting is named. Empty settings of the type C{jwt} are accepted."""
        for name, value in (
            ("JWKSURL", "https://a"),
            ("OIDCClientID", ""),
            ("OIDCClientSecret", ""),
            ("OIDCClientSecret", HIDDEN),
            ("OIDCDiscoveryURL", "ftp://a"),
            ("OIDCDiscoveryURL", "https:a"),
            ("OIDCDiscoveryURL", "https://a b"),
            ("AllowedRedirectURIs", ["/back"]),
            ("AllowedRedirectURIs", ["https://a b"]),
            ("OIDCLogoutURL", "http://a"),
            ("OIDCPostLogoutRedirectURIs", ["http://a"]),
        ):
            self.assertRefused(f"'{name}'", read_settings, {**OIDC, name: value})
        read_settings({**OIDC, "JWKSURL": "", "OIDCLogoutURL": "https://a"})

    def test_redirects(self):
        """A redirect must be listed. Only the port of a loopback address may differ."""
        for uri, is_allowed in (
            ("https://ui/back", True),
            ("http://localhost:2/back", True),
            ("https://ui:2/back", False),
            ("http://localhost:2/other", False),
            ("http://user@localhost:2/back", False),
            ("http://localhost\\@a/back", False),
        ):
            self.assertEqual(read_settings(OIDC).allows_redirect(uri), is_allowed, uri)

    def test_privateKey(self):
        """An assertion needs RS256 and an RSA key."""
        self.assertRefused("must be RS256", read_private_key, OIDCClientAssertion(key_algorithm="ES256"))
        pem = ed25519.Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        key = OIDCClientAssertionKey(pem_key=pem.decode())
        self.assertRefused("must be an RSA key", read_private_key, OIDCClientAssertion(private_key=key))

    def test_clientSecret(self):
        """
        If the provider refuses the client secret in the header, it is sent in the body, and the other way round. The
        next exchange starts with the way that worked.
        """
        provider = self.provider()
        for refusal, in_header in (
            (self.error(401), [True, False]),
            (self.error(400, error="invalid_client"), [False, True]),
        ):
            self.documents, self.requests = [refusal, {"id_token": "a"}, {"id_token": "a"}], []
            for _ in range(2):
                self.successResultOf(Deferred.fromCoroutine(provider.exchange(METADATA, {}, "")))
            self.assertEqual(["Authorization" in one["headers"] for one in self.requests], [*in_header, in_header[1]])

    def test_responses(self):
        """
        The exchange of a code fails with the cause for a refusal, a timeout and a response without an ID token. The
        client secret is hidden in the error.
        """
        for cause, document in (
            ('refuses the code: status 400, "<hidden>"', self.error(400, error="secret")),
            ("failed: timeout", InvalidRequest("timeout")),
            ("has no ID token", []),
        ):
            self.documents[:] = [document] * 2
            self.assertRefused(cause, self.provider().exchange, METADATA, {}, "")

    def test_queue(self):
        """When C{RUNNING_MAX} exchanges of codes are running, the next one waits and starts when one of them ends."""
        self.patch(exchange_queue, "RUNNING_MAX", 1)
        queue, running = exchange_queue.ExchangeQueue(Clock()), Deferred()
        Deferred.fromCoroutine(queue.run("a", lambda: running))
        waiting = Deferred.fromCoroutine(queue.run("b", lambda: succeed("b")))
        self.assertNoResult(waiting)
        running.callback(None)
        self.assertEqual(self.successResultOf(waiting), "b")

    def test_keySize(self):
        """A client assertion's RSA key of 1024 bits is refused, and the error names the allowed sizes."""
        pem = rsa.generate_private_key(65537, 1024).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        assertion = OIDCClientAssertion(private_key=OIDCClientAssertionKey(pem_key=pem.decode()))
        self.assertRefused("2048 to 4096 bits", read_private_key, assertion)


class URLTests(SynchronousTestCase):
    """The URL to which a browser is sent."""

    def test_emptyParameters(self):
        """Parameters without a value are left out."""
        self.assertEqual(_with_query("https://idp.test/?a=1", {"b": "", "c": "2"}), "https://idp.test/?a=1&c=2")


class LooseSettingsTests(SynchronousTestCase):
    """No form of a secret is shown, and no spelling hides another."""

    def test_hidden(self) -> None:
        """
        A client secret or private key is hidden from readers in each spelling that the settings accept, including other
        letter cases, Unicode look-alikes and numbers.
        """
        others = {name: value for name, value in OIDC.items() if name != "OIDCClientSecret"}
        for secret in (
            {"oidcclientsecret": "4711"},
            {"OIDCClient\u017fecret": 4711.0},
            {"OIDCClientAssertion": [{"privatekey": [{"PEM\u212aEY": "4711"}]}]},
        ):
            settings = read_settings(others | secret)
            self.assertEqual(settings.client_secret or settings.assertion.private_key.pem_key, "4711")
            self.assertNotIn("4711", str(hide_client_secrets(ACLAuthMethod(type="oidc", config=others | secret))))

    def test_errors(self) -> None:
        """
        A client secret under an unknown name, or given as a list or a map, is refused with an error that does not show
        it.
        """
        for secret in ({"client_secret": "4711"}, {"OIDCClientSecret": ["4711"]}, {"OIDCClientSecret": {"a": "4711"}}):
            error = self.assertRaises(InvalidRequest, read_settings, OIDC | secret)
            self.assertIn("error decoding config", str(error))
            self.assertNotIn("4711", str(error))

    def test_twoSpellings(self) -> None:
        """
        Settings are refused if they have both an empty C{BoundAudiences} and the same setting in another letter case.
        """
        for empty in ([], None):
            error = self.assertRaises(
                InvalidRequest, read_settings, OIDC | {"BoundAudiences": empty, "boundaudiences": "a"}
            )
            self.assertIn("invalid keys: boundaudiences", str(error))
