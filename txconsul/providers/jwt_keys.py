"""
The keys that sign JWTs: from a configuration, from a key set, or from an OpenID provider.

Source: RFC 7515, RFC 7517; OpenID Connect Discovery 1.0. Errors are in the words that Consul's clients see.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

import jwt
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from txconsul.codec import json
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.providers.fetcher import Fetcher

#: Valid values of C{JWTSupportedAlgs}.
_ALGORITHMS = frozenset({f"{family}{bits}" for family in ("RS", "ES", "PS") for bits in (256, 384, 512)})
PublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey
#: The signature algorithms of each type of key.
_KEY_ALGORITHMS: tuple[tuple[type, list[str]], ...] = (
    (rsa.RSAPublicKey, ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]),
    (ec.EllipticCurvePublicKey, ["ES256", "ES384", "ES512"]),
    (ed25519.Ed25519PublicKey, ["EdDSA"]),
)
_PEM = re.compile(rb"-----BEGIN ([A-Z ]+)-----.*?-----END \1-----", re.DOTALL)
#: Keys that are read from a key set.
_KEYS_MAX = 100
_SIGNATURES = jwt.PyJWS()


def read_public_key(pem: str) -> PublicKey:
    """Read a public key or a certificate. @raise InvalidRequest: it is neither."""
    block = _PEM.search(pem.encode("utf-8", "surrogateescape"))
    if block is not None:
        try:
            if block[1] == b"CERTIFICATE":
                key: object = x509.load_pem_x509_certificate(block[0]).public_key()
            else:
                key = load_pem_public_key(block[0])
        except (ValueError, TypeError, UnsupportedAlgorithm) as error:
            raise InvalidRequest(str(error)) from None
        if isinstance(key, PublicKey):
            return key
    raise InvalidRequest("data does not contain any valid RSA, ECDSA, or ED25519 public keys")


def _algorithms_of(key: object) -> list[str]:
    return next((names for kind, names in _KEY_ALGORITHMS if isinstance(key, kind)), [])


def supported_algorithms(metadata: Mapping[str, object]) -> tuple[str, ...]:
    """The signature algorithms of an OpenID provider that are supported here."""
    algorithms = metadata.get("id_token_signing_alg_values_supported")
    known = {name for _, names in _KEY_ALGORITHMS for name in names}
    return tuple([algorithm for algorithm in algorithms if algorithm in known]) if isinstance(algorithms, list) else ()


def verify_signature(token: str, keys: list[PublicKey], allowed: tuple[str, ...] = ()) -> dict[str, object] | None:
    """
    The claims of a token, if its signature is valid for one of the keys; None otherwise.

    @param allowed: signature algorithms; empty for any.
    """
    for key in keys:
        algorithms = [name for name in _algorithms_of(key) if not allowed or name in allowed]
        try:
            payload = _SIGNATURES.decode(token, key, algorithms=algorithms)
        except (jwt.PyJWTError, ValueError, TypeError):
            continue
        claims = json.parse(payload)
        return claims if isinstance(claims, dict) else None
    return None


def validate_algorithms(names: Iterable[str]) -> None:
    """@raise InvalidRequest: one is not a valid value of C{JWTSupportedAlgs}."""
    for name in names:
        if name not in _ALGORITHMS:
            raise InvalidRequest(f"Invalid supported algorithm: {name}")


async def discover(fetcher: Fetcher, issuer: str) -> Mapping[str, object]:
    """
    Fetch the metadata of an OpenID provider. Its C{jwks_uri} is a string.

    @raise InvalidRequest: that has failed, or it is the metadata of another issuer.
    """
    document = await fetcher.document(f"{issuer.rstrip('/')}/.well-known/openid-configuration")
    metadata = document if isinstance(document, dict) else {"issuer": ""}
    if metadata.get("issuer") != issuer:
        raise InvalidRequest(
            "oidc: issuer did not match the issuer returned by provider,"
            f" expected {quote(issuer)} got {quote(str(metadata.get('issuer')))}"
        )
    if not isinstance(key_set := metadata.get("jwks_uri"), str) or not key_set:
        raise InvalidRequest("oidc: the provider names no keys")
    return metadata


class PublishedKeys:
    """The keys of a key set. They are fetched again for a token that none of them has signed."""

    def __init__(self, fetcher: Fetcher) -> None:
        self._fetcher = fetcher
        self._keys: list[PublicKey] = []

    async def verify(self, url: str, token: str, allowed: tuple[str, ...]) -> dict[str, object] | None:
        """
        See L{verify_signature}.

        @raise InvalidRequest: the keys cannot be fetched.
        """
        claims = verify_signature(token, self._keys, allowed)
        if claims is None:
            await self.fetch(url)
            claims = verify_signature(token, self._keys, allowed)
        return claims

    async def fetch(self, url: str) -> None:
        """@raise InvalidRequest: the keys cannot be fetched."""
        document = await self._fetcher.document(url)
        jwks = document.get("keys") if isinstance(document, dict) else None
        if not isinstance(jwks, list):
            raise InvalidRequest("oidc: failed to decode keys: there are none")
        keys = []
        for jwk in jwks[:_KEYS_MAX]:
            try:
                key = jwt.PyJWK(jwk).key
            except (jwt.PyJWTError, ValueError, TypeError, AttributeError):
                continue  # an unsupported type of key
            if _algorithms_of(key):
                keys.append(key)
        self._keys = keys
