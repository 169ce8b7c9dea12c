"""
C{service-defaults} entries: settings for all instances of a service and for their upstreams.

Source: Consul's documentation of service defaults; Consul's type ServiceConfigEntry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import replace

from txconsul.errors import InvalidRequest, several
from txconsul.language.host_port import PORT_MAX
from txconsul.language.ip_addresses import parse_ip
from txconsul.records.base import DURATION_INPUT, NEWER, OMIT_JSON, UINT, Duration, Record, Uint
from txconsul.records.catalog.services import EnvoyExtension, ExposeConfig, MeshGatewayConfig, TransparentProxyConfig
from txconsul.records.config_entry.base import ConfigEntry, check_meta, refuse
from txconsul.records.config_entry.envoy.limits import lower_limits
from txconsul.records.config_entry.proxy_defaults import check_mutual_tls_mode
from txconsul.records.config_entry.rate_limits import RateLimits

_PROTOCOLS = ("", "http", "http2", "grpc", "tcp")
_BALANCES = ("", "exact_balance")
#: The longest DNS name, and the longest label.
_NAME_BYTES_MAX, _LABEL_BYTES_MAX = 255, 63
#: Envoy's limit for the size of a request's headers.
HEADERS_KB_MAX = 8192


class DestinationConfig(Record, frozen=True):
    """The location of a service outside the mesh: names or addresses, and a port."""

    addresses: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    port: Annotated[int, OMIT_JSON] = 0


class PassiveHealthCheck(Record, frozen=True):
    """
    When a proxy ejects a failing instance; durations in ns.

    @ivar consecutive_5xx: replaces C{max_failures}, unless it is 0.
    @ivar consecutive_gateway_failure: counts only the statuses 502, 503 and 504, and failed connections.
    """

    base_ejection_time: Annotated[int | None, OMIT_JSON, DURATION_INPUT] = None
    consecutive_5xx: Annotated[int | None, NEWER, UINT] = None
    consecutive_gateway_failure: Annotated[int | None, NEWER, UINT] = None
    enforcing_consecutive_5xx: Annotated[int | None, OMIT_JSON, UINT] = None
    enforcing_consecutive_gateway_failure: Annotated[int | None, NEWER, UINT] = None
    interval: Annotated[Duration, OMIT_JSON, DURATION_INPUT] = 0
    max_ejection_percent: Annotated[int | None, OMIT_JSON, UINT] = None
    max_failures: Annotated[Uint, OMIT_JSON] = 0

    def problem(self) -> str:
        """The problem with the settings; empty if there is none."""
        if self.interval < 0:
            return "passive health check interval cannot be negative"
        for name, percentage in (
            ("enforcing_consecutive_5xx", self.enforcing_consecutive_5xx),
            ("enforcing_consecutive_gateway_failure", self.enforcing_consecutive_gateway_failure),
            ("max_ejection_percent", self.max_ejection_percent),
        ):
            if percentage is not None and percentage > 100:
                return f"passive health check {name} must be a percentage between 0 and 100"
        negative = self.base_ejection_time is not None and self.base_ejection_time < 0
        return "passive health check base_ejection_time cannot be negative" if negative else ""


class UpstreamLimits(Record, frozen=True):
    """Limits of a proxy for an upstream; None for Envoy's defaults."""

    max_concurrent_requests: Annotated[int | None, OMIT_JSON] = None
    max_connections: Annotated[int | None, OMIT_JSON] = None
    max_pending_requests: Annotated[int | None, OMIT_JSON] = None
    passive_health_check: Annotated[PassiveHealthCheck | None, NEWER] = None

    def problem(self) -> str:
        """The problem with the limits; empty if there is none."""
        for name, value in (
            ("connections", self.max_connections),
            ("pending requests", self.max_pending_requests),
            ("concurrent requests", self.max_concurrent_requests),
        ):
            if value is not None and value < 0:
                return f"max {name} cannot be negative"
        return "" if self.passive_health_check is None else self.passive_health_check.problem()


class UpstreamConfig(Record, frozen=True):
    """Settings for one upstream or, without a name, for all."""

    balance_outbound_connections: Annotated[str, OMIT_JSON] = ""
    connect_timeout_ms: Annotated[int, OMIT_JSON] = 0
    envoy_cluster_json: Annotated[str, OMIT_JSON] = msgspec.field(name="EnvoyClusterJSON", default="")
    envoy_listener_json: Annotated[str, OMIT_JSON] = msgspec.field(name="EnvoyListenerJSON", default="")
    limits: Annotated[UpstreamLimits | None, OMIT_JSON] = None
    mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    name: Annotated[str, OMIT_JSON] = ""
    passive_health_check: Annotated[PassiveHealthCheck | None, OMIT_JSON] = None
    peer: str = ""
    protocol: Annotated[str, OMIT_JSON] = ""

    def normalize(self) -> UpstreamConfig:
        """Return the settings as they are stored."""
        return replace(self, protocol=self.protocol.lower(), connect_timeout_ms=max(0, self.connect_timeout_ms))

    def problems(self, named: bool) -> list[str]:
        """Return the problems. C{named}: whether the settings must be for one upstream."""
        if named and self.name in ("", "*"):
            return ["Wildcard name is not supported" if self.name else "Name is required"]
        if self.name and not named:
            return ["Name must be empty"]
        balance = self.balance_outbound_connections
        problems = [part.problem() for part in (self.passive_health_check, self.limits) if part is not None]
        if balance not in _BALANCES:
            problems.append(f"invalid value for balance_outbound_connections: {balance}")
        return [problem for problem in problems if problem]


class UpstreamConfiguration(Record, frozen=True):
    """Settings for upstreams: for some by name, and defaults for the others."""

    defaults: Annotated[UpstreamConfig | None, OMIT_JSON] = None
    overrides: Annotated[tuple[UpstreamConfig | None, ...] | None, OMIT_JSON] = None

    def problems(self) -> list[str]:
        """Return one message for each override that has problems, and one for the defaults if they have any."""
        labelled_problems = [
            (f"override for {override.name}:{override.peer}", override.problems(True))
            for override in self.overrides or ()
            if override is not None
        ]
        if self.defaults is not None:
            labelled_problems.append(("defaults", self.defaults.problems(False)))
        return [f"error in upstream {which}: {several(problems)}" for which, problems in labelled_problems if problems]


class ServiceConfigEntry(ConfigEntry, frozen=True):
    """
    Settings for all instances of a service.

    @ivar destination: its location, if it is outside the mesh.
    @ivar mode: how its proxies receive traffic: C{transparent}, C{direct} or empty.
    @ivar protocol: C{http}, C{http2}, C{grpc}, C{tcp}, or empty for the default of all proxies.
    """

    KIND: ClassVar[str] = "service-defaults"
    READ: ClassVar[str] = "service"
    WRITE: ClassVar[str] = "service"

    balance_inbound_connections: Annotated[str, OMIT_JSON] = ""
    destination: Annotated[DestinationConfig | None, OMIT_JSON] = None
    envoy_extensions: Annotated[tuple[EnvoyExtension, ...] | None, OMIT_JSON] = None
    expose: ExposeConfig = ExposeConfig()
    external_sni: Annotated[str, OMIT_JSON] = ""
    kind: str = ""
    local_connect_timeout_ms: Annotated[int, OMIT_JSON] = 0
    local_request_timeout_ms: Annotated[int, OMIT_JSON] = 0
    max_inbound_connections: Annotated[int, OMIT_JSON] = 0
    max_request_headers_kb: Annotated[int, NEWER, UINT] = msgspec.field(name="MaxRequestHeadersKB", default=0)
    mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    mode: Annotated[str, OMIT_JSON] = ""
    mutual_tls_mode: Annotated[str, OMIT_JSON] = ""
    name: str = ""
    protocol: str = ""
    rate_limits: Annotated[RateLimits | None, OMIT_JSON] = None
    transparent_proxy: TransparentProxyConfig = TransparentProxyConfig()
    upstream_config: Annotated[UpstreamConfiguration | None, OMIT_JSON] = None

    def normalize(self) -> ServiceConfigEntry:
        """Return the entry as it is stored: protocols in lower case."""
        upstreams = self.upstream_config
        if upstreams is not None:
            overrides = upstreams.overrides and tuple(
                [override and override.normalize() for override in upstreams.overrides]
            )
            defaults = upstreams.defaults and upstreams.defaults.normalize()
            upstreams = replace(upstreams, overrides=overrides, defaults=defaults)
        return lower_limits(replace(self, kind=self.KIND, protocol=self.protocol.lower(), upstream_config=upstreams))

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid; the message has all problems."""
        if not self.name:
            raise InvalidRequest("Name is required")
        if self.name == "*":
            raise InvalidRequest("service-defaults name must be the name of a service, and not a wildcard")
        problems = check_meta(self.meta)
        if self.balance_inbound_connections not in _BALANCES:
            problems.append(f"invalid value for balance_inbound_connections: {self.balance_inbound_connections}")
        if self.protocol not in _PROTOCOLS:
            problems.append(f"invalid value for protocol: {self.protocol}")
        if self.max_request_headers_kb > HEADERS_KB_MAX:
            problems.append(f"MaxRequestHeadersKB must not be greater than {HEADERS_KB_MAX}")
        if self.upstream_config is not None and self.destination is not None:
            refuse([*problems, "UpstreamConfig and Destination are mutually exclusive for service defaults"])
        if self.upstream_config is not None:
            problems += self.upstream_config.problems()
        if self.destination is not None:
            problems += _destination_problems(self.destination)
        if self.rate_limits is not None:
            problems += self.rate_limits.problems(self.protocol)
        if self.envoy_extensions:
            from txconsul.records.config_entry.envoy.extensions import (
                check_extensions,  # loaded by servers at their start
            )

            problems += check_extensions(self.envoy_extensions)
        check_mutual_tls_mode(self.mutual_tls_mode)
        refuse(problems)


def _destination_problems(destination: DestinationConfig) -> list[str]:
    problems, seen = [], set()
    if not destination.addresses:
        problems.append("Destination must contain at least one valid address")
    for address in destination.addresses or ():
        if address in seen:
            problems.append(f"Duplicate address '{address}' is not allowed")
        elif not _is_reachable(address):
            why = f"Could not validate address {address} as an IP or Hostname"
            problems.append(f"Destination address '{address}' is invalid {why}")
        seen.add(address)
    if not 1 <= destination.port <= PORT_MAX:
        problems.append(f"Invalid Port number {destination.port}")
    return problems


def _is_reachable(address: str) -> bool:
    if parse_ip(address) is None:
        name = address.removesuffix(".")
        labels = name.encode("utf-8", "surrogateescape").split(b".")
        fits = all(0 < len(label) <= _LABEL_BYTES_MAX for label in labels) and len(name) < _NAME_BYTES_MAX
        return fits and "*" not in address
    return "%" not in address
