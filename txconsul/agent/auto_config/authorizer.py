"""
Decides whether a JWT permits the configuration of a node: C{auto_config.authorization.static}.

Errors are in the words that Consul's agents log.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from txconsul.configuration.sections.auto_config import AutoConfigAuthorization
from txconsul.door.acl_context import LoginIdentity
from txconsul.errors import InvalidRequest, PermissionDenied, TxconsulError, invalid_as
from txconsul.interfaces import INetwork
from txconsul.language.duration import SECOND
from txconsul.language.go.quote import quote
from txconsul.language.query_template import interpolate
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.auth_methods import VerifiedMethod
from txconsul.providers.factories import JWTFactory
from txconsul.records.filter import Filter, compile_filter

#: A node's name becomes part of claim assertions and of ACL rules, so it must not have any of their syntax.
_NODE_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,255}")
_KEY = "auto_config.authorization.static"


class StaticAuthorizer:
    """Verifies JWTs as an auth method of type C{jwt} does, and then the claim assertions."""

    def __init__(
        self,
        settings: AutoConfigAuthorization,
        network: INetwork,
        now: Callable[[], float],
        environment: Mapping[str, str],
    ) -> None:
        """
        See L{AuthMethodContext} for the parameters. Keys are fetched only for the first request.

        @raise InvalidRequest: the settings are invalid.
        """
        context = AuthMethodContext(name="auto_config", network=network, now=now, environment=environment)
        self._assertions = settings.claim_assertions
        with invalid_as(f"{_KEY} has invalid configuration"):
            self._method = VerifiedMethod(JWTFactory(), _method_config(settings), context)
        for assertion in self._assertions:
            try:
                _compile(assertion, "fake", self._method.empty_identity())
            except TxconsulError as error:
                raise InvalidRequest(f"{_KEY}.claim_assertion {quote(assertion)} is invalid: {error}") from None

    async def authorize(self, jwt: str, node: str) -> None:
        """
        @raise InvalidRequest: no node may have this name.
        @raise PermissionDenied: the JWT is not valid, or not for this node.
        """
        try:
            identity = await self._method.identify(jwt)
        except TxconsulError as error:
            raise PermissionDenied(f"Permission denied: Failed JWT authorization: {error}") from None
        if not _NODE_NAME.fullmatch(node):
            raise InvalidRequest(
                f"Invalid request field. node = {quote(node[:256])}: a name has 1 to 256 letters, digits, '.', '-' and"
                " '_', and does not start with '.' or '-'"
            )
        for assertion in self._assertions:
            if not _compile(assertion, node, identity).select([identity.fields]):
                raise PermissionDenied("Permission denied: Failed JWT claim assertion")


def _compile(assertion: str, node: str, identity: LoginIdentity) -> Filter:
    """Fill in the variables, in lower case as in binding rules. Segments and partitions are Consul Enterprise's."""
    expression = interpolate(assertion, {"node": node.lower(), "segment": "", "partition": ""})
    return compile_filter(expression, type(identity.fields))


def _method_config(settings: AutoConfigAuthorization) -> dict[str, object]:
    """The same settings for an auth method of type C{jwt}."""
    return {
        "BoundAudiences": list(settings.bound_audiences),
        "BoundIssuer": settings.bound_issuer,
        "ClaimMappings": dict(settings.claim_mappings),
        "ClockSkewLeeway": round(settings.clock_skew_leeway * SECOND),
        "ExpirationLeeway": round(settings.expiration_leeway * SECOND),
        "JWKSCACert": settings.jwks_ca_cert,
        "JWKSURL": settings.jwks_url,
        "JWTSupportedAlgs": list(settings.jwt_supported_algs),
        "JWTValidationPubKeys": list(settings.jwt_validation_pub_keys),
        "ListClaimMappings": dict(settings.list_claim_mappings),
        "NotBeforeLeeway": round(settings.not_before_leeway * SECOND),
        "OIDCDiscoveryCACert": settings.oidc_discovery_ca_cert,
        "OIDCDiscoveryURL": settings.oidc_discovery_url,
    }
