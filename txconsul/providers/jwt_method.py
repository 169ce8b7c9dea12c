"""
The auth method C{jwt}: a login with a JWT that is signed by a known key.

The keys are in the configuration, or fetched from a URL.

Source: Consul's documentation of the JWT auth method. Errors are in the words that Consul's clients see.
"""

from __future__ import annotations

from collections.abc import Mapping

import jwt
import msgspec
from twisted.internet.defer import Deferred
from zope.interface import implementer

from txconsul.errors import InvalidRequest, invalid_as
from txconsul.interfaces import IAuthMethod
from txconsul.net.shared_results import SharedResults
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.fetcher import TIMEOUT, Fetcher
from txconsul.providers.jwt_claims import ClaimMapper, check_audience, check_issuer, check_oidc_times, check_times
from txconsul.providers.jwt_keys import (
    PublicKey,
    PublishedKeys,
    discover,
    read_public_key,
    supported_algorithms,
    validate_algorithms,
    verify_signature,
    without_whitespace,
)
from txconsul.records.base import Record
from txconsul.records.weak_decode import read_config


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


@implementer(IAuthMethod)
class JWTMethod:
    """
    One auth method of this type.

    @raise InvalidRequest: the configuration is invalid.
    """

    def __init__(self, settings: Mapping[str, object], context: AuthMethodContext) -> None:
        config = self._config = read_config(_Config, settings).valid(refuse_unknown=True)
        key_sources = [config.jwt_validation_pub_keys, config.jwks_url, config.oidc_discovery_url]
        if sum(map(bool, key_sources)) != 1:
            raise InvalidRequest(
                "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\""
            )
        if config.jwks_ca_cert and not config.jwks_url:
            raise InvalidRequest("'JWKSCACert' should not be set unless 'JWKSURL' is set")
        if config.oidc_discovery_ca_cert and not config.oidc_discovery_url:
            raise InvalidRequest("'OIDCDiscoveryCACert' should not be set unless 'OIDCDiscoveryURL' is set")
        self._keys: list[PublicKey] = []
        for number, pem in enumerate(config.jwt_validation_pub_keys):
            with invalid_as(f"error parsing public key JWTValidationPubKeys[{number}]"):
                self._keys.append(read_public_key(pem))
        validate_algorithms(config.jwt_supported_algs)
        self._mapper = ClaimMapper(config.claim_mappings, config.list_claim_mappings)
        self.fields, self.variables = self._mapper.fields, self._mapper.variables
        self._now = context.now
        authority = config.jwks_ca_cert or config.oidc_discovery_ca_cert
        self._fetcher = Fetcher(context.network, authority, context.environment)
        self._published = PublishedKeys(self._fetcher, context.network.clock)
        self._discovery: SharedResults[Mapping[str, object]] = SharedResults(
            context.network.clock, lambda _: 0, 2 * TIMEOUT
        )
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
                await self._published.fetch(await self._find_key_set())

    async def identify(self, token: str) -> dict[str, object]:
        """
        Validate a token, and return the claims that it has. So C{"name" in value} tests whether a claim is present.

        @raise InvalidRequest: the token is invalid.
        """
        token = without_whitespace(token)
        if not token:
            raise InvalidRequest("missing jwt")
        try:
            header = jwt.get_unverified_header(token)
        except (jwt.PyJWTError, UnicodeError) as error:
            raise InvalidRequest(f"error parsing token: {error}") from None
        config = self._config
        claims = await self._verified_claims(token, header)
        now = self._now()
        if self._issuer:
            check_issuer(claims, self._issuer)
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
        return self._mapper.values(claims)

    async def _verified_claims(self, token: str, header: dict[str, object]) -> dict[str, object]:
        if self._keys:
            claims = verify_signature(token, header, self._keys)
            if claims is None:
                raise InvalidRequest("no known key successfully validated the token signature")
            return claims
        key_set = await self._find_key_set()
        claims = await self._published.verify(key_set, token, self._allowed)
        if claims is None:
            raise InvalidRequest("error verifying token: failed to verify id token signature")
        return claims

    async def _find_key_set(self) -> str:
        """Return the URL of the keys. With OIDC discovery, the first call also finds the issuer and its algorithms."""
        if not self._key_set:
            issuer = self._config.oidc_discovery_url
            metadata = await self._discovery.get(None, lambda: Deferred.fromCoroutine(discover(self._fetcher, issuer)))
            self._issuer, self._key_set = issuer, str(metadata["jwks_uri"])
            published = supported_algorithms(metadata, with_secret=False)
            self._allowed = self._config.jwt_supported_algs or published or ("RS256",)
        return self._key_set
