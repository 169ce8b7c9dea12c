"""A small OpenID provider for simulated networks, and the steps of a login with it."""

from __future__ import annotations

import json
from base64 import b64decode, urlsafe_b64encode
from functools import cache
from hashlib import sha256
from itertools import count
from urllib.parse import parse_qsl, unquote_plus, urlsplit

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa
from twisted.internet.protocol import Factory, Protocol

from tests.providers.jwt_keys import KEY
from txconsul.testing.memory_agent import BEGAN_UTC

ISSUER = "http://10.200.0.1:8080"
CLIENT_ID, SECRET = "txconsul", "a secret: +/&"
REDIRECT = "https://consul.example.com/ui/oidc/callback"
CONFIG = {
    "OIDCDiscoveryURL": ISSUER,
    "OIDCClientID": CLIENT_ID,
    "OIDCClientSecret": SECRET,
    "AllowedRedirectURIs": [REDIRECT, "http://localhost:8550/oidc/callback"],
    "ClaimMappings": {"name": "name"},
    "ListClaimMappings": {"groups": "groups"},
}
RULE = {"AuthMethod": "sso", "BindType": "service", "BindName": "${value.name}", "Selector": '"staff" in list.groups'}


@cache
def rsa_key(name="provider"):
    return rsa.generate_private_key(65537, 2048)


def query_of(url):
    return dict(parse_qsl(urlsplit(url).query))


class MockOpenID:
    """
    The ID token has the user's name, and C{userinfo} the groups.

    @ivar paths: of all requests so far; C{forms}: the bodies of those for tokens.
    @ivar claims: replace those of the ID token; None removes one.
    @ivar responses: by path, a status, a document and optionally a line of the head, instead of the usual response.
    @ivar secret_in: C{header} or C{body}.
    @ivar reuses_codes: a fault that the servers must not depend on.
    """

    def __init__(self, cluster):
        self.clock = cluster.clock
        self.metadata = {
            "issuer": ISSUER,
            "authorization_endpoint": f"{ISSUER}/authorize?tenant=1",
            "token_endpoint": f"{ISSUER}/token",
            "jwks_uri": f"{ISSUER}/keys",
            "userinfo_endpoint": f"{ISSUER}/userinfo",
            "end_session_endpoint": "https://id.example.com/logout",
        }
        self.paths, self.forms = [], []
        self.reset()
        self._codes, self._numbers = {}, count()
        network = cluster.wire.host("provider", urlsplit(ISSUER).hostname)
        network.listen("tcp:8080", Factory.forProtocol(lambda: _Connection(self)))

    def reset(self):
        """End all faults."""
        self.claims, self.responses = {}, {}
        self.key, self.algorithm = rsa_key(), "RS256"
        self.secret_in, self.reuses_codes, self.delay = "header", False, 0.0

    def authorize(self, url):
        """Do what a user does at an auth URL. Return the fields of the callback."""
        query, code = query_of(url), f"code-{next(self._numbers)}"
        self._codes[code] = query
        return {"State": query["state"], "Code": code}

    def respond(self, path, headers, body):
        self.paths.append(path)
        status, document, *head = self.responses.get(path) or self._serve(path, headers, dict(parse_qsl(body)))
        text = json.dumps(document)
        return "\r\n".join([f"HTTP/1.1 {status} X", *head, f"Content-Length: {len(text)}", "", text]).encode()

    def _serve(self, path, headers, form):
        if path == "/keys":
            keys = [(jwt.algorithms.RSAAlgorithm, rsa_key()), (jwt.algorithms.ECAlgorithm, KEY)]
            return 200, {"keys": [json.loads(kind.to_jwk(key.public_key())) for kind, key in keys]}
        if path == "/userinfo":
            is_known = headers["authorization"] == "Bearer access"
            return (200, {"sub": "u1", "groups": ["staff"]}) if is_known else (401, {})
        return self._token(headers, form) if path == "/token" else (200, self.metadata)

    def _is_client(self, headers, form):
        if "client_assertion" in form:
            public = rsa_key("client").public_key()
            claims = json.loads(jwt.PyJWS().decode(form["client_assertion"], public, ["RS256"]))
            return (claims["iss"], claims["sub"], claims["aud"]) == (CLIENT_ID, CLIENT_ID, ISSUER)
        if self.secret_in == "body":
            return (form.get("client_id"), form.get("client_secret")) == (CLIENT_ID, SECRET)
        credentials = b64decode(headers.get("authorization", "").removeprefix("Basic ")).decode()
        return [*map(unquote_plus, credentials.split(":"))] == [CLIENT_ID, SECRET]

    def _token(self, headers, form):
        self.forms.append(form)
        if not self._is_client(headers, form):
            return 401, {"error": "invalid_client"}
        query = self._codes.get(form["code"]) if self.reuses_codes else self._codes.pop(form["code"], None)
        verifier = form.get("code_verifier")
        challenge = verifier and urlsafe_b64encode(sha256(verifier.encode()).digest()).decode().rstrip("=")
        if not query or (query["redirect_uri"], query.get("code_challenge")) != (form["redirect_uri"], challenge):
            return 400, {"error": "invalid_grant"}
        claims = {"iss": ISSUER, "aud": CLIENT_ID, "sub": "u1", "name": "ada", "nonce": query["nonce"]}
        claims |= {"exp": int(BEGAN_UTC + self.clock.now) + 60, **self.claims}
        claims = {name: value for name, value in claims.items() if value is not None}
        return 200, {"id_token": jwt.encode(claims, self.key, self.algorithm), "access_token": "access"}


class _Connection(Protocol):
    def __init__(self, provider):
        self._provider, self._data = provider, b""

    def dataReceived(self, data):
        self._data += data
        head, separator, body = self._data.decode().partition("\r\n\r\n")
        first, *lines = head.split("\r\n")
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
        if separator and len(body) == int(headers.get("content-length", 0)):
            self._data = b""
            response = self._provider.respond(first.split()[1], headers, body)
            self._provider.clock.callLater(self._provider.delay, self.transport.write, response)
