"""
The authorization code flow of OpenID Connect, with PKCE.

A null value in C{userinfo} replaces no claim of the ID token. If C{userinfo} is signed, the signature is verified.

Source: OpenID Connect Core 1.0, section 3.1; RP-Initiated Logout 1.0; RFC 7636; Consul's documentation of the OIDC auth
method.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import NoReturn
from urllib.parse import urlencode, urlsplit

import jwt
from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from zope.interface import implementer

from txconsul.door.acl_context import LoginIdentity
from txconsul.errors import InvalidRequest, PermissionDenied, RequestRefused, invalid_as
from txconsul.interfaces import IAuthMethod
from txconsul.language.go.quote import quote
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.auth_methods import CALL_SECONDS_MAX
from txconsul.providers.identity_schema import IdentitySchema
from txconsul.providers.jwt_claims import ClaimMapper, check_audience, check_issuer, check_oidc_times
from txconsul.providers.oidc.exchange_queue import ExchangeQueue
from txconsul.providers.oidc.provider import OpenIDProvider, ProviderMetadata
from txconsul.providers.oidc.settings import read_settings
from txconsul.providers.oidc.states import challenge_of, decrypt_state, encrypt_state, nonce_of, verifier_of
from txconsul.records.acl.oidc import LOGIN_SECONDS, ACLOIDCAuthURLParams, ACLOIDCCallbackParams, PendingLogin
from txconsul.records.codec import json
from txconsul.records.secrets import same_secret
from txconsul.system.throttled_log import ThrottledLog

#: The most bytes of C{Meta} as JSON. It is part of the state, and so of URLs.
META_BYTES_MAX = 1024
#: The most characters of a redirect URI that an error repeats.
_URI_CHARACTERS_MAX = 200
#: Claims of the ID token that userinfo cannot replace.
_VALIDATED_CLAIMS = frozenset({"iss", "sub", "aud", "azp", "exp", "nbf", "iat", "nonce"})


def _refusal(reason: str) -> PermissionDenied:
    return PermissionDenied(f"Permission denied: {reason}")


def _with_query(url: str, parameters: Mapping[str, str]) -> str:
    """Add the parameters that are not empty to those that a URL has."""
    parts, added = urlsplit(url), urlencode({name: value for name, value in parameters.items() if value})
    return parts._replace(query=f"{parts.query}&{added}" if parts.query else added).geturl()


@implementer(IAuthMethod)
class OIDCMethod:
    """
    One auth method of this type. See L{txconsul.door.acl_context.BrowserLogin} for its steps.

    @raise InvalidRequest: the configuration is invalid.
    """

    def __init__(self, config: Mapping[str, object], context: AuthMethodContext) -> None:
        self._settings = settings = read_settings(config)
        self._name, self._now, self._clock = context.name, context.now, context.network.clock
        self._mapper = ClaimMapper(settings.claim_mappings, settings.list_claim_mappings)
        self.fields, self.variables = self._mapper.fields, self._mapper.variables
        self._schema = IdentitySchema(self.fields, self.variables)
        self._provider = OpenIDProvider(settings, context)
        self._exchanges = ExchangeQueue(self._clock)
        self._log = ThrottledLog(self._clock, "txconsul.acl")

    async def check(self) -> None:
        """Fetch the provider's metadata and keys. @raise InvalidRequest: that has failed."""
        with invalid_as("error checking OIDCDiscoveryURL"):
            await self._provider.keys.fetch((await self._provider.metadata()).keys)

    async def identify(self, token: str) -> NoReturn:
        """Refuse a bearer token. An ID token that was issued for another login must not give access."""
        raise InvalidRequest("an auth method of the type oidc takes no bearer token: use login -type=oidc")

    async def probe(self) -> None:
        await self._provider.metadata()

    # ---- the first request ----

    async def auth_url(self, key: bytes, id: str, params: ACLOIDCAuthURLParams) -> str:
        settings, uri = self._settings, params.redirect_uri
        if not settings.allows_redirect(uri):
            raise _refusal(
                f"unauthorized redirect_uri: {quote(uri[:_URI_CHARACTERS_MAX])} is not in AllowedRedirectURIs"
            )
        if len(json.encode(params.meta)) > META_BYTES_MAX:
            raise InvalidRequest(f"Meta has more than {META_BYTES_MAX} bytes")
        with invalid_as("the request to the OIDC provider failed"):
            metadata = await self._provider.metadata()
        login = PendingLogin(id, int(self._now()) + LOGIN_SECONDS, uri, params.meta)
        parameters = {
            "response_type": "code",
            "client_id": settings.client_id,
            "redirect_uri": uri,
            "scope": " ".join(dict.fromkeys(("openid", *settings.scopes))),
            "acr_values": " ".join(settings.acr_values),
            "state": encrypt_state(key, login, params.client_nonce),
            "nonce": nonce_of(key, login),
        }
        if settings.use_pkce is not False:
            parameters |= {"code_challenge": challenge_of(verifier_of(key, login)), "code_challenge_method": "S256"}
        return _with_query(metadata.authorization, parameters)

    # ---- the second request ----

    def read_state(self, key: bytes, params: ACLOIDCCallbackParams) -> PendingLogin:
        login = decrypt_state(key, params.state, params.client_nonce)
        if login is None:
            raise _refusal(
                "the state is not of a login with this auth method and ClientNonce, or the method has changed"
            )
        if login.expires < self._now():
            raise _refusal(f"the state has expired: a login must be finished within {LOGIN_SECONDS // 60} minutes")
        return login

    async def redeem(self, key: bytes, login: PendingLogin, code: str, source: str) -> tuple[LoginIdentity, str]:
        if not code:
            raise _refusal("the callback has no code")
        exchange = Deferred.fromCoroutine(self._exchanges.run(source, partial(self._redeem, key, login, code)))
        try:
            return await exchange.addTimeout(CALL_SECONDS_MAX, self._clock)
        except DeferredTimeout:
            raise InvalidRequest(f"the login at the OIDC provider took more than {CALL_SECONDS_MAX:g} s") from None
        except RequestRefused as error:
            text = "A login with OIDC failed: method={method} from={source} error={error}"
            self._log.warn(source, text, method=self._name, source=source, error=error)
            raise

    async def _redeem(self, key: bytes, login: PendingLogin, code: str) -> tuple[LoginIdentity, str]:
        settings = self._settings
        with invalid_as("the request to the OIDC provider failed"):
            metadata = await self._provider.metadata()
        form = {"grant_type": "authorization_code", "code": code, "redirect_uri": login.redirect_uri}
        if settings.use_pkce is not False:
            form["code_verifier"] = verifier_of(key, login)
        id_token, access_token = await self._provider.exchange(metadata, form, login.id)
        claims = await self._verified_claims(metadata, id_token)
        try:
            self._validate(claims, nonce_of(key, login))
        except InvalidRequest as error:
            raise _refusal(f"the ID token is not valid: {error}") from None
        userinfo = await self._userinfo(metadata, access_token, claims["sub"])
        claims |= {
            name: value for name, value in userinfo.items() if value is not None and name not in _VALIDATED_CLAIMS
        }
        if settings.verbose_logging:
            text = "Claims of a login with OIDC: method={method} claims={claims}"
            self._log.logger.debug(text, method=self._name, claims=json.encode(claims).decode())
        return self._schema.identity(self._mapper.values(claims)), self._logout_url(metadata, id_token)

    async def _verified_claims(self, metadata: ProviderMetadata, id_token: str) -> dict[str, object]:
        allowed = self._settings.algorithms or metadata.algorithms
        try:
            algorithm = jwt.get_unverified_header(id_token).get("alg")
        except jwt.PyJWTError, ValueError:
            raise _refusal("the ID token is not a signed JWT") from None
        if algorithm not in allowed:
            where = "JWTSupportedAlgs" if self._settings.algorithms else "the provider's metadata, or not supported"
            raise _refusal(f"the ID token's algorithm {quote(str(algorithm)[:20])} is not in {where}")
        claims = await self._provider.verify(metadata, id_token, allowed)
        if claims is None:
            raise _refusal("the ID token's signature is not from a key of the provider")
        return claims

    def _validate(self, claims: Mapping[str, object], nonce: str) -> None:
        settings = self._settings
        check_issuer(claims, settings.issuer)
        check_oidc_times(claims, self._now())
        audience = claims.get("aud")
        audiences = audience if isinstance(audience, list) else [audience]
        if settings.client_id not in audiences or claims.get("azp") not in (None, settings.client_id):
            raise InvalidRequest("its audience (aud, azp) is not OIDCClientID")
        check_audience(claims, settings.bound_audiences, strict=False)
        if not same_secret(nonce, str(claims.get("nonce"))):
            raise InvalidRequest("its nonce is not that of this login")
        if not claims.get("sub"):
            raise InvalidRequest("it has no subject (sub)")

    async def _userinfo(self, metadata: ProviderMetadata, access_token: str, subject: object) -> Mapping[str, object]:
        """Fetch the user's further claims. If the request fails, return none: the login continues, as in Consul."""
        try:
            return (
                await self._provider.userinfo(metadata, access_token, subject)
                if metadata.userinfo and access_token
                else {}
            )
        except InvalidRequest as error:
            text = "A login with OIDC has only the claims of its ID token: method={method} error={error}"
            self._log.warn(self._name, text, method=self._name, error=error)
            return {}

    def _logout_url(self, metadata: ProviderMetadata, id_token: str) -> str:
        settings = self._settings
        if not (url := settings.logout_url or metadata.logout):
            text = "A logout will not end the session at the provider, which names no https URL for it: method={method}"
            self._log.info(self._name, text, method=self._name)
            return ""
        redirect_uri = next(iter(settings.post_logout_uris), "")
        return _with_query(url, {"id_token_hint": id_token, "post_logout_redirect_uri": redirect_uri})
