"""
The auth method C{jwt}: a login with a JWT that is signed by a known key.

The keys are in the configuration, or fetched from a URL.

Source: RFC 7515, RFC 7517; Consul's documentation of the JWT auth method. Errors are in the words that Consul's clients
see.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

import jwt
import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from zope.interface import implementer

from txconsul.codec import json
from txconsul.errors import InvalidRequest, invalid_as
from txconsul.interfaces import IAuthMethod
from txconsul.language.go.quote import quote
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.fetcher import Fetcher
from txconsul.providers.jwt_claims import check_audience, check_oidc_times, check_times, map_claims, map_list_claims
from txconsul.records.base import Record

#: Valid values of C{JWTSupportedAlgs}.
_ALGORITHMS = frozenset({f"{family}{bits}" for family in ("RS", "ES", "PS") for bits in (256, 384, 512)})
_PublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey
#: The signature algorithms of each type of key.
_KEY_ALGORITHMS: tuple[tuple[type, list[str]], ...] = (
    (rsa.RSAPublicKey, ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]),
    (ec.EllipticCurvePublicKey, ["ES256", "ES384", "ES512"]),
    (ed25519.Ed25519PublicKey, ["EdDSA"]),
)
_PEM = re.compile(rb"-----BEGIN ([A-Z ]+)-----.*?-----END \1-----", re.DOTALL)
#: Issuers with a second name: Google omits the scheme in some tokens.
_ISSUER_ALIASES = {"https://accounts.google.com": "accounts.google.com"}
#: Keys that are read from a key set.
_KEYS_MAX = 100


class _Config(Record, frozen=True):
    bound_audiences: tuple[str, ...] = ()
    bound_issuer: str = ""
    claim_mappings: dict[str, str] = msgspec.field(default_factory=dict)
    clock_skew_leeway: int = 0
    expiration_leeway: int = 0
    jwks_ca_cert: str = msgspec.field(name="JWKSCACert", default="")
    jwks_url: str = msgspec.field(name="JWKSURL", default="")
    jwt_supported_algs: tuple[str, ...] = ()
    jwt_validation_pub_keys: tuple[str, ...] = ()
    list_claim_mappings: dict[str, str] = msgspec.field(default_factory=dict)
    not_before_leeway: int = 0
    oidc_discovery_ca_cert: str = msgspec.field(name="OIDCDiscoveryCACert", default="")
    oidc_discovery_url: str = msgspec.field(name="OIDCDiscoveryURL", default="")


def _public_key(pem: str) -> _PublicKey:
    block = _PEM.search(pem.encode("utf-8", "surrogateescape"))
    if block is not None:
        try:
            if block[1] == b"CERTIFICATE":
                key: object = x509.load_pem_x509_certificate(block[0]).public_key()
            else:
                key = load_pem_public_key(block[0])
        except (ValueError, TypeError, UnsupportedAlgorithm) as error:
            raise InvalidRequest(str(error)) from None
        if isinstance(key, _PublicKey):
            return key
    raise InvalidRequest("data does not contain any valid RSA, ECDSA, or ED25519 public keys")


def _algorithms_of(key: object) -> list[str]:
    return next((names for kind, names in _KEY_ALGORITHMS if isinstance(key, kind)), [])


def _supported_algorithms(metadata: object) -> tuple[str, ...]:
    """The signature algorithms of an OpenID provider that are supported here."""
    algorithms = metadata.get("id_token_signing_alg_values_supported") if isinstance(metadata, dict) else None
    known = {name for _, names in _KEY_ALGORITHMS for name in names}
    return tuple([algorithm for algorithm in algorithms if algorithm in known]) if isinstance(algorithms, list) else ()


def _verify(token: str, keys: list[_PublicKey], allowed: tuple[str, ...] = ()) -> dict[str, object] | None:
    """
    The claims of a token, if its signature is valid for one of the keys; None otherwise.

    @param allowed: signature algorithms; empty for any.
    """
    for key in keys:
        algorithms = [name for name in _algorithms_of(key) if not allowed or name in allowed]
        try:
            payload = jwt.PyJWS().decode(token, key, algorithms=algorithms)
        except (jwt.PyJWTError, ValueError, TypeError):
            continue
        claims = json.parse(payload)
        return claims if isinstance(claims, dict) else None
    return None


@implementer(IAuthMethod)
class JWTMethod:
    """
    One auth method of this type.

    @raise InvalidRequest: the configuration is invalid.
    """

    def __init__(self, settings: Mapping[str, object], context: AuthMethodContext) -> None:
        try:
            config = self._config = json.from_json(_Config, settings, strict=True)
        except json.BadJSON as error:
            raise InvalidRequest(f"error decoding config: {error}") from None
        key_sources = [config.jwt_validation_pub_keys, config.jwks_url, config.oidc_discovery_url]
        if sum(map(bool, key_sources)) != 1:
            raise InvalidRequest(
                "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\""
            )
        if config.jwks_ca_cert and not config.jwks_url:
            raise InvalidRequest("'JWKSCACert' should not be set unless 'JWKSURL' is set")
        if config.oidc_discovery_ca_cert and not config.oidc_discovery_url:
            raise InvalidRequest("'OIDCDiscoveryCACert' should not be set unless 'OIDCDiscoveryURL' is set")
        self._keys: list[_PublicKey] = []
        for number, pem in enumerate(config.jwt_validation_pub_keys):
            with invalid_as(f"error parsing public key JWTValidationPubKeys[{number}]"):
                self._keys.append(_public_key(pem))
        for name in config.jwt_supported_algs:
            if name not in _ALGORITHMS:
                raise InvalidRequest(f"Invalid supported algorithm: {name}")
        for field, mappings in (
            ("ClaimMappings", config.claim_mappings),
            ("ListClaimMappings", config.list_claim_mappings),
        ):
            targets = list(mappings.values())
            duplicate = next((target for target in targets if targets.count(target) > 1), None)
            if duplicate is not None:
                raise InvalidRequest(f"{field} contains multiple mappings for key {quote(duplicate)}")
        self.fields = {"value": dict[str, str], "list": dict[str, list[str]]}
        self.variables = [f"value.{name}" for name in config.claim_mappings.values()]
        self._now = context.now
        authority = config.jwks_ca_cert or config.oidc_discovery_ca_cert
        self._fetcher = Fetcher(context.network, authority, context.environment)
        self._key_set, self._issuer = config.jwks_url, config.bound_issuer
        #: Accepted signature algorithms; empty for any.
        self._allowed = config.jwt_supported_algs

    async def check(self) -> None:
        """
        Fetch the keys, if they are not in the configuration.

        @raise InvalidRequest: they cannot be fetched.
        """
        config = self._config
        where = "OIDCDiscoveryURL" if config.oidc_discovery_url else "JWKSURL"
        if not self._keys:
            with invalid_as(f"error checking {where}"):
                await self._fetch_keys()

    async def identify(self, token: str) -> dict[str, object]:
        """
        Validate a token, and return the claims that it has. So C{"name" in value} tests whether a claim is present.

        @raise InvalidRequest: the token is invalid.
        """
        if not token:
            raise InvalidRequest("missing jwt")
        try:
            jwt.get_unverified_header(token)
        except jwt.PyJWTError as error:
            raise InvalidRequest(f"error parsing token: {error}") from None
        config = self._config
        claims = await self._verified_claims(token)
        now = self._now()
        if self._issuer and claims.get("iss") not in (self._issuer, _ISSUER_ALIASES.get(self._issuer)):
            raise InvalidRequest(
                "error validating claims: go-jose/go-jose/jwt: validation failed, invalid issuer claim (iss)"
            )
        if config.oidc_discovery_url:
            check_oidc_times(claims, now)
        else:
            check_times(
                claims,
                now,
                expiration=config.expiration_leeway,
                not_before=config.not_before_leeway,
                skew=config.clock_skew_leeway,
            )
        check_audience(claims, config.bound_audiences, strict=not config.oidc_discovery_url)
        return {
            "value": map_claims(claims, config.claim_mappings),
            "list": map_list_claims(claims, config.list_claim_mappings),
        }

    async def _verified_claims(self, token: str) -> dict[str, object]:
        if self._config.jwt_validation_pub_keys:
            claims = _verify(token, self._keys)
            if claims is None:
                raise InvalidRequest("no known key successfully validated the token signature")
            return claims
        claims = _verify(token, self._keys, self._allowed)
        if claims is None:  # the keys may have changed
            await self._fetch_keys()
            claims = _verify(token, self._keys, self._allowed)
        if claims is None:
            raise InvalidRequest("error verifying token: failed to verify id token signature")
        return claims

    async def _fetch_keys(self) -> None:
        """Fetch the keys, and with OIDC discovery first their URL."""
        base = self._config.oidc_discovery_url
        if base and not self._key_set:
            metadata = await self._fetcher.document(f"{base.rstrip('/')}/.well-known/openid-configuration")
            issuer, where = (
                (metadata.get("issuer"), metadata.get("jwks_uri")) if isinstance(metadata, dict) else ("", "")
            )
            if issuer != base:
                raise InvalidRequest(
                    "oidc: issuer did not match the issuer returned by provider,"
                    f" expected {quote(base)} got {quote(str(issuer))}"
                )
            if not isinstance(where, str) or not where:
                raise InvalidRequest("oidc: the provider names no keys")
            self._issuer, self._key_set = base, where
            self._allowed = self._config.jwt_supported_algs or _supported_algorithms(metadata) or ("RS256",)
        document = await self._fetcher.document(self._key_set)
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
