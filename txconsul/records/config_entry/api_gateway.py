"""
C{api-gateway} entries, and the C{bound-api-gateway} entry with the routes of each, which the leader writes.

Source: Consul's documentation of the C{api-gateway} configuration entry; Consul's type BoundAPIGatewayConfigEntry.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Annotated, ClassVar

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.language.host_port import PORT_MAX
from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.gateway_status import ResourceReference, Status
from txconsul.records.config_entry.tls import check_tls

_CERTIFICATES = frozenset({"file-system-certificate", "inline-certificate"})
_LABEL = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_LISTENER_NAME = re.compile(rf"{_LABEL}(?:\.{_LABEL})*")


class APIGatewayJWTRequirement(Record, frozen=True):
    """Of the Enterprise edition."""


class APIGatewayPolicy(Record, frozen=True):
    """The requirements for a listener's requests; see L{APIGatewayJWTRequirement}."""

    jwt: Annotated[APIGatewayJWTRequirement | None, OMIT_JSON] = None


class APIGatewayTLSConfiguration(Record, frozen=True):
    """
    TLS settings of a listener.

    @ivar certificates: references to the entries with the certificates.
    """

    certificates: tuple[ResourceReference, ...] | None = None
    cipher_suites: tuple[str, ...] | None = None
    max_version: str = ""
    min_version: str = ""

    @property
    def is_enabled(self) -> bool:
        """Whether clients must use TLS, which any of the settings requires."""
        return bool(self.certificates or self.cipher_suites or self.max_version or self.min_version)


class APIGatewayListener(Record, frozen=True):
    """
    A port of the gateway, for one host. Listeners of the same port must have the same host and protocol.

    @ivar hostname: may start with C{*.}; empty for any.
    @ivar protocol: C{http} or C{tcp}.
    """

    default: Annotated[APIGatewayPolicy | None, OMIT_JSON] = None
    hostname: str = ""
    name: str = ""
    override: Annotated[APIGatewayPolicy | None, OMIT_JSON] = None
    port: int = 0
    protocol: str = ""
    tls: APIGatewayTLSConfiguration = APIGatewayTLSConfiguration()


class APIGatewayConfigEntry(ConfigEntry, frozen=True):
    """
    The gateways with one name. Routes define their services.

    @ivar status: set by the leader.
    """

    KIND: ClassVar[str] = "api-gateway"
    READ: ClassVar[str] = "service"

    kind: str = KIND
    listeners: tuple[APIGatewayListener, ...] | None = None
    name: str = ""
    status: Status = Status()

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
    if listener.protocol not in ("http", "tcp"):
        raise InvalidRequest(
            f"unsupported listener protocol {quote(listener.protocol)}, must be one of 'tcp', or 'http'"
        )
    if listener.protocol == "tcp" and listener.hostname:
        raise InvalidRequest("hostname specification is not supported when using TCP")
    if not 0 < listener.port <= PORT_MAX:
        raise InvalidRequest(f"listener port {listener.port} not in the range 1-65535")
    if "*" in listener.hostname.removeprefix("*."):
        raise InvalidRequest(
            f"host {quote(listener.hostname)} is not valid, a wildcard specifier is only allowed as the left-most label"
        )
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
