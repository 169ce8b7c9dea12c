"""
C{ingress-gateway} entries: how clients outside the mesh reach services inside.

Source: Consul's documentation of the C{ingress-gateway} configuration entry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import OMIT_JSON, Record, Uint
from txconsul.records.config_entry.base import HTTP_LIKE, ConfigEntry
from txconsul.records.config_entry.domain_names import is_domain_name
from txconsul.records.config_entry.envoy.limits import lower_limits
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.service_defaults import PassiveHealthCheck
from txconsul.records.config_entry.tls import check_tls

#: The wildcard for all services.
ANY_SERVICE = "*"


class GatewayTLSSDSConfig(Record, frozen=True):
    """The source of a certificate: Envoy's secret discovery service."""

    cert_resource: Annotated[str, OMIT_JSON] = ""
    cluster_name: Annotated[str, OMIT_JSON] = ""


class GatewayTLSConfig(Record, frozen=True):
    """The TLS settings of a gateway or of one listener."""

    cipher_suites: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    enabled: bool = False
    sds: Annotated[GatewayTLSSDSConfig | None, OMIT_JSON] = msgspec.field(name="SDS", default=None)
    tls_max_version: Annotated[str, OMIT_JSON] = ""
    tls_min_version: Annotated[str, OMIT_JSON] = ""


class GatewayServiceTLSConfig(Record, frozen=True):
    """The certificate of one service, if it has its own."""

    sds: Annotated[GatewayTLSSDSConfig | None, OMIT_JSON] = msgspec.field(name="SDS", default=None)


class IngressServiceConfig(Record, frozen=True):
    """Limits for each service, unless it has its own."""

    max_concurrent_requests: Uint = 0
    max_connections: Uint = 0
    max_pending_requests: Uint = 0
    passive_health_check: Annotated[PassiveHealthCheck | None, OMIT_JSON] = None


class IngressService(Record, frozen=True):
    """
    A service of a listener.

    @ivar name: C{*} for all.
    @ivar hosts: the host names for the service; by default C{NAME.ingress.*}.
    """

    hosts: tuple[str, ...] | None = None
    max_concurrent_requests: Annotated[Uint, OMIT_JSON] = 0
    max_connections: Annotated[Uint, OMIT_JSON] = 0
    max_pending_requests: Annotated[Uint, OMIT_JSON] = 0
    meta: Annotated[dict[str, str] | None, OMIT_JSON] = None
    name: str = ""
    passive_health_check: Annotated[PassiveHealthCheck | None, OMIT_JSON] = None
    request_headers: Annotated[HTTPHeaderModifiers | None, OMIT_JSON] = None
    response_headers: Annotated[HTTPHeaderModifiers | None, OMIT_JSON] = None
    tls: Annotated[GatewayServiceTLSConfig | None, OMIT_JSON] = None


class IngressListener(Record, frozen=True):
    """
    A port of the gateway.

    @ivar protocol: C{tcp}, C{http}, C{http2} or C{grpc}.
    @ivar services: only one for C{tcp}.
    """

    port: int = 0
    protocol: str = ""
    services: tuple[IngressService, ...] | None = None
    tls: Annotated[GatewayTLSConfig | None, OMIT_JSON] = None


class IngressGatewayConfigEntry(ConfigEntry, frozen=True):
    """
    The gateways with one name.

    @ivar defaults: limits for each of their services.
    """

    KIND: ClassVar[str] = "ingress-gateway"
    READ: ClassVar[str] = "service"

    defaults: Annotated[IngressServiceConfig | None, OMIT_JSON] = None
    kind: str = KIND
    listeners: tuple[IngressListener, ...] | None = None
    name: str = ""
    tls: GatewayTLSConfig = GatewayTLSConfig()

    @property
    def related_services(self) -> tuple[str, ...]:
        """The services that are listed by name."""
        named = [service.name for listener in self.listeners or () for service in listener.services or ()]
        return tuple(dict.fromkeys([name for name in named if name != ANY_SERVICE]))

    def normalize(self) -> IngressGatewayConfigEntry:
        """Return the entry as it is stored: protocols in lower case, and C{tcp} by default."""
        listeners = self.listeners and tuple(
            [replace(listener, protocol=listener.protocol.lower() or "tcp") for listener in self.listeners]
        )
        return lower_limits(replace(self, kind=self.KIND, listeners=listeners))

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid."""
        super().validate()
        _check_tls(self.tls)
        ports = set()
        for listener in self.listeners or ():
            if listener.port in ports:
                raise InvalidRequest(f"port {listener.port} declared on two listeners")
            ports.add(listener.port)
            _check_listener(listener, self.tls)


def _check_tls(tls: GatewayTLSConfig) -> None:
    check_tls(tls.tls_min_version, tls.tls_max_version, tls.cipher_suites)


def _check_listener(listener: IngressListener, tls: GatewayTLSConfig) -> None:
    services, where = listener.services or (), f"(listener on port {listener.port})"
    if listener.protocol != "tcp" and listener.protocol not in HTTP_LIKE:
        raise InvalidRequest(
            f"protocol must be 'tcp', 'http', 'http2', or 'grpc'. '{listener.protocol}' is an unsupported protocol"
        )
    if not services:
        raise InvalidRequest(f"No service declared for listener with port {listener.port}")
    if listener.protocol == "tcp" and len(services) > 1:
        raise InvalidRequest(
            f"Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and 'http2' {where}"
        )
    if listener.tls is not None:
        _check_tls(listener.tls)
    names, hosts = set(), set()
    for service in services:
        _check_service(service, listener.protocol, listener.port)
        if service.name in names:
            raise InvalidRequest(f"Service {service.name} cannot be added multiple times {where}")
        names.add(service.name)
        _check_certificates(tls.sds, listener, service)
        for host in service.hosts or ():
            if host in hosts:
                raise InvalidRequest(f"Hosts must be unique within a specific listener {where}")
            hosts.add(host)
            _check_host(host, tls.enabled)


def _check_service(service: IngressService, protocol: str, port: int) -> None:
    where, named = f"(listener on port {port})", f"(service {quote(service.name)} on listener on port {port})"
    if protocol == "tcp":
        for what, changes in (("request", service.request_headers), ("response", service.response_headers)):
            if changes is not None and (changes.add or changes.set or changes.remove):
                raise InvalidRequest(f"{what} headers only valid for http, http2 and grpc protocols {named}")
        if service.name == ANY_SERVICE:
            raise InvalidRequest(f"Wildcard service name is only valid for protocol = 'http' {where}")
        if service.hosts:
            raise InvalidRequest(f"Associating hosts to a service is not supported for the tcp protocol {where}")
    if not service.name:
        raise InvalidRequest(f"Service name cannot be blank {where}")
    if service.name == ANY_SERVICE and service.hosts:
        raise InvalidRequest(f"Associating hosts to a wildcard service is not supported {where}")


_NO_CERTIFICATE = GatewayTLSSDSConfig()


def _check_certificates(
    gateway: GatewayTLSSDSConfig | None, listener: IngressListener, service: IngressService
) -> None:
    """Check that each certificate has a name and a source, its own or inherited from the listener or the gateway."""
    where = f"(listener on port {listener.port})"
    named = f"(service {quote(service.name)} on listener on port {listener.port})"
    gateway = gateway or _NO_CERTIFICATE
    listener_sds = (listener.tls and listener.tls.sds) or _NO_CERTIFICATE
    special = (service.tls and service.tls.sds) or _NO_CERTIFICATE
    if gateway.cert_resource and not gateway.cluster_name:
        raise InvalidRequest("TLS.SDS.ClusterName is required if CertResource is set")
    if gateway.cluster_name and not gateway.cert_resource and not listener_sds.cert_resource:
        raise InvalidRequest(f"TLS.SDS.CertResource is required if ClusterName is set for gateway {where}")
    if listener_sds.cluster_name and not listener_sds.cert_resource:
        raise InvalidRequest(f"TLS.SDS.CertResource is required if ClusterName is set for listener {where}")
    if listener_sds.cert_resource and not listener_sds.cluster_name and not gateway.cluster_name:
        raise InvalidRequest(f"TLS.SDS.ClusterName is required if CertResource is set {where}")
    if special.cert_resource and not service.hosts:
        raise InvalidRequest(f"A service specifying TLS.SDS.CertResource must have at least one item in Hosts {named}")
    if special.cert_resource and not (special.cluster_name or listener_sds.cluster_name or gateway.cluster_name):
        raise InvalidRequest(f"TLS.SDS.ClusterName is required if CertResource is set {named}")


def _check_host(host: str, encrypted: bool) -> None:
    if host == "*":
        if encrypted:
            raise InvalidRequest(
                "Host '*' is not allowed when TLS is enabled, all hosts must be valid DNS records to add as a DNSSAN"
            )
        return
    if not is_domain_name(host):
        raise InvalidRequest(f"Host {quote(host)} must be a valid DNS hostname")
    if "*" in host.removeprefix("*."):
        raise InvalidRequest(
            f"Host {quote(host)} is not valid, a wildcard specifier is only allowed as the leftmost label"
        )
