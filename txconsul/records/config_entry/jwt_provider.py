"""
C{jwt-provider} entries: the issuers of JSON web tokens for intentions, and how proxies find and verify the tokens.

Source: Consul's documentation of the C{jwt-provider} configuration entry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import replace

from txconsul.basics.credentials import without_password
from txconsul.errors import InvalidRequest, several
from txconsul.language.go.base64 import BadBase64, decode_base64
from txconsul.language.go.quote import quote
from txconsul.language.go.url import address_problem
from txconsul.records.base import DURATION_INPUT, OMIT_JSON, Duration, Record
from txconsul.records.config_entry.base import ConfigEntry

#: The default for the allowed difference between clocks, in seconds.
CLOCK_SKEW_SECONDS = 30
_DISCOVERY_TYPES = frozenset({"", "STRICT_DNS", "STATIC", "LOGICAL_DNS", "EDS", "ORIGINAL_DST"})


class JWTLocationHeader(Record, frozen=True):
    """
    A header with a token.

    @ivar forward: whether to forward it to the service.
    @ivar value_prefix: the text before the token, such as C{Bearer}.
    """

    forward: Annotated[bool, OMIT_JSON] = False
    name: Annotated[str, OMIT_JSON] = ""
    value_prefix: Annotated[str, OMIT_JSON] = ""


class JWTLocationQueryParam(Record, frozen=True):
    """A query parameter with a token."""

    name: Annotated[str, OMIT_JSON] = ""


class JWTLocationCookie(Record, frozen=True):
    """A cookie with a token."""

    name: Annotated[str, OMIT_JSON] = ""


class JWTLocation(Record, frozen=True):
    """The location of a token: exactly one of these."""

    cookie: Annotated[JWTLocationCookie | None, OMIT_JSON] = None
    header: Annotated[JWTLocationHeader | None, OMIT_JSON] = None
    query_param: Annotated[JWTLocationQueryParam | None, OMIT_JSON] = None


class JWTForwardingConfig(Record, frozen=True):
    """The header in which verified tokens are forwarded to the service."""

    header_name: Annotated[str, OMIT_JSON] = ""
    pad_forward_payload_header: bool = False


class JWTCacheConfig(Record, frozen=True):
    """The number of cached results."""

    size: Annotated[int, OMIT_JSON] = 0


class LocalJWKS(Record, frozen=True):
    """Keys in base64, or a file with them on each proxy's machine."""

    filename: Annotated[str, OMIT_JSON] = ""
    jwks: Annotated[str, OMIT_JSON] = msgspec.field(name="JWKS", default="")


class RetryPolicyBackOff(Record, frozen=True):
    """The time before fetching keys again, in ns."""

    base_interval: Annotated[Duration, DURATION_INPUT, OMIT_JSON] = 0
    max_interval: Annotated[Duration, DURATION_INPUT, OMIT_JSON] = 0


class JWKSRetryPolicy(Record, frozen=True):
    """How often a failed fetch of the keys is repeated."""

    num_retries: Annotated[int, OMIT_JSON] = 0
    retry_policy_back_off: Annotated[RetryPolicyBackOff | None, OMIT_JSON] = None


class JWKSTLSCertProviderInstance(Record, frozen=True):
    """Certificates from one of Envoy's certificate providers."""

    certificate_name: Annotated[str, OMIT_JSON] = ""
    instance_name: Annotated[str, OMIT_JSON] = ""


class JWKSTLSCertTrustedCA(Record, frozen=True):
    """CA certificates from exactly one of these."""

    environment_variable: Annotated[str, OMIT_JSON] = ""
    filename: Annotated[str, OMIT_JSON] = ""
    inline_bytes: Annotated[bytes | None, OMIT_JSON] = None
    inline_string: Annotated[str, OMIT_JSON] = ""


class JWKSTLSCertificate(Record, frozen=True):
    """The CA certificates for the server with the keys: exactly one of these."""

    ca_certificate_provider_instance: Annotated[JWKSTLSCertProviderInstance | None, OMIT_JSON] = msgspec.field(
        name="CaCertificateProviderInstance", default=None
    )
    trusted_ca: Annotated[JWKSTLSCertTrustedCA | None, OMIT_JSON] = None


class JWKSCluster(Record, frozen=True):
    """
    How Envoy connects to the server with the keys.

    @ivar connect_timeout: in ns.
    @ivar discovery_type: such as C{STRICT_DNS}.
    """

    connect_timeout: Annotated[Duration, DURATION_INPUT, OMIT_JSON] = 0
    discovery_type: Annotated[str, OMIT_JSON] = ""
    tls_certificates: Annotated[JWKSTLSCertificate | None, OMIT_JSON] = None


class RemoteJWKS(Record, frozen=True):
    """
    Keys on a server.

    @ivar cache_duration: how long they are valid, in ns.
    @ivar fetch_asynchronously: whether a new or changed listener serves without waiting for the fetch.
    """

    cache_duration: Annotated[Duration, DURATION_INPUT, OMIT_JSON] = 0
    fetch_asynchronously: Annotated[bool, OMIT_JSON] = False
    jwks_cluster: Annotated[JWKSCluster | None, OMIT_JSON] = msgspec.field(name="JWKSCluster", default=None)
    request_timeout_ms: Annotated[int, OMIT_JSON] = 0
    retry_policy: Annotated[JWKSRetryPolicy | None, OMIT_JSON] = None
    uri: Annotated[str, OMIT_JSON] = ""
    use_sni: Annotated[bool, OMIT_JSON] = False

    @property
    def needs_system_authorities(self) -> bool:
        """Whether the keys come by HTTPS, and no authority is named for their server."""
        return self.uri.lower().startswith("https:") and not (self.jwks_cluster and self.jwks_cluster.tls_certificates)


class JSONWebKeySet(Record, frozen=True):
    """The keys that verify tokens: exactly one of these."""

    local: Annotated[LocalJWKS | None, OMIT_JSON] = None
    remote: Annotated[RemoteJWKS | None, OMIT_JSON] = None


class JWTProviderConfigEntry(ConfigEntry, frozen=True):
    """
    An issuer of tokens.

    @ivar issuer: the required issuer claim.
    @ivar audiences: of which a token must have one.
    @ivar locations: all are searched; by default the C{Authorization} header and the C{access_token} parameter.
    """

    KIND: ClassVar[str] = "jwt-provider"

    audiences: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    cache_config: Annotated[JWTCacheConfig | None, OMIT_JSON] = None
    clock_skew_seconds: Annotated[int, OMIT_JSON] = 0
    forwarding: Annotated[JWTForwardingConfig | None, OMIT_JSON] = None
    issuer: Annotated[str, OMIT_JSON] = ""
    json_web_key_set: Annotated[JSONWebKeySet | None, OMIT_JSON] = msgspec.field(name="JSONWebKeySet", default=None)
    kind: Annotated[str, OMIT_JSON] = KIND
    locations: Annotated[tuple[JWTLocation | None, ...] | None, OMIT_JSON] = None
    name: Annotated[str, OMIT_JSON] = ""

    def normalize(self) -> JWTProviderConfigEntry:
        """Return the entry as it is stored: with the default for the allowed clock skew."""
        return replace(self, kind=self.KIND, clock_skew_seconds=self.clock_skew_seconds or CLOCK_SKEW_SECONDS)

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid."""
        if not self.name:
            raise InvalidRequest("Name is required")
        super().validate()
        keys = self.json_web_key_set
        if keys is None:
            raise InvalidRequest("JSONWebKeySet is required")
        if (keys.local is None) == (keys.remote is None):
            raise InvalidRequest("must specify exactly one of Local or Remote JSON Web key set")
        if keys.local is not None:
            _check_local(keys.local)
        if keys.remote is not None:
            _check_remote(keys.remote)
        problems = [
            problem for location in self.locations or () if (problem := _location_problem(location or JWTLocation()))
        ]
        if problems:
            raise InvalidRequest(several(problems))
        if self.forwarding is not None and not self.forwarding.header_name:
            raise InvalidRequest("Header name required for forwarding config")


def _location_problem(location: JWTLocation) -> str:
    places = {"header": location.header, "query param": location.query_param, "cookie": location.cookie}
    locations = [(what, place) for what, place in places.items() if place is not None]
    if len(locations) != 1:
        return "must set exactly one of: JWT location header, query param or cookie"
    what, place = locations[0]
    return "" if place.name else f"JWT location {what} name must be specified"


def _check_local(keys: LocalJWKS) -> None:
    if bool(keys.filename) == bool(keys.jwks):
        raise InvalidRequest("must specify exactly one of String or filename for local keyset")
    try:
        decode_base64(keys.jwks)
    except BadBase64:
        raise InvalidRequest("JWKS must be valid base64 encoded string") from None


def _check_remote(keys: RemoteJWKS) -> None:
    if not keys.uri:
        raise InvalidRequest("Remote JWKS URI is required")
    problem = address_problem(keys.uri)
    if problem:
        raise InvalidRequest(f"Remote JWKS URI is invalid: {problem}, uri: {without_password(keys.uri)}")
    back_off = keys.retry_policy and keys.retry_policy.retry_policy_back_off
    if back_off and back_off.max_interval and back_off.base_interval > back_off.max_interval:
        raise InvalidRequest("retry policy backoff's MaxInterval should be greater or equal to BaseInterval")
    if keys.jwks_cluster is not None:
        _check_cluster(keys.jwks_cluster)


def _check_cluster(cluster: JWKSCluster) -> None:
    if cluster.discovery_type not in _DISCOVERY_TYPES:
        raise InvalidRequest(f"unsupported jwks cluster discovery type: {quote(cluster.discovery_type)}")
    certificates = cluster.tls_certificates
    if certificates is None:
        return
    if (certificates.ca_certificate_provider_instance is None) == (certificates.trusted_ca is None):
        raise InvalidRequest(
            "must specify exactly one of: CaCertificateProviderInstance or TrustedCA for JKWS' TLSCertificates"
        )
    ca = certificates.trusted_ca
    if ca is None:
        return
    if [*map(bool, (ca.filename, ca.environment_variable, ca.inline_string, ca.inline_bytes))].count(True) != 1:
        raise InvalidRequest(
            "must specify exactly one of: Filename, EnvironmentVariable, InlineString or InlineBytes "
            "for JWKS' TrustedCA"
        )
