"""
C{api-gateway} entries, and the C{bound-api-gateway} entry with the routes of each, which the leader writes.

Source: Consul's documentation of the C{api-gateway} configuration entry; Consul's type BoundAPIGatewayConfigEntry.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.language.host_port import PORT_MAX
from txconsul.records.base import NEWER, OMIT_JSON, UINT, Record
from txconsul.records.config_entry.base import HTTP_LIKE, ConfigEntry, refuse_if
from txconsul.records.config_entry.gateway_status import ResourceReference, Status
from txconsul.records.config_entry.ingress_gateway import GatewayTLSConfig, GatewayTLSSDSConfig
from txconsul.records.config_entry.service_defaults import HEADERS_KB_MAX, UpstreamLimits
from txconsul.records.config_entry.tls import check_tls

_CERTIFICATES = frozenset({"file-system-certificate", "inline-certificate"})
_LABEL = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_LISTENER_NAME = re.compile(rf"{_LABEL}(?:\.{_LABEL})*")


class APIGatewayJWTRequirement(Record, frozen=True):
    """Of the Enterprise edition."""


class APIGatewayPolicy(Record, frozen=True):
    """The requirements for a listener's requests; see L{APIGatewayJWTRequirement}."""

    jwt: Annotated[APIGatewayJWTRequirement | None, OMIT_JSON] = None


class APIGatewayExtAuthz(Record, frozen=True):
    """Of the Enterprise edition: whether an external service authorizes the requests of a gateway or of a rule."""

    enabled: bool | None = None


class APIGatewayTLSConfiguration(Record, frozen=True):
    """
    TLS settings of a listener.

    @ivar certificates: references to the entries with the certificates.
    @ivar sds: another source of the certificate, instead of these.
    """

    certificates: tuple[ResourceReference, ...] | None = None
    cipher_suites: tuple[str, ...] | None = None
    max_version: str = ""
    min_version: str = ""
    sds: Annotated[GatewayTLSSDSConfig | None, NEWER] = msgspec.field(name="SDS", default=None)

    @property
    def is_enabled(self) -> bool:
        """Whether clients must use TLS, which any of the settings requires."""
        return bool(self.certificates or self.sds or self.cipher_suites or self.max_version or self.min_version)


class APIGatewayListener(Record, frozen=True):
    """
    A port of the gateway, for one host. Listeners of the same port must have the same host and protocol.

    @ivar hostname: may start with C{*.}; empty for any.
    @ivar protocol: C{http}, C{http2}, C{grpc} or C{tcp}.
    """

    default: Annotated[APIGatewayPolicy | None, OMIT_JSON] = None
    hostname: str = ""
    max_request_headers_kb: Annotated[int, NEWER, UINT] = msgspec.field(name="MaxRequestHeadersKB", default=0)
    name: str = ""
    override: Annotated[APIGatewayPolicy | None, OMIT_JSON] = None
    port: int = 0
    protocol: str = ""
    tls: APIGatewayTLSConfiguration = APIGatewayTLSConfiguration()


class APIGatewayConfigEntry(ConfigEntry, frozen=True):
    """
    The gateways with one name. Routes define their services.

    @ivar defaults: limits for each of their services.
    @ivar status: set by the leader.
    @ivar tls: defaults for all listeners.
    """

    KIND: ClassVar[str] = "api-gateway"
    READ: ClassVar[str] = "service"

    defaults: Annotated[UpstreamLimits | None, NEWER] = None
    ext_authz: Annotated[APIGatewayExtAuthz | None, NEWER] = None
    kind: str = KIND
    listeners: tuple[APIGatewayListener, ...] | None = None
    name: str = ""
    status: Status = Status()
    tls: Annotated[GatewayTLSConfig, NEWER] = GatewayTLSConfig()

    def newer_values(self) -> Iterator[str]:
        """Describe the protocols of HTTP/2."""
        for listener in self.listeners or ():
            if listener.protocol in ("http2", "grpc"):
                yield f"The listener protocol {listener.protocol}"

    def normalize(self) -> APIGatewayConfigEntry:
        """Return the entry as it is stored: protocols in lower case, and inline as the default kind of certificate."""
        listeners = self.listeners and tuple([_normalize_listener(listener) for listener in self.listeners])
        return replace(self, kind=self.KIND, listeners=listeners)

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid."""
        super().validate()
        listeners = self.listeners or ()
        if not listeners:
            raise InvalidRequest("api gateway must have at least one listener")
        _check_names(listeners)
        by_port: dict[int, APIGatewayListener] = {}
        for listener in listeners:
            other = by_port.get(listener.port, listener)
            if (other.hostname, other.protocol) != (listener.hostname, listener.protocol):
                raise InvalidRequest(f"listeners {quote(other.name)} and {quote(listener.name)} cannot be merged")
            by_port[listener.port] = listener
        for listener in listeners:
            _check_listener(listener)
            _check_inherited_tls(listener, self.tls)
        sds = self.tls.sds or GatewayTLSSDSConfig()
        limits = self.defaults.problem() if self.defaults else ""
        refuse_if(
            (sds.cluster_name and not sds.cert_resource, "TLS.SDS.CertResource is required if ClusterName is set"),
            (sds.cert_resource and not sds.cluster_name, "TLS.SDS.ClusterName is required if CertResource is set"),
            (limits, f"Defaults: {limits}"),
            (self.ext_authz and self.ext_authz.enabled, "ExtAuthz is a Consul Enterprise feature"),
        )
        check_tls(self.tls.tls_min_version, self.tls.tls_max_version, self.tls.cipher_suites)


class BoundAPIGatewayListener(Record, frozen=True):
    """A listener with its existing routes and certificates."""

    certificates: tuple[ResourceReference, ...] | None = None
    name: str = ""
    routes: tuple[ResourceReference, ...] | None = None


class BoundAPIGatewayConfigEntry(ConfigEntry, frozen=True):
    """
    The present routes of the gateway with the same name; only the leader writes this.

    @ivar services: the reachable services, each with its routes.
    """

    KIND: ClassVar[str] = "bound-api-gateway"
    READ: ClassVar[str] = "service"

    kind: str = KIND
    listeners: tuple[BoundAPIGatewayListener, ...] | None = None
    name: str = ""
    services: dict[str, tuple[ResourceReference, ...] | None] | None = None

    def validate(self) -> None:
        """Only the leader writes this entry, so it is valid."""


def _normalize_listener(listener: APIGatewayListener) -> APIGatewayListener:
    certificates = listener.tls.certificates and tuple(
        [
            certificate if certificate.kind else replace(certificate, kind="inline-certificate")
            for certificate in listener.tls.certificates
        ]
    )
    return replace(listener, protocol=listener.protocol.lower(), tls=replace(listener.tls, certificates=certificates))


def _check_names(listeners: Sequence[APIGatewayListener]) -> None:
    names = set()
    for listener in listeners:
        if not _LISTENER_NAME.fullmatch(listener.name):
            raise InvalidRequest(
                f"listener name {quote(listener.name)} is invalid, must be at least 1 character and contain only "
                "letters, numbers, or dashes"
            )
        if listener.name in names:
            raise InvalidRequest(f"found multiple listeners with the name {quote(listener.name)}")
        names.add(listener.name)


def _check_listener(listener: APIGatewayListener) -> None:
    if listener.protocol != "tcp" and listener.protocol not in HTTP_LIKE:
        raise InvalidRequest(
            f"unsupported listener protocol {quote(listener.protocol)}, "
            "must be one of 'tcp', 'http', 'http2', or 'grpc'"
        )
    if listener.protocol == "tcp" and listener.hostname:
        raise InvalidRequest("hostname specification is not supported when using TCP")
    if not 0 < listener.port <= PORT_MAX:
        raise InvalidRequest(f"listener port {listener.port} not in the range 1-65535")
    if "*" in listener.hostname.removeprefix("*."):
        raise InvalidRequest(
            f"host {quote(listener.hostname)} is not valid, a wildcard specifier is only allowed as the left-most label"
        )
    if listener.max_request_headers_kb > HEADERS_KB_MAX:
        raise InvalidRequest(f"listener MaxRequestHeadersKB must not be greater than {HEADERS_KB_MAX}")
    tls = listener.tls
    for certificate in tls.certificates or ():
        if certificate.kind not in _CERTIFICATES:
            raise InvalidRequest(
                f"unsupported certificate kind: {quote(certificate.kind)}, "
                "must be 'file-system-certificate' or 'inline-certificate'"
            )
        if not certificate.name:
            raise InvalidRequest("certificate reference must have a name")
    check_tls(tls.min_version, tls.max_version, tls.cipher_suites)


def _check_inherited_tls(listener: APIGatewayListener, gateway: GatewayTLSConfig) -> None:
    tls, where = listener.tls, f"listener {quote(listener.name)}: "
    if tls.sds is not None:
        cluster = tls.sds.cluster_name or (gateway.sds and gateway.sds.cluster_name)
        refuse_if(
            (tls.certificates, f"{where}TLS.SDS and TLS.Certificates are mutually exclusive"),
            (not tls.sds.cert_resource, f"{where}TLS.SDS.CertResource is required if ClusterName is set"),
            (not cluster, f"{where}TLS.SDS.ClusterName is required if CertResource is set"),
        )
    if tls.min_version or tls.max_version:
        check_tls(tls.min_version or gateway.tls_min_version, tls.max_version or gateway.tls_max_version, None, where)
