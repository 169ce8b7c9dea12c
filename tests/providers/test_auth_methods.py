"""Auth methods: accepted and refused tokens."""

import json
from typing import Any
from unittest import mock

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from hypothesis import given
from hypothesis import strategies as st
from msgspec import to_builtins
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.providers.jwt_keys import KEY, PUBLIC
from txconsul.errors import InvalidRequest
from txconsul.net.http_client.http1 import Response
from txconsul.providers.auth_methods import AuthMethods
from txconsul.providers.fetcher import ErrorResponse, Fetcher
from txconsul.providers.jwt_claims import map_claims, map_list_claims
from txconsul.records.acl.objects import ACLAuthMethod
from txconsul.records.filter import filter_for
from txconsul.storage.disk_thread import Inline
from txconsul.testing import MemoryCluster

NOW = 1_800_000_000


class Publishing:
    """Stands for others that serve documents. @ivar documents: by their URLs."""

    def __init__(self, case: SynchronousTestCase) -> None:
        self.documents: dict[str, Any] = {}
        self.asked: list[str] = []
        case.patch(Fetcher, "response", self._response)

    async def _response(self, url: str, **more: Any) -> Response:
        self.asked.append(url)
        if url not in self.documents:
            raise InvalidRequest(f'Get "{url}": 404')
        if isinstance(self.documents[url], Exception):
            raise self.documents[url]
        body = json.dumps(self.documents[url]).encode()
        return Response(200, "OK", {}, body, len(body))


class JWTTests(SynchronousTestCase):
    """The method C{jwt}."""

    def setUp(self) -> None:
        self.methods = AuthMethods(MemoryCluster(0).client, lambda: NOW, Inline())

    def method(self, **config: Any) -> ACLAuthMethod:
        """Return a method with a public key."""
        return ACLAuthMethod(name="m", type="jwt", config={"JWTValidationPubKeys": [PUBLIC], **config})

    def shown(self, method: ACLAuthMethod, key: Any = KEY, algorithm: str = "ES256", **claims: Any) -> Deferred[Any]:
        """Log in with a JWT."""
        return self.methods.identify(method, jwt.encode({"exp": NOW + 100, **claims}, key, algorithm, {"kid": "k"}))

    def refused(self, done: Deferred[Any], words: str) -> None:
        """Check the error message."""
        self.assertIn(words, str(self.failureResultOf(done, InvalidRequest).value))

    def test_cached(self) -> None:
        """A stored method is made only once, also if others are used in between."""
        stored = [replace(self.method(), name=name) for name in "ab"]
        self.methods = AuthMethods(MemoryCluster(0).client, lambda: NOW, Inline(), stored=lambda: stored)
        with mock.patch.object(self.methods, "_create_method", wraps=self.methods._create_method) as create:
            for method in stored * 2:
                self.successResultOf(self.shown(method))
        self.assertEqual(create.call_count, 2)

    def test_claims(self) -> None:
        """Claims are mapped to the configured names."""
        method = self.method(ClaimMappings={"/a/0": "first", "b": "b", "c": "c"}, ListClaimMappings={"g": "groups"})
        who = self.successResultOf(self.shown(method, a=["x"], b=True, g=["one", 2]))
        self.assertEqual(who.variables, {"value.first": "x", "value.b": "true", "value.c": ""})
        self.assertEqual(to_builtins(who.fields)["list"], {"groups": ("one", "2")})

    def test_absentClaim(self) -> None:
        """A selector can test whether a claim exists, as in Nomad's binding rules for tasks and services."""
        method = self.method(ClaimMappings={"svc": "service", "job": "job"}, ListClaimMappings={"g": "groups"})
        chosen = {}
        for name, claims in {"task": {"job": "j"}, "service": {"job": "j", "svc": "web", "g": []}}.items():
            fields = self.successResultOf(self.shown(method, **claims)).fields
            selectors = (
                '"service" in value',
                '"service" not in value',
                'value.service == ""',
                'value.service != "web"',
                '"groups" in list',
            )
            chosen[name] = [bool(filter_for(one, type(fields)).select([fields])) for one in selectors]
        self.assertEqual(
            chosen, {"task": [False, True, False, True, False], "service": [True, False, False, False, True]}
        )

    def test_refused(self) -> None:
        """
        A JWT is refused with the reason for a wrong signature, time, audience or issuer, or if it is empty or
        malformed.
        """
        method = self.method(BoundIssuer="i", BoundAudiences=["us"])
        other = ec.generate_private_key(ec.SECP256R1())
        good = {"iss": "i", "aud": "us"}
        self.successResultOf(self.shown(method, **good))
        self.refused(self.shown(method, other, **good), "no known key")
        self.refused(self.shown(method, **good | {"exp": NOW - 61}), "token is expired")
        self.refused(self.shown(method, **good | {"nbf": NOW + 61}), "not valid yet")
        self.refused(self.shown(method, **good | {"aud": ["them"]}), "aud claim")
        self.refused(self.shown(method, **good | {"iss": "j"}), "invalid issuer")
        self.refused(self.shown(self.method(), aud="us"), "no audiences are bound")
        self.refused(self.methods.identify(method, ""), "missing jwt")
        self.refused(self.methods.identify(method, "a.b.c"), "error parsing token")

    def test_refusedCall(self) -> None:
        """If PyJWT no longer takes our arguments, the login fails with that error, not as one with a wrong key."""
        with mock.patch.object(jwt.PyJWS, "decode", side_effect=TypeError("no plain keys")):
            self.assertIn("failed with TypeError", str(self.failureResultOf(self.shown(self.method())).value))

    def test_noConfusion(self) -> None:
        """
        A method with a public key refuses a token that is signed with a shared secret (HS256) or not signed at all.
        """
        claims = {"exp": NOW + 100}
        for token in (jwt.encode(claims, "x" * 64, "HS256"), jwt.encode(claims, None, "none")):
            self.refused(self.methods.identify(self.method(), token), "no known key")

    def test_configuration(self) -> None:
        """An invalid configuration is refused."""
        for config, words in (
            ({}, "exactly one of"),
            ({"JWTValidationPubKeys": ["x"]}, "error parsing public key JWTValidationPubKeys[0]"),
            ({"JWTValidationPubKeys": [PUBLIC], "JWTSupportedAlgs": ["HS256"]}, "Invalid supported algorithm: HS256"),
            ({"JWTValidationPubKeys": [PUBLIC], "X": 1}, "error decoding config"),
            ({"JWTValidationPubKeys": [PUBLIC], "ClaimMappings": {"a": "x", "b": "x"}}, "multiple mappings"),
        ):
            self.refused(self.methods.check(ACLAuthMethod(name="m", type="jwt", config=config)), words)

    def test_published(self) -> None:
        """
        Keys found by OIDC discovery are cached, and fetched again for a token with a new key. A token with the replaced
        key is then refused. The method's check fails while discovery does.
        """
        there = Publishing(self)
        base = "https://issuer"
        method = ACLAuthMethod(name="m", type="jwt", config={"OIDCDiscoveryURL": base})
        self.refused(self.methods.check(method), "error checking OIDCDiscoveryURL")
        there.documents[f"{base}/.well-known/openid-configuration"] = {"issuer": base, "jwks_uri": "k"}
        first, second = [rsa.generate_private_key(65537, 2048) for _ in range(2)]
        for key in (first, second):
            public = json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key()))
            there.documents["k"] = {"keys": [{"kty": "unknown"}, public]}
            self.successResultOf(self.shown(method, key, "RS256", iss=base))
            asked = len(there.asked)
            self.successResultOf(self.shown(method, key, "RS256", iss=base))
            self.assertEqual(len(there.asked), asked)
        self.refused(self.shown(method, first, "RS256", iss=base), "failed to verify")

    def test_provider(self) -> None:
        """
        An OpenID provider publishes its algorithms. Its tokens need an expiration time, which is checked to the second.
        """
        there = Publishing(self)
        base = "https://accounts.google.com"
        where = f"{base}/.well-known/openid-configuration"
        public = json.loads(jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key()))
        there.documents["k"] = {"keys": [public]}
        there.documents[where] = {"issuer": base, "jwks_uri": "k"}
        method = ACLAuthMethod(name="m", type="jwt", config={"OIDCDiscoveryURL": base})
        self.refused(self.shown(method, iss=base), "failed to verify")  # RS256 is the only default algorithm
        there.documents[where]["id_token_signing_alg_values_supported"] = ["none", "HS256", "ES256", 7]
        method = replace(method, name="n")
        self.successResultOf(self.shown(method, iss=base))
        self.successResultOf(self.shown(method, iss="accounts.google.com", nbf=NOW + 299, exp=NOW))
        self.refused(self.shown(method, iss="https://other"), "invalid issuer")
        self.refused(self.shown(method, iss=base, exp=NOW - 1), "token is expired")
        self.refused(self.shown(method, iss=base, nbf=NOW + 301), "before the nbf")
        endless = jwt.encode({"iss": base, "iat": NOW}, KEY, "ES256")
        self.refused(self.methods.identify(method, endless), "token is expired")


class KubernetesTests(SynchronousTestCase):
    """The method C{kubernetes}. @ivar there: the documents of the API server."""

    REVIEWS = "https://k8s/apis/authentication.k8s.io/v1/tokenreviews"
    ACCOUNT = "https://k8s/api/v1/namespaces/ns/serviceaccounts/web"

    def setUp(self) -> None:
        self.there = Publishing(self).documents
        self.patch(Fetcher, "__init__", lambda self, network, authority, environment: None)
        self.methods = AuthMethods(MemoryCluster(0).client, lambda: NOW, Inline())
        config = {"Host": "https://k8s", "CACert": "x", "ServiceAccountJWT": "a.b.c"}
        self.method = ACLAuthMethod(name="m", type="kubernetes", config=config)
        user = {"username": "system:serviceaccount:ns:web", "uid": "u"}
        self.review: dict[str, Any] = {"authenticated": True, "user": user}
        self.there[self.REVIEWS] = {"status": self.review}
        self.there[self.ACCOUNT] = {"metadata": {}}

    def refused(self, token: str = "d.e.f") -> str:
        """Return why a token is refused."""
        return str(self.failureResultOf(self.methods.identify(self.method, token), InvalidRequest).value)

    def test_reviewed(self) -> None:
        """The Kubernetes API returns the service account of a token. An annotation may set the service name."""
        who = self.successResultOf(self.methods.identify(self.method, "d.e.f"))
        variables = {"serviceaccount.name": "web", "serviceaccount.namespace": "ns", "serviceaccount.uid": "u"}
        self.assertEqual(who.variables, variables)
        self.there[self.ACCOUNT] = {"metadata": {"annotations": {"consul.hashicorp.com/service-name": "shop"}}}
        who = self.successResultOf(self.methods.identify(self.method, "d.e.f"))
        self.assertEqual(who.variables, {**variables, "serviceaccount.name": "shop"})

    def test_refused(self) -> None:
        """
        A login is refused if Kubernetes names a user that is no service account or does not authenticate the token, or
        if the token is no JWT.
        """
        self.review["user"] = {"username": "a-user"}
        self.assertEqual(self.refused(), "lookup failed: unexpected username format")
        self.review["authenticated"] = False
        self.assertEqual(self.refused(), "lookup failed: service account jwt not valid")
        self.assertIn("not a JWT", self.refused("no token"))

    def test_explained(self) -> None:
        """Errors have the API server's explanation, such as a missing right, without the rest of its response."""

        def response(status: int, body: bytes) -> ErrorResponse:
            return ErrorResponse(Response(status, "Reason", {}, body, len(body)))

        forbidden = response(403, b'{"kind": "Status", "message": "user x cannot", "code": 403}')
        self.there[self.ACCOUNT] = forbidden
        self.assertEqual(self.refused(), "annotation lookup failed: user x cannot")
        for error, text in (
            (forbidden, "user x cannot"),
            (response(401, b"{}"), "Config.ServiceAccountJWT of the auth method is invalid or has expired"),
            (response(404, b"404 page not found"), "404 Reason: 404 page not found"),
            (response(502, b"[]"), "502 Reason: []"),
        ):
            self.there[self.REVIEWS] = error
            self.assertEqual(self.refused(), text)


class ClaimTests(SynchronousTestCase):
    """Claims may be anything."""

    @given(st.recursive(st.none() | st.booleans() | st.floats(-1e9, 1e9) | st.text(), lambda x: st.lists(x)))
    def test_anything(self, value: Any) -> None:
        """Mapping any value of a claim gives only the configured names, or is refused as an invalid request."""
        for read in (map_claims, map_list_claims):
            try:
                found = read({"a": value}, {"a": "x", "/a/0": "y"})
            except InvalidRequest:
                continue
            self.assertLessEqual(found.keys(), {"x", "y"})

    def test_nested(self) -> None:
        """A claim that cannot be converted to text is refused, and not left out."""
        for read, value in ((map_claims, ["b"]), (map_claims, {"b": "c"}), (map_list_claims, ["b", ["c"]])):
            self.assertRaises(InvalidRequest, read, {"a": value}, {"a": "x"})
