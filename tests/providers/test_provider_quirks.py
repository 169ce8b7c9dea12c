"""Logins of each type at a provider with one quirk or fault at a time. The auth methods run without an agent."""

import gzip
import json
from unittest.mock import patch

import jwt
from msgspec import to_builtins
from twisted.internet.defer import Deferred, gatherResults
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import key as new_key
from tests.net.tls.issued import CA, certificate_pem, key_pem
from tests.providers.jwt_keys import KEY
from tests.providers.mock_openid import (
    CLIENT_ID,
    CONFIG,
    EDWARDS_KEY,
    ISSUER,
    POD_TOKEN,
    REDIRECT,
    REVIEWER_TOKEN,
    SECRET,
    MockOpenID,
    rsa_key,
)
from txconsul.errors import InvalidRequest, PermissionDenied, RequestRefused
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.fetcher import DOCUMENT_BYTES_MAX, TIMEOUT
from txconsul.providers.jwt_keys import KEYS_SECONDS_MIN, SILENT_SECONDS, WAIT_SECONDS
from txconsul.providers.jwt_method import JWTMethod
from txconsul.providers.kubernetes import KubernetesMethod
from txconsul.providers.oidc import provider
from txconsul.providers.oidc.method import OIDCMethod
from txconsul.records.acl.oidc import ACLOIDCAuthURLParams, ACLOIDCCallbackParams
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

ALGORITHMS, WAYS = "id_token_signing_alg_values_supported", "token_endpoint_auth_methods_supported"
MAPPED = {"BoundAudiences": [CLIENT_ID], "ClaimMappings": {"name": "name"}}
STATE_KEY, LOGIN_ID = bytes(32), "11111111-2222-3333-4444-555555555555"


def signing(key, algorithm):
    """Return the switches of a provider that signs with an algorithm, and says so."""
    return {"key": key, "algorithm": algorithm, "more_metadata": {ALGORITHMS: [algorithm, {}]}}


class QuirkTestCase(SynchronousTestCase):
    """Each of the four ways to log in makes a new auth method, and returns the user's name."""

    def setUp(self):
        self.cluster = cluster = MemoryCluster(0)
        self.provider, self.environment = MockOpenID(cluster), {}
        self.context = AuthMethodContext(
            name="m", network=cluster.client, now=lambda: BEGAN_UTC + cluster.clock.now, environment=self.environment
        )

    def switch(self, **switches):
        self.provider.reset()
        self.provider.forms.clear()
        self.assertLessEqual(switches.keys(), vars(self.provider).keys())
        vars(self.provider).update(switches)

    def result(self, coroutine):
        return self.cluster.result(Deferred.fromCoroutine(coroutine))

    def key_set(self, written=str, url=ISSUER, setting="JWKSURL", path="/keys"):
        method = JWTMethod({setting: url + path, **MAPPED}, self.context)
        return self.result(method.identify(written(self.provider.id_token())))["value"]["name"]

    def discovery(self, written=str, url=ISSUER):
        return self.key_set(written, url, "OIDCDiscoveryURL", "")

    def kubernetes(self, written=str, url=ISSUER):
        config = {"Host": url, "CACert": certificate_pem(CA[0]).decode(), "ServiceAccountJWT": written(REVIEWER_TOKEN)}
        return self.result(KubernetesMethod(config, self.context).identify(written(POD_TOKEN)))["serviceaccount.name"]

    def browser(self, url=ISSUER, **config):
        return self.identity(OIDCDiscoveryURL=url, **config).variables["value.name"]

    def identity(self, **config):
        return self.browser_login(OIDCMethod(CONFIG | config, self.context))

    def browser_login(self, method):
        url = self.result(method.auth_url(STATE_KEY, LOGIN_ID, ACLOIDCAuthURLParams(redirect_uri=REDIRECT)))
        fields = self.provider.authorize(url)
        login = method.read_state(STATE_KEY, ACLOIDCCallbackParams(state=fields["State"]))
        return self.result(method.redeem(STATE_KEY, login, fields["Code"], "source"))[0]

    def works(self, logins, *quirks):
        for switches in quirks:
            for login in logins:
                self.switch(**switches)
                self.assertEqual(login(), "ada", (login, switches))

    def refused(self, login, words, kind=RequestRefused, **arguments):
        text = str(self.assertRaises(kind, login, **arguments))
        self.assertIn(words, text)
        return text


class HTTPTests(QuirkTestCase):
    def test_responses(self):
        """Each type of login works behind a web firewall, and with compressed and chunked responses."""
        self.works(
            (self.key_set, self.discovery, self.kubernetes, self.browser),
            {"has_firewall": True},
            {"is_chunked": True, "coding": "gzip"},
            *({"coding": coding} for coding in ("GZIP", "deflate", "identity")),
        )

    def test_compressionLimits(self):
        """A compressed body must be whole, and within the limit when it is decompressed."""
        document = json.dumps(self.provider.metadata).encode()
        full, whole = document.ljust(DOCUMENT_BYTES_MAX), gzip.compress(document)
        for body, words in (
            (gzip.compress(full, 1), ""),
            (gzip.compress(full + b" ", 1), f"more than {DOCUMENT_BYTES_MAX} bytes"),
            (gzip.compress(full, 1) * 2, f"more than {DOCUMENT_BYTES_MAX} bytes"),
            (whole + gzip.compress(b"") * 16, "more than 16 parts"),
            (whole[:-1], "damaged"),
            (document, "damaged"),
        ):
            self.switch(responses={"/.well-known/openid-configuration": (200, body, "Content-Encoding: gzip")})
            if words:
                self.refused(self.discovery, words)
            else:
                self.discovery()

    def test_errorPage(self):
        """
        The error for a long compressed error page has the beginning of its decompressed text, and is limited in length.
        """
        self.switch(coding="gzip", responses={"/keys": (503, b"later" * 1000)})
        self.assertLess(len(self.refused(self.key_set, "503 X: later")), 1100)

    def test_passwords(self):
        """No error has a part of the password in the URL of a provider or a proxy."""
        closed = ISSUER.replace("8080", "8081")
        for login in (self.key_set, self.discovery, self.kubernetes, self.browser):
            for password in ("s3cret", "s3cret@s3cret", "s3cret/s3cret", "s3cret#s3cret", "s3cret\u2100"):
                self.assertNotIn("s3cret", self.refused(login, "", url=closed.replace("//", f"//me:{password}@")))
            self.refused(login, closed.replace("//", "//me:***@"), url=closed.replace("//", "//me:s3cret@"))
        for login in (self.discovery, self.browser):
            self.assertNotIn("s3cret", self.refused(login, "did not match", url=ISSUER.replace("//", "//me:s3cret@")))
        self.environment["HTTP_PROXY"] = closed.replace("http://", "socks5://me:s3cret@")
        self.assertNotIn("s3cret", self.refused(self.key_set, "invalid proxy address"))


class KubernetesTests(QuirkTestCase):
    """The API server refuses requests."""

    REVIEWS, ACCOUNT = "/apis/authentication.k8s.io/v1/tokenreviews", "/api/v1/namespaces/staff/serviceaccounts/ada"

    def test_busy(self):
        """Each request of a login is repeated after the time that the server names."""
        for path in (self.REVIEWS, self.ACCOUNT):
            self.switch(responses={path: (429, b"later", "Retry-After: 4")})
            start = self.cluster.clock.now
            self.cluster.clock.callLater(5, self.provider.reset)
            self.assertEqual((self.kubernetes(), round(self.cluster.clock.now - start)), ("ada", 8))

    def test_repeats(self):
        """A request is repeated only if a busy server asks for that, and only ten times and within 30 seconds."""
        for status, header, requests in (
            (429, "Retry-After: 0", 11),
            (429, "Retry-After: 12", 3),
            (503, "Retry-After: 20", 2),
            (429, "Retry-After: 31", 1),
            (429, "Retry-After: -1", 1),
            (429, "Other: 1", 1),
            (403, "Retry-After: 1", 1),
        ):
            self.switch(responses={self.REVIEWS: (status, b"later", header)}, paths=[])
            self.refused(self.kubernetes, f"{status} X: later")
            self.assertEqual(len(self.provider.paths), requests, (status, header))

    def test_dropped(self):
        """A GET whose connection is lost is repeated."""
        self.switch(dropped=[self.ACCOUNT] * 10)
        self.assertEqual(self.kubernetes(), "ada")

    def test_droppedRepeats(self):
        """A GET whose connection is lost is repeated only ten times, and the POST is not repeated."""
        for path, requests in ((self.ACCOUNT, 11), (self.REVIEWS, 1)):
            self.switch(dropped=[path] * 20, paths=[])
            self.refused(self.kubernetes, "EOF")
            self.assertEqual(self.provider.paths.count(path), requests)

    def test_droppedLate(self):
        """A GET whose connection is lost is not repeated after the time of the login is over."""
        self.switch(responses={self.REVIEWS: (429, b"later", "Retry-After: 28")}, dropped=[self.ACCOUNT] * 20)
        self.cluster.clock.callLater(1, self.provider.responses.clear)
        self.refused(self.kubernetes, "EOF")
        self.assertEqual(self.provider.paths.count(self.ACCOUNT), 2)

    def test_quotedTokens(self):
        """A server's error that quotes the tokens is passed on without them."""
        text = f"bad {REVIEWER_TOKEN} {POD_TOKEN}"
        for response in ((400, text.encode()), (400, {"message": text}), (201, {"status": {"error": text}})):
            self.switch(responses={self.REVIEWS: response})
            self.refused(self.kubernetes, "bad [hidden] [hidden]")


class TokenTests(QuirkTestCase):
    def test_whitespace(self):
        """Whitespace around a bearer token, or within it, is ignored."""
        for login in (self.key_set, self.discovery, self.kubernetes):
            for written in ("{}\n".format, " \t{}\r\n".format, lambda token: f"{token[:9]}\n {token[9:]}"):
                self.assertEqual(login(written), "ada")
            self.refused(login, "", written=lambda _: " \n")
            self.refused(login, "", written="{}\udc80".format)

    def test_keys(self):
        """A key may have any label, and be published among unusable ones, or after many others."""
        fields = [{"alg": name} for name in ("RSA", "ES256", "RSA-OAEP", None, [])]
        fields += [{"use": "enc"}, {"kid": "other"}, {"d": None, "crv": None}]
        unusable = [None, {}, {"kty": "RSA"}, {"kty": "RSA", "n": 1, "e": []}, {"kty": "EC", "crv": "P-1"}]
        self.works(
            (self.key_set, self.discovery, self.browser),
            *({"key_fields": one} for one in fields),
            {"other_keys": unusable, "key_fields": {"kid": None}},
            {"other_keys": [{"kid": "old"}] * 100},
        )

    def test_refusedKeys(self):
        """Keys for encryption sign nothing, nor do secret keys that are published."""
        shared = json.loads(jwt.algorithms.HMACAlgorithm.to_jwk("k" * 32))
        for switches in (
            {"key": rsa_key("client"), "key_fields": {"alg": "RSA"}},
            {"key_fields": {"use": "enc", "alg": "RSA-OAEP"}},
            {"key_fields": {"d": "AQAB"}},
            {"other_keys": [shared], **signing("k" * 32, "HS256")},
        ):
            for login in (self.key_set, self.discovery, self.browser):
                self.switch(**switches)
                self.refused(login, "signature")

    def test_algorithms(self):
        """The signing algorithms in the provider's metadata are accepted, unless the auth method names its own."""
        self.works(
            (self.key_set, self.discovery, self.browser),
            *(signing(rsa_key(), "PS384"), signing(KEY, "ES256"), signing(EDWARDS_KEY, "EdDSA")),
            {"more_metadata": {ALGORITHMS: ["HS256"]}},
            {"more_metadata": {ALGORITHMS: None}},
        )
        self.works([self.browser], signing(SECRET, "HS256"), signing(SECRET, "HS512"))
        self.refused(self.browser, '"HS512" is not in JWTSupportedAlgs', JWTSupportedAlgs=["RS256"])
        self.switch(**signing(None, "none"))
        for login, words in ((self.key_set, "signature"), (self.discovery, "signature"), (self.browser, '"none"')):
            self.refused(login, words)

    def test_noSecret(self):
        """With a client assertion, the empty secret is not tried as a key."""
        self.patch(provider, "verify_signature", lambda *_: self.fail("the secret is tried"))
        assertion = {"PrivateKey": {"PemKey": key_pem(rsa_key("client")).decode()}}
        self.browser(OIDCClientSecret="", OIDCClientAssertion=assertion)

    def test_claims(self):
        """
        An ID token may have several audiences, and times with a fraction or as text. Times as text are still checked.
        """
        later = BEGAN_UTC + self.cluster.clock.now + 1000.5
        claims = ({"aud": ["other", CLIENT_ID], "azp": CLIENT_ID}, {"exp": later}, {"exp": str(later), "nbf": "1"})
        self.works((self.discovery, self.browser), *({"claims": one} for one in claims))
        for one, words in (({"exp": "1"}, "expired"), ({"exp": "inf"}, "number"), ({"nbf": str(later)}, "nbf")):
            self.switch(claims=one)
            self.refused(self.browser, words)


class PublishedKeysTests(QuirkTestCase):
    """One auth method, whose provider changes its keys or fails."""

    def setUp(self):
        super().setUp()
        self.switch(**signing(KEY, "ES256"))
        self.method = JWTMethod({"OIDCDiscoveryURL": ISSUER, **MAPPED}, self.context)

    def publish(self, *keys, cache_control="max-age=5"):
        jwks = [json.loads(jwt.algorithms.ECAlgorithm.to_jwk(key.public_key())) for key in keys]
        self.provider.responses["/keys"] = (200, {"keys": jwks}, f"Cache-Control: {cache_control}")

    def begin_login(self):
        return Deferred.fromCoroutine(self.method.identify(self.provider.id_token()))

    def login(self):
        """Log in, and return the whole seconds that it took."""
        start = self.cluster.clock.now
        self.cluster.result(self.begin_login())
        return round(self.cluster.clock.now - start)

    def outdate(self):
        """Make the key known, and let its lifetime pass."""
        self.publish(KEY)
        self.login()
        self.cluster.advance(KEYS_SECONDS_MIN)
        self.provider.paths.clear()

    def test_malformedToken(self):
        """A token without a readable header causes no request for the keys."""
        self.assertIsNone(self.result(self.method._published.verify(f"{ISSUER}/keys", "no.jwt.token", ())))
        self.assertEqual(self.provider.paths, [])

    def test_lifetime(self):
        """A withdrawn key is accepted until the end of its lifetime, and not afterwards."""
        for header, seconds in (
            ("public, max-age=60, must-revalidate", 60),
            ('s-maxage=9,Max-Age="60"', 60),
            ("max-age=0", 5),
            ("max-age=3601", 3600),
            ("max-age=" + "9" * 5000, 3600),
            ("max-age=soon, x-max-age=9", 3600),
            ("", 3600),
        ):
            self.publish(KEY, cache_control=header)
            self.login()
            self.publish()
            self.cluster.advance(seconds - 1)
            self.login()
            self.cluster.advance(1)
            self.refused(self.login, "signature")

    def test_browser(self):
        """The method C{oidc} refuses a withdrawn key too."""
        method = OIDCMethod(CONFIG, self.context)
        self.publish(KEY)
        self.browser_login(method)
        self.publish()
        self.cluster.advance(KEYS_SECONDS_MIN)
        self.refused(self.browser_login, "signature", method=method)

    def test_sharedRequests(self):
        """Simultaneous logins share the requests, both the first ones and those for outdated keys."""
        self.publish(KEY)
        for _ in range(2):
            self.cluster.result(gatherResults([self.begin_login() for _ in range(20)]))
            self.cluster.advance(KEYS_SECONDS_MIN)
        self.assertEqual(self.provider.paths, ["/.well-known/openid-configuration", "/keys", "/keys"])

    def test_newKeyDuringRequest(self):
        """A key is accepted that was published while the response to an earlier request was on its way."""
        self.outdate()
        self.provider.delay = 2
        earlier = self.begin_login()
        self.cluster.advance(1)
        self.provider.key = new_key(7)
        self.publish(KEY, self.provider.key)
        self.cluster.result(gatherResults([earlier, self.begin_login(), self.begin_login()]))
        self.assertEqual(self.provider.paths, ["/keys", "/keys"])

    def test_failing(self):
        """
        When refreshing the keys fails, logins still succeed at once with the known keys, and two logins cause only one
        request.
        """
        self.outdate()
        for response in ((503, b"later"), (404, {"keys": []}), (200, b"<html>"), (200, {})):
            self.provider.responses["/keys"], self.provider.paths = response, []
            self.assertEqual(([self.login(), self.login()], self.provider.paths), ([0, 0], ["/keys"]))
            self.cluster.advance(KEYS_SECONDS_MIN)

    def test_unknownKeyWhileFailing(self):
        """A token of an unknown key causes only one request, also if the keys are outdated."""
        self.outdate()
        self.provider.responses["/keys"], self.provider.key = (503, b"later"), new_key(7)
        self.assertRaises(InvalidRequest, self.login)
        self.assertEqual(self.provider.paths, ["/keys"])

    def test_failureLogged(self):
        """The log says that outdated keys are used."""
        self.outdate()
        self.provider.responses["/keys"] = (200, {})
        with capturedLogs() as events:
            self.login()
        self.assertRegex("".join(map(formatEvent, events)), f"stay valid: url={ISSUER}/keys .* there are none")

    def test_recovered(self):
        """
        After a failed refresh and its pause, the next login fetches the keys again, and a withdrawn key is refused.
        """
        self.outdate()
        self.provider.responses["/keys"] = (503, b"later")
        self.login()
        self.publish()
        self.cluster.advance(KEYS_SECONDS_MIN)
        self.refused(self.login, "signature")

    def test_silent(self):
        """Only the first login waits for a provider that does not respond, and only briefly."""
        self.outdate()
        self.provider.delay, waits = 1000, []
        for _ in range(20):
            waits.append(self.login())
            self.cluster.advance(4)
        self.assertEqual(waits, [WAIT_SECONDS] + [0] * 19)

    def test_silentLongAgo(self):
        """Long after a provider was silent, a login waits for its keys again."""
        self.outdate()
        self.provider.delay = 1000
        self.login()
        self.cluster.advance(TIMEOUT + SILENT_SECONDS)
        self.provider.delay = 1
        self.publish()
        self.refused(self.login, "signature")

    def test_slow(self):
        """
        Keys that arrive after the login has stopped waiting for them are still used, so a withdrawn key is then
        refused.
        """
        self.outdate()
        self.provider.delay = WAIT_SECONDS + 1
        self.publish(cache_control="max-age=60")
        self.login()
        self.cluster.advance(2)
        self.refused(self.login, "signature")


class ClientSecretTests(QuirkTestCase):
    def test_metadata(self):
        """The first request has the secret in the body only if the metadata asks for that."""
        for ways, place in (
            (["client_secret_post", "private_key_jwt"], "body"),
            (["client_secret_post", "client_secret_basic"], "header"),
            (["private_key_jwt"], "header"),
            (None, "header"),
        ):
            self.works([self.browser], {"more_metadata": {WAYS: ways}, "secret_in": place})
            self.assertEqual(len(self.provider.forms), 1)

    def test_otherWay(self):
        """
        A login succeeds when the provider wants the client secret in the other place, header or body, whatever error it
        refuses the first attempt with.
        """
        for refusal in ((401, b""), (400, {"error": "invalid_request"}), (403, b"<html>"), (500, [])):
            self.works(
                [self.browser],
                {"client_refusal": refusal, "secret_in": "body", "coding": "gzip"},
                {"client_refusal": refusal, "more_metadata": {WAYS: ["client_secret_post"]}},
            )

    def test_errors(self):
        """
        A refused client secret gives C{InvalidRequest} about the method's credentials, and two refusals report the
        first status. A refused code gives C{PermissionDenied} and causes no further attempt.
        """
        for error in ("invalid_client", "unauthorized_client"):
            self.switch(client_refusal=(400, {"error": error}))
            self.refused(self.browser, "refuses the auth method's credentials", InvalidRequest, OIDCClientSecret="x")
        for ways, first, second in (([], 400, 401), (["client_secret_post"], 401, 400)):
            self.switch(more_metadata={WAYS: ways})
            with patch.object(self.provider, "_token", side_effect=[(first, {}), (second, {})]):
                self.refused(self.browser, f"status {first}")
        for place, requests in (("header", 1), ("body", 2)):
            self.switch(secret_in=place, more_metadata={"authorization_endpoint": f"{ISSUER}/?code_challenge=other"})
            self.refused(self.browser, "invalid_grant", PermissionDenied, OIDCClientUsePKCE=False)
            self.assertEqual(len(self.provider.forms), requests)


class UserinfoTests(QuirkTestCase):
    def groups(self, **switches):
        """Return the groups of a login whose ID token has the group C{token}."""
        self.switch(claims={"groups": ["token"]}, **switches)
        return list(to_builtins(self.identity().fields)["list"]["groups"])

    def test_precedence(self):
        """A claim from the userinfo endpoint replaces that of the ID token, unless it is null."""
        for value, groups in ((["staff"], ["staff"]), ([], []), (None, ["token"])):
            self.assertEqual(self.groups(userinfo={"groups": value}), groups)

    def test_validatedClaims(self):
        """Userinfo neither replaces nor adds a claim that is validated in the ID token."""
        names = ("iss", "aud", "azp", "exp", "nbf", "iat", "nonce", "name")
        self.switch(userinfo=dict.fromkeys(names, "other"))
        variables = self.identity(ClaimMappings={name: name for name in names}).variables
        self.assertEqual([name for name, value in variables.items() if value == "other"], ["value.name"])

    def test_signed(self):
        """Userinfo may be signed with any key of the provider, or with the client secret."""
        for signer in ((rsa_key(), "RS256"), (KEY, "ES256"), (SECRET, "HS256")):
            for claims in ({}, {"iss": ISSUER, "aud": ["other", CLIENT_ID], "exp": 1 << 40}):
                self.assertEqual(self.groups(userinfo_signer=signer, userinfo=claims), ["staff"])

    def test_invalid(self):
        """
        If the userinfo response is invalid or its endpoint is missing, the login succeeds with the ID token's own
        claims.
        """
        wrong = ({"iss": "other"}, {"aud": "other"}, {"sub": "other"}, {"sub": None}, {"exp": 1}, {"nbf": 1 << 40})
        signers = ((rsa_key("client"), "RS256"), ("k" * 32, "HS256"), (None, "none"))
        signed = "Content-Type: application/jwt"
        no_json = jwt.PyJWS().encode(b"text", rsa_key(), "RS256").encode()
        responses = (
            (200, []),
            (200, b"{"),
            (200, b"a.b.c.d.e", signed),
            (200, b"\xff", signed),
            (200, no_json, signed),
        )
        for switches in (
            *({"userinfo_signer": (rsa_key(), "RS256"), "userinfo": claims} for claims in wrong),
            *({"userinfo_signer": signer} for signer in signers),
            *({"responses": {"/userinfo": response}} for response in responses),
            {"more_metadata": {"userinfo_endpoint": None}},
        ):
            self.assertEqual(self.groups(**switches), ["token"], switches)
