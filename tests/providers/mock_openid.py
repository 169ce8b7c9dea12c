"""A small OpenID provider and Kubernetes API for simulated networks, with a switch for each quirk of real ones."""

import gzip
import json
import zlib
from base64 import b64decode, urlsafe_b64encode
from functools import cache
from hashlib import sha256
from itertools import count
from urllib.parse import parse_qsl, unquote_plus, urlsplit

import jwt
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from twisted.internet.protocol import Factory, Protocol

from tests.providers.jwt_keys import KEY
from txconsul.testing.memory_agent import BEGAN_UTC

ISSUER = "http://10.200.0.1:8080"
CLIENT_ID, SECRET = "txconsul", "a secret: +/&" + "s" * 51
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
EDWARDS_KEY = ed25519.Ed25519PrivateKey.generate()
#: The token with which the servers call the Kubernetes API, and that of a pod.
REVIEWER_TOKEN, POD_TOKEN = "the.reviewer.token", "the.pod.token"
_COMPRESSORS = {
    "gzip": gzip.compress,
    "GZIP": lambda data: gzip.compress(data[:5]) + gzip.compress(data[5:]),
    "deflate": zlib.compress,
    "identity": bytes,
}


@cache
def rsa_key(name="provider"):
    return rsa.generate_private_key(65537, 2048)


@cache
def _jwks():
    kinds = jwt.algorithms
    keys = [(kinds.RSAAlgorithm, rsa_key()), (kinds.ECAlgorithm, KEY), (kinds.OKPAlgorithm, EDWARDS_KEY)]
    return [json.loads(kind.to_jwk(key.public_key())) for kind, key in keys]


def query_of(url):
    return dict(parse_qsl(urlsplit(url).query))


class MockOpenID:
    """
    The ID token has the user's name, and C{userinfo} the groups.

    @ivar paths: of all requests so far; C{forms}: the bodies of those for tokens.
    @ivar claims: replace those of the ID token; None removes one.
    @ivar userinfo: replaces claims of userinfo; None is sent as null.
    @ivar userinfo_signer: the key and the algorithm that sign userinfo; None for JSON.
    @ivar more_metadata: is added to the metadata.
    @ivar key_fields: are added to each published key; C{other_keys} are published before them.
    @ivar responses: by path, a status, a document and optionally lines of the head, instead of the usual response.
        A document of bytes is sent as it is.
    @ivar secret_in: C{header} or C{body}.
    @ivar client_refusal: the response to a request without the right secret in that place.
    @ivar coding: the C{Content-Encoding} of all responses; in capitals, gzip in two parts.
    @ivar is_chunked: responses have no length.
    @ivar has_firewall: requests without a C{User-Agent} are refused.
    @ivar dropped: paths; for each, one request gets no response, and its connection is reset.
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
        self.claims, self.responses, self.dropped = {}, {}, []
        self.key, self.algorithm = rsa_key(), "RS256"
        self.secret_in, self.reuses_codes, self.delay = "header", False, 0.0
        self.userinfo, self.userinfo_signer, self.client_refusal = {}, None, (401, {"error": "invalid_client"})
        self.more_metadata, self.key_fields, self.other_keys = {}, {}, []
        self.coding, self.is_chunked, self.has_firewall = "", False, False

    def authorize(self, url):
        """Do what a user does at an auth URL. Return the fields of the callback."""
        query, code = query_of(url), f"code-{next(self._numbers)}"
        self._codes[code] = query
        return {"State": query["state"], "Code": code}

    def id_token(self, **more):
        """Sign a token for the user."""
        now = int(BEGAN_UTC + self.clock.now)
        claims = {"iss": ISSUER, "aud": CLIENT_ID, "sub": "u1", "name": "ada", "exp": now + 60, **more, **self.claims}
        claims = {name: value for name, value in claims.items() if value is not None}
        return jwt.encode(claims, self.key, self.algorithm, {"kid": "k"})

    def respond(self, path, headers, body):
        self.paths.append(path)
        status, document, *head = self.responses.get(path) or self._serve(path, headers, body)
        data = document if isinstance(document, bytes) else json.dumps(document).encode()
        if self.coding:
            data, head = _COMPRESSORS[self.coding](data), [*head, f"Content-Encoding: {self.coding}"]
        head.append("Transfer-Encoding: chunked" if self.is_chunked else f"Content-Length: {len(data)}")
        if self.is_chunked:
            data = b"%x\r\n%b\r\n0\r\n\r\n" % (len(data), data)
        return "\r\n".join([f"HTTP/1.1 {status} X", *head, "", ""]).encode() + data

    def _serve(self, path, headers, body):
        if self.has_firewall and not headers.get("user-agent"):
            return 403, b"blocked"
        if path == "/keys":
            return 200, {"keys": [*self.other_keys, *({**jwk, "kid": "k", **self.key_fields} for jwk in _jwks())]}
        if path == "/userinfo":
            return self._userinfo() if headers["authorization"] == "Bearer access" else (401, {})
        if path.startswith("/api"):
            return self._kubernetes(body) if headers["authorization"] == f"Bearer {REVIEWER_TOKEN}" else (401, {})
        if path == "/token":
            return self._token(headers, dict(parse_qsl(body)))
        return 200, self.metadata | self.more_metadata

    def _userinfo(self):
        claims = {"sub": "u1", "groups": ["staff"], **self.userinfo}
        if self.userinfo_signer is None:
            return 200, claims
        token = jwt.PyJWS().encode(json.dumps(claims).encode(), *self.userinfo_signer)
        return 200, f"{token}\n".encode(), "Content-Type: Application/JWT; charset=utf-8"

    def _kubernetes(self, review):
        if not review:
            return 200, {"metadata": {"annotations": None}}
        user = {"username": "system:serviceaccount:staff:ada", "uid": "u1"}
        return 201, {"status": {"authenticated": json.loads(review)["spec"]["token"] == POD_TOKEN, "user": user}}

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
            return self.client_refusal
        query = self._codes.get(form["code"]) if self.reuses_codes else self._codes.pop(form["code"], None)
        verifier = form.get("code_verifier")
        challenge = verifier and urlsafe_b64encode(sha256(verifier.encode()).digest(), padded=False).decode()
        if not query or (query["redirect_uri"], query.get("code_challenge")) != (form["redirect_uri"], challenge):
            return 400, {"error": "invalid_grant"}
        return 200, {"id_token": self.id_token(nonce=query["nonce"]), "access_token": "access"}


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
            response = self._provider.respond(path := first.split()[1], headers, body)
            if path in self._provider.dropped:
                self._provider.dropped.remove(path)
                self.transport.abortConnection()
                return
            self._provider.clock.callLater(self._provider.delay, self.transport.write, response)
