"""
The C{Config} of an auth method of the type C{oidc}. No error has the client secret or the private key.

Source: Consul's documentation of the OIDC auth method; RFC 8252, section 7.3.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import SplitResult, urlsplit

import msgspec
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from txconsul.basics.credentials import without_password
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.providers.jwt_keys import validate_algorithms
from txconsul.records.acl.requests import HIDDEN
from txconsul.records.base import Record
from txconsul.records.weak_decode import folded, read_config

#: Settings that must be empty. Consul's Go client always sends those of the type C{jwt}.
_UNSUPPORTED = (
    *("BoundIssuer", "ClockSkewLeeway", "ExpirationLeeway", "JWKSCACert", "JWKSURL", "JWTValidationPubKeys"),
    *("NotBeforeLeeway", "EnableServiceDCR"),
)
_LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
#: The sizes of the private key. A larger one would sign for longer than a turn of the reactor may take.
_KEY_BITS = range(2048, 4096 + 1)
#: Browsers and Python read URLs with other characters differently.
_URL_CHARACTERS = re.compile(r"[^\x00-\x20\x7f\\]+")


class OIDCClientAssertionKey(Record, frozen=True):
    """@ivar pem_key: a private RSA key."""

    pem_key: str = ""


class OIDCClientAssertion(Record, frozen=True):
    """How the servers sign the JWT that they send instead of a client secret."""

    audience: tuple[str, ...] = ()
    key_algorithm: str = ""
    private_key: OIDCClientAssertionKey = OIDCClientAssertionKey()


class OIDCSettings(Record, frozen=True):
    """The settings; C{docs/oidc.md} describes them."""

    acr_values: tuple[str, ...] = msgspec.field(name="OIDCACRValues", default=())
    algorithms: tuple[str, ...] = msgspec.field(name="JWTSupportedAlgs", default=())
    assertion: OIDCClientAssertion | None = msgspec.field(name="OIDCClientAssertion", default=None)
    bound_audiences: tuple[str, ...] = ()
    ca_cert: str = msgspec.field(name="OIDCDiscoveryCACert", default="")
    claim_mappings: dict[str, str] = msgspec.field(default_factory=dict)
    client_id: str = msgspec.field(name="OIDCClientID", default="")
    client_secret: str = msgspec.field(name="OIDCClientSecret", default="")
    issuer: str = msgspec.field(name="OIDCDiscoveryURL", default="")
    list_claim_mappings: dict[str, str] = msgspec.field(default_factory=dict)
    logout_url: str = msgspec.field(name="OIDCLogoutURL", default="")
    post_logout_uris: tuple[str, ...] = msgspec.field(name="OIDCPostLogoutRedirectURIs", default=())
    redirect_uris: tuple[str, ...] = msgspec.field(name="AllowedRedirectURIs", default=())
    scopes: tuple[str, ...] = msgspec.field(name="OIDCScopes", default=())
    use_pkce: bool | None = msgspec.field(name="OIDCClientUsePKCE", default=None)
    verbose_logging: bool = msgspec.field(name="VerboseOIDCLogging", default=False)

    def __repr__(self) -> str:
        return f"<OIDCSettings of {without_password(self.issuer)}>"

    def allows_redirect(self, uri: str) -> bool:
        """Whether a redirect URI is listed. The port of a loopback address does not matter."""
        portless = _without_loopback_port(uri)
        return uri in self.redirect_uris or (
            portless is not None and portless in map(_without_loopback_port, self.redirect_uris)
        )


def _parse(url: str) -> SplitResult | None:
    try:
        parts = urlsplit(url)
        return parts if _URL_CHARACTERS.fullmatch(url) and parts.port != 0 else None
    except ValueError:
        return None


def _without_loopback_port(uri: str) -> tuple[str | None, ...] | None:
    parts = _parse(uri)
    if parts is None or parts.hostname not in _LOOPBACK_HOSTS or "@" in parts.netloc:
        return None
    return parts.scheme, parts.hostname, *parts[2:]


def is_url(value: object, *schemes: str) -> bool:
    """
    Whether this is a URL with a host and one of these schemes.

    >>> is_url("https://example.com/a", "https"), is_url("https:a", "https"), is_url("javascript://a/%0a1", "https")
    (True, False, False)
    """
    parts = _parse(value) if isinstance(value, str) else None
    return parts is not None and parts.scheme in schemes and bool(parts.hostname)


def read_settings(config: Mapping[str, object]) -> OIDCSettings:
    """Read and validate the settings of an OIDC auth method. @raise InvalidRequest: they are not valid."""
    unsupported = {folded(name): name for name in _UNSUPPORTED}
    for name, value in config.items():
        if value and folded(name) in unsupported:
            raise InvalidRequest(f"'{unsupported[folded(name)]}' must not be set for type \"oidc\"")
    supported = {name: value for name, value in config.items() if folded(name) not in unsupported}
    settings = read_config(OIDCSettings, supported).valid(refuse_unknown=True)
    if settings.assertion == OIDCClientAssertion():
        settings = msgspec.structs.replace(settings, assertion=None)
    _validate(settings)
    return settings


def _validate(settings: OIDCSettings) -> None:
    for name, value in (
        ("OIDCDiscoveryURL", settings.issuer),
        ("OIDCClientID", settings.client_id),
        ("AllowedRedirectURIs", settings.redirect_uris),
    ):
        if not value:
            raise InvalidRequest(f"'{name}' must be set for type \"oidc\"")
    if bool(settings.client_secret) == (settings.assertion is not None):
        raise InvalidRequest("exactly one of 'OIDCClientSecret' and 'OIDCClientAssertion' must be set")
    if settings.client_secret == HIDDEN:
        raise InvalidRequest(f"'OIDCClientSecret' is {HIDDEN}: it was read with a token that lacks acl:write")
    if not is_url(settings.issuer, "https", "http"):
        raise InvalidRequest("'OIDCDiscoveryURL' must be an http or https URL with a host")
    for uri in settings.redirect_uris:
        if (parts := _parse(uri)) is None or not parts.scheme:
            raise InvalidRequest(f"'AllowedRedirectURIs' has {quote(uri)}, which is not an absolute URI")
    if settings.logout_url and not is_url(settings.logout_url, "https"):
        raise InvalidRequest("'OIDCLogoutURL' must be an https URL with a host")
    if not all(is_url(uri, "https") for uri in settings.post_logout_uris):
        raise InvalidRequest("each of 'OIDCPostLogoutRedirectURIs' must be an https URL with a host")
    validate_algorithms(settings.algorithms)


def read_private_key(assertion: OIDCClientAssertion) -> RSAPrivateKey:
    """Load the RSA key that signs client assertions. @raise InvalidRequest: the key cannot sign them."""
    if assertion.key_algorithm not in ("", "RS256"):
        raise InvalidRequest("'OIDCClientAssertion.KeyAlgorithm' must be RS256")
    pem = assertion.private_key.pem_key.encode("utf-8", "replace")
    try:
        # An administrator has written the key, and validating it would block the reactor for a tenth of a second.
        key = load_pem_private_key(pem, None, unsafe_skip_rsa_key_validation=True)
    except UnsupportedAlgorithm, ValueError, TypeError:
        key = None
    if not isinstance(key, RSAPrivateKey) or key.key_size not in _KEY_BITS:
        raise InvalidRequest(
            "'OIDCClientAssertion.PrivateKey.PemKey' must be an RSA key of 2048 to 4096 bits, as PEM without a password"
        )
    return key
