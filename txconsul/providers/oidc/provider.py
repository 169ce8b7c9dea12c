"""
The requests to an OpenID provider: for its metadata, its keys, an ID token, and a user's further claims.

Source: OpenID Connect Core 1.0, sections 3.1.3, 5.3 and 9; RFC 6749, sections 2.3.1 and 5; RFC 7523.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import quote_plus, urlencode

import jwt
from twisted.internet.defer import Deferred

from txconsul.codec import json
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.language.go.quote import quote
from txconsul.net.http.client import same_host
from txconsul.net.shared_results import SharedResults
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.fetcher import ErrorResponse, Fetcher
from txconsul.providers.jwt_keys import PublishedKeys, discover
from txconsul.providers.oidc.settings import OIDCSettings, is_url, read_private_key
from txconsul.records.acl.requests import HIDDEN

#: Seconds for each request.
REQUEST_SECONDS = 10.0
#: Seconds for which the metadata is used again, or the error of the request for it.
METADATA_SECONDS = 10.0
#: Seconds for which a client assertion is valid.
_ASSERTION_SECONDS = 300
#: The most characters of a provider's error that are passed on.
_ERROR_CHARACTERS_MAX = 300


class ProviderURLs(NamedTuple):
    """From a provider's metadata. The last two may be empty."""

    authorization: str
    token: str
    keys: str
    userinfo: str
    logout: str


class _ClientRefused(InvalidRequest):
    """The provider does not accept the credentials of the auth method."""


class OpenIDProvider:
    """
    The provider of one auth method. Clients without a token see the errors, so these have no secrets.

    @raise InvalidRequest: the CA certificate or the private key is invalid.
    """

    def __init__(self, settings: OIDCSettings, context: AuthMethodContext) -> None:
        self._settings = settings
        self._now = context.now
        self._private_key = None if settings.assertion is None else read_private_key(settings.assertion)
        self._fetcher = Fetcher(context.network, settings.ca_cert, context.environment, REQUEST_SECONDS)
        self.keys = PublishedKeys(self._fetcher)
        self._metadata: SharedResults[ProviderURLs | str] = SharedResults(
            context.network.clock, lambda _: METADATA_SECONDS, 2 * REQUEST_SECONDS
        )
        #: Whether the provider has last accepted the client secret in the body, and not in a header.
        self._secret_in_body = False

    async def urls(self) -> ProviderURLs:
        """All callers share one request in L{METADATA_SECONDS}. @raise InvalidRequest: it has failed."""
        urls = await self._metadata.get(None, lambda: Deferred.fromCoroutine(self._urls_or_error()))
        if isinstance(urls, str):
            raise InvalidRequest(urls)
        return urls

    async def _urls_or_error(self) -> ProviderURLs | str:
        try:
            metadata = await discover(self._fetcher, self._settings.issuer)
        except InvalidRequest as error:
            return self._describe(error)
        schemes = ("https",) if is_url(self._settings.issuer, "https") else ("https", "http")
        required = ("authorization_endpoint", "token_endpoint", "jwks_uri")
        for name in required:
            if not is_url(metadata.get(name), *schemes):
                return f"oidc: the provider's {name} is not an {' or '.join(schemes)} URL"
        userinfo, logout = metadata.get("userinfo_endpoint"), metadata.get("end_session_endpoint")
        return ProviderURLs._make(
            [
                *(str(metadata[name]) for name in required),
                str(userinfo) if is_url(userinfo, *schemes) else "",
                str(logout) if is_url(logout, "https") else "",
            ]
        )

    async def exchange(self, urls: ProviderURLs, form: Mapping[str, str], id: str) -> tuple[str, str]:
        """
        Exchange a code for the ID token and the access token. The latter may be empty.

        @param id: that of the login.
        @raise PermissionDenied: the provider refuses the code.
        @raise InvalidRequest: it fails, or refuses the credentials of the auth method.
        """
        if self._private_key is not None:
            return await self._request_tokens(urls.token, {**form, **self._assertion_fields(id)}, {})
        # Each client is registered with one way to send its secret, and the metadata does not say which.
        in_body = self._secret_in_body
        try:
            return await self._exchange_with_secret(urls.token, form, in_body)
        except _ClientRefused:
            tokens = await self._exchange_with_secret(urls.token, form, not in_body)
        self._secret_in_body = not in_body
        return tokens

    async def _exchange_with_secret(self, url: str, form: Mapping[str, str], in_body: bool) -> tuple[str, str]:
        client, secret = self._settings.client_id, self._settings.client_secret
        if in_body:
            return await self._request_tokens(url, {**form, "client_id": client, "client_secret": secret}, {})
        return await self._request_tokens(url, form, {"Authorization": f"Basic {self._basic_credentials()}"})

    def _basic_credentials(self) -> str:
        settings = self._settings
        return b64encode(f"{quote_plus(settings.client_id)}:{quote_plus(settings.client_secret)}".encode()).decode()

    def _assertion_fields(self, id: str) -> dict[str, str]:
        settings, now = self._settings, self._now()
        assert settings.assertion is not None and self._private_key is not None
        audience = settings.assertion.audience or (settings.issuer,)
        claims = {
            "iss": settings.client_id,
            "sub": settings.client_id,
            "aud": audience[0] if len(audience) == 1 else audience,
            "jti": f"{id}-{now:.6f}",
            "iat": int(now),
            "exp": int(now) + _ASSERTION_SECONDS,
        }
        return {
            "client_id": settings.client_id,
            "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
            "client_assertion": jwt.encode(claims, self._private_key, "RS256"),
        }

    async def _request_tokens(self, url: str, form: Mapping[str, str], headers: Mapping[str, str]) -> tuple[str, str]:
        headers = {**headers, "Content-Type": "application/x-www-form-urlencoded", "Accept": "application/json"}
        body = urlencode(form, errors="replace").encode()
        try:
            tokens = await self._fetcher.document(url, method="POST", headers=headers, body=body, may_follow=same_host)
        except InvalidRequest as error:
            reason = self._describe(error, form.get("client_assertion", ""))
            status = error.response.status if isinstance(error, ErrorResponse) else 0
            if status == 401 or "invalid_client" in reason:
                raise _ClientRefused(f"the OIDC provider refuses the auth method's credentials: {reason}") from None
            if status in (400, 403):
                raise PermissionDenied(f"Permission denied: the OIDC provider refuses the code: {reason}") from None
            raise InvalidRequest(f"the request to the OIDC provider failed: {reason}") from None
        if not isinstance(tokens, dict) or not isinstance(id_token := tokens.get("id_token"), str):
            raise InvalidRequest("the response of the OIDC provider has no ID token")
        access_token = tokens.get("access_token")
        return id_token, access_token if isinstance(access_token, str) else ""

    async def userinfo(self, urls: ProviderURLs, access_token: str, subject: object) -> Mapping[str, object]:
        """The user's further claims. @raise InvalidRequest: the request has failed, or they are another user's."""
        headers = {"Authorization": f"Bearer {access_token}", "Accept": "application/json"}
        try:
            claims = await self._fetcher.document(urls.userinfo, headers=headers, may_follow=same_host)
        except InvalidRequest as error:
            raise InvalidRequest(self._describe(error, access_token)) from None
        if not isinstance(claims, dict) or claims.get("sub") != subject:
            raise InvalidRequest("the claims are not those of the ID token's subject")
        return claims

    def _describe(self, error: InvalidRequest, *secrets: str) -> str:
        """The cause of a failed request. Of a response, only the error of OAuth is used; it may repeat secrets."""
        if not isinstance(error, ErrorResponse):
            return _hide(str(error), secrets)
        try:
            document = json.parse(error.response.body)
        except json.BadJSON:
            document = None
        fields = document if isinstance(document, dict) else {}
        text = ": ".join([str(fields[name]) for name in ("error", "error_description") if fields.get(name)])
        secret = self._settings.client_secret
        text = _hide(text, (secret, quote_plus(secret), self._basic_credentials(), *secrets))
        return f"status {error.response.status}" + (f", {quote(text[:_ERROR_CHARACTERS_MAX])}" if text else "")


def _hide(text: str, secrets: tuple[str, ...]) -> str:
    for secret in filter(None, secrets):
        text = text.replace(secret, HIDDEN)
    return text
