"""
The auth method C{kubernetes}: a login with the token of a service account, which the Kubernetes cluster reviews.

Source: Kubernetes' documentation of the TokenReview and ServiceAccount APIs; Consul's documentation of the Kubernetes
auth method. Errors are in the words that Consul's clients see.
"""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from urllib.parse import quote as escaped

import msgspec
from twisted.internet.task import deferLater
from zope.interface import implementer

from txconsul.basics.credentials import hide_credentials
from txconsul.errors import InvalidRequest, ProviderFailed, invalid_as
from txconsul.interfaces import IAuthMethod
from txconsul.net.http_client.http1 import Response
from txconsul.net.http_client.retry_after import REPEATS_MAX, pause_before_repeat
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.fetcher import TIMEOUT, ErrorResponse, Fetcher, RequestDropped
from txconsul.providers.jwt_keys import without_whitespace
from txconsul.records.base import Record
from txconsul.records.codec import json
from txconsul.records.weak_decode import read_config

#: Annotation of a service account with the name of its service, if that differs from the account's.
_SERVICE_NAME = "consul.hashicorp.com/service-name"
#: Parts of a JWT.
_PARTS = 3
_ACCOUNT_PARTS = 4
#: Seconds after which a GET is sent again whose connection was lost, as by Kubernetes's Go client.
_DROPPED_SECONDS = 1


class _Config(Record, frozen=True):
    ca_cert: str = msgspec.field(name="CACert", default="")
    host: str = ""
    service_account_jwt: str = ""


def _is_jwt(token: str) -> bool:
    return token.count(".") == _PARTS - 1 and token.isascii() and token.isprintable()


@implementer(IAuthMethod)
class KubernetesMethod:
    """
    One auth method of this type.

    @raise InvalidRequest: the configuration is invalid.
    """

    variables = ("serviceaccount.namespace", "serviceaccount.name", "serviceaccount.uid")
    fields = dict.fromkeys(variables, str)

    def __init__(self, settings: Mapping[str, object], context: AuthMethodContext) -> None:
        config = read_config(_Config, settings).valid(refuse_unknown=True)
        required = {"Host": config.host, "CACert": config.ca_cert, "ServiceAccountJWT": config.service_account_jwt}
        for name, value in required.items():
            if not value:
                raise InvalidRequest(f"Config.{name} is required")
        own_token = without_whitespace(config.service_account_jwt)
        if not _is_jwt(own_token):
            raise InvalidRequest("Config.ServiceAccountJWT is not a valid JWT")
        with invalid_as("error parsing kubernetes ca cert"):
            self._fetcher = Fetcher(context.network, config.ca_cert, context.environment)
        self._host = (config.host if "://" in config.host else f"https://{config.host}").rstrip("/")
        self._headers = {"Authorization": f"Bearer {own_token}"}
        self._own_token = own_token
        self._clock = context.network.clock

    async def check(self) -> None:
        """The cluster is not contacted before the first login."""

    async def identify(self, token: str) -> dict[str, str]:
        """
        Validate a token, and return its service account.

        @raise InvalidRequest: the token is invalid. The text has no token, even if a server's error quotes one.
        """
        token = without_whitespace(token)
        if not _is_jwt(token):
            raise InvalidRequest("failed to parse and validate JWT: not a JWT")
        try:
            return await self._review(token, self._clock.seconds() + TIMEOUT)
        except InvalidRequest as error:
            kind = ProviderFailed if isinstance(error, ProviderFailed) else InvalidRequest
            raise kind(hide_credentials(str(error), (self._own_token, token))) from None

    async def _review(self, token: str, end: float) -> dict[str, str]:
        """Ask the API server for the service account of a token. @param end: when no request is repeated any more."""
        review = {"kind": "TokenReview", "apiVersion": "authentication.k8s.io/v1", "spec": {"token": token}}
        response = await self._request("/apis/authentication.k8s.io/v1/tokenreviews", end, "POST", json.encode(review))
        status = _part(response, "status")
        if status.get("error"):
            raise InvalidRequest(f"lookup failed: {status['error']}")
        if status.get("authenticated") is not True:
            raise InvalidRequest("lookup failed: service account jwt not valid")
        user = _part(status, "user")
        parts = str(user.get("username", "")).split(":")
        if len(parts) != _ACCOUNT_PARTS:
            raise InvalidRequest("lookup failed: unexpected username format")
        if parts[:2] != ["system", "serviceaccount"]:
            raise InvalidRequest("lookup failed: username returned is not a service account")
        namespace, name = parts[2:]
        service = await self._service_name(namespace, name, end)
        return dict(zip(self.variables, (namespace, service, str(user.get("uid", ""))), strict=True))

    async def _service_name(self, namespace: str, name: str, end: float) -> str:
        path = f"/api/v1/namespaces/{escaped(namespace, '')}/serviceaccounts/{escaped(name, '')}"
        with invalid_as("annotation lookup failed"):
            account = await self._request(path, end)
        return str(_part(_part(account, "metadata"), "annotations").get(_SERVICE_NAME, name))

    async def _request(self, path: str, end: float, method: str = "GET", body: bytes = b"") -> object:
        """
        Send a request to the API server, and repeat it until C{end} while a busy server asks for that. A GET is
        also repeated if its connection is lost, as when a server behind a balancer restarts.

        @raise InvalidRequest: it failed; the text has the API server's explanation.
        """
        url, repeats = f"{self._host}{path}", 0
        while True:
            try:
                return await self._fetcher.document(url, method=method, headers=self._headers, body=body)
            except ErrorResponse as error:
                response, left = error.response, end - self._clock.seconds()
                pause = pause_before_repeat(response.status, response.headers.get("retry-after", ""), repeats, left)
                if pause is None:
                    raise ProviderFailed(_explanation(response) or str(error)) from None
            except RequestDropped:
                pause = _DROPPED_SECONDS
                if method != "GET" or repeats >= REPEATS_MAX or self._clock.seconds() + pause >= end:
                    raise
            await deferLater(self._clock, pause)
            repeats += 1


def _explanation(response: Response) -> str:
    """Return why the API server refused a request; empty if another server responded."""
    if response.status == HTTPStatus.UNAUTHORIZED:
        return "Config.ServiceAccountJWT of the auth method is invalid or has expired"
    try:
        document = json.parse(response.body)
    except json.BadJSON:
        return ""
    return str(document.get("message", "")) if isinstance(document, dict) else ""


def _part(document: object, name: str) -> dict[str, object]:
    """An object within a document; empty if it is missing."""
    value = document.get(name) if isinstance(document, dict) else None
    return value if isinstance(value, dict) else {}
