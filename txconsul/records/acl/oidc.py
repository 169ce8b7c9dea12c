"""
Requests and responses of the login with OIDC.

Source: Consul's documentation of the ACL HTTP API, and its Go client.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.records.acl.objects import ACLAuthMethod, ACLToken
from txconsul.records.acl.requests import HIDDEN
from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.query import ReadRequest, WriteRequest
from txconsul.records.weak_decode import folded

#: The type of the auth method.
OIDC = "oidc"
#: A login must be finished within so many seconds.
LOGIN_SECONDS = 600
#: The settings with secrets, at any depth of C{Config}. Their case does not matter.
_SECRET_SETTINGS = ("oidcclientsecret", "pemkey")


class ACLOIDCAuthURLParams(Record, frozen=True):
    """
    The beginning of a login.

    @ivar client_nonce: a secret of the client, which it must repeat in the callback.
    @ivar meta: metadata for the description of the new token.
    @ivar redirect_uri: where the provider sends the browser afterwards.
    """

    auth_method: str = ""
    client_nonce: str = ""
    meta: Annotated[dict[str, str] | None, OMIT_JSON] = None
    redirect_uri: str = msgspec.field(name="RedirectURI", default="")


class ACLOIDCAuthURLRequest(ReadRequest, frozen=True):
    """Begin a login."""

    auth: ACLOIDCAuthURLParams = ACLOIDCAuthURLParams()


class ACLOIDCCallbackParams(Record, frozen=True):
    """The end of a login. C{code} and C{state} are those with which the provider has sent the browser back."""

    auth_method: str = ""
    client_nonce: str = ""
    code: str = ""
    state: str = ""


class ACLOIDCCallbackRequest(WriteRequest, frozen=True):
    """
    Finish a login.

    @ivar source: the address of the HTTP client.
    """

    auth: ACLOIDCCallbackParams = ACLOIDCCallbackParams()
    source: str = ""


class ACLOIDCToken(ACLToken, frozen=True):
    """
    The token of a login.

    @ivar idp_logout_url: ends the user's session at the provider. It is not stored.
    """

    idp_logout_url: Annotated[str, OMIT_JSON] = msgspec.field(name="IDPLogoutURL", default="")


class OIDCMethodStub(Record, frozen=True):
    """What a login page shows of an auth method."""

    display_name: str = ""
    name: str = ""
    token_locality: str = ""


class PendingLogin(msgspec.Struct, frozen=True):
    """
    A login between its two requests. Its state has it in encrypted form.

    @ivar id: a random UUID.
    @ivar expires: seconds since 1970.
    """

    id: str
    expires: int
    redirect_uri: str
    meta: dict[str, str] | None


def hide_client_secrets(method: ACLAuthMethod) -> ACLAuthMethod:
    """Hide the client secret and the private key of an auth method of the type C{oidc}."""

    def hide(settings: dict[str, object]) -> dict[str, object]:
        return {name: hide_value(name, value) for name, value in settings.items()}

    def hide_value(name: str, value: object) -> object:
        if value and folded(name) in _SECRET_SETTINGS:
            return HIDDEN
        if isinstance(value, list):
            return [hide_value("", element) for element in value]
        return hide(value) if isinstance(value, dict) else value

    return msgspec.structs.replace(method, config=hide(method.config or {})) if method.type == OIDC else method
