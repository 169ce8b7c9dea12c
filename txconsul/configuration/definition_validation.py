"""
Finds errors in the services and checks of configuration files.

Definitions stay as they are in the file. They become records when they are registered.

Source: Consul's "Services configuration reference" and "Health check configuration reference".
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from txconsul.api.methods.mesh.service_validation import service_problem
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.configuration.definitions.sidecar import SUFFIX, as_service
from txconsul.configuration.merged_values import MergedValues
from txconsul.language.duration import BadDuration, parse_duration
from txconsul.language.go.quote import quote
from txconsul.records.catalog.enterprise_fields import AI, DESTINATION_PORT, LOCAL_SERVICE_PORTS, EnterpriseField
from txconsul.records.catalog.metadata_validation import service_metadata_problem
from txconsul.records.catalog.services import NodeService, ServiceConnect, ServiceDefinition
from txconsul.records.catalog.sidecar_warning import sidecar_warning

_CHECK_DURATIONS = ("interval", "timeout", "ttl", "deregister_critical_service_after")
_WEIGHT_MAX = 65535

_Definition = Mapping[str, Any]


def collect_definition_errors(values: MergedValues, services: list[_Definition], checks: list[_Definition]) -> None:
    """Add the errors in single fields of check and service definitions to C{values}."""
    for check in checks:
        _validate_check(values, check, "checks")
    for service in services:
        _validate_service(values, service)


def definition_warnings(services: Iterable[_Definition], checks: Iterable[_Definition]) -> Iterator[str]:
    """Yield the warnings about valid definitions. A sidecar's alias check may be among the separate checks."""
    aliased = {check.get("service_id") for check in checks if check.get("alias_service")}
    for service in services:
        sidecar = service.get("connect", {}).get("sidecar_service")
        if sidecar is not None and any(_checks_of(sidecar)):
            definition = from_configuration(ServiceDefinition, service)
            if f"{definition.id or definition.name}{SUFFIX}" not in aliased and (text := sidecar_warning(definition)):
                yield text


def _validate_check(values: MergedValues, check: _Definition, key: str, suffix: str = "") -> None:
    for name in _CHECK_DURATIONS:
        if name in check:
            values.seconds(check[name], f"check[{check.get('id', '')}].{name}{suffix}", key)


def _validate_service(values: MergedValues, service: _Definition) -> None:
    name = service.get("name", "")
    for check in _checks_of(service):
        _validate_check(values, check, "services", f" of service {quote(name)}")
    problem = service_metadata_problem(service.get("kind", ""), service.get("meta"))
    values.add_error_if(problem, "services", f"invalid meta for service {name}: {problem}")
    weights = service.get("weights", {})
    problem = weight_problem(weights.get("passing", 1), weights.get("warning", 1))
    values.add_error_if(problem, "services", f"Invalid weight definition for service {name}: {problem}")
    values.add_error_if(
        "socket_path" in service and not service.keys().isdisjoint(("port", "ports", "address")),
        "services",
        f"service {name} cannot have both socket path {service.get('socket_path')} and address/port",
    )
    _refuse_enterprise(values, AI, service)
    _validate_proxy(values, service.get("proxy", {}))
    sidecar = service.get("connect", {}).get("sidecar_service")
    if sidecar is not None:
        _validate_service(values, sidecar)
        values.add_error_if(sidecar.get("id"), "services", "sidecar_service can't specify an ID")
        values.add_error_if(
            sidecar.get("connect", {}).get("sidecar_service") is not None,
            "services",
            "sidecar_service can't have a nested sidecar_service",
        )


def _validate_proxy(values: MergedValues, proxy: _Definition) -> None:
    for upstream in proxy.get("upstreams", ()):
        mode = upstream.get("local_bind_socket_mode", "0")
        values.add_error_if(
            not re.fullmatch("[0-7]{1,11}", mode), "services", f"local_bind_socket_mode: invalid mode: {mode}"
        )
        _validate_mesh_gateway(values, upstream)
        _refuse_enterprise(values, DESTINATION_PORT, upstream)
    _refuse_enterprise(values, LOCAL_SERVICE_PORTS, proxy)
    _validate_mesh_gateway(values, proxy)
    mode = proxy.get("mode", "")
    values.add_error_if(mode not in ("", "direct", "transparent"), "services", f"Invalid Proxy Mode: {quote(mode)}")


def _refuse_enterprise(values: MergedValues, field: EnterpriseField, block: _Definition) -> None:
    problem = field.problem(block.get(field.key))
    values.add_error_if(problem, "services", f"{field.key}: {problem}")


def _validate_mesh_gateway(values: MergedValues, block: _Definition) -> None:
    mode = block.get("mesh_gateway", {}).get("mode", "")
    values.add_error_if(
        mode not in ("", "none", "local", "remote"), "services", f"Invalid Mesh Gateway Mode: {quote(mode)}"
    )


def weight_problem(passing: int, warning: int) -> str:
    """The error in the DNS weights of a service, or an empty string."""
    if passing < 1:
        return "Passing must be greater than 0"
    if warning < 0:
        return "Warning must be greater or equal than 0"
    if max(passing, warning) > _WEIGHT_MAX:
        return f"DNS Weight must be between 0 and {_WEIGHT_MAX}"
    return ""


def _checks_of(service: _Definition) -> Iterator[_Definition]:
    yield from service.get("checks", ())
    if "check" in service:
        yield service["check"]


def check_problem(check: _Definition) -> str:
    """The error in the definition of a check, or an empty string."""
    script, alias = bool(check.get("args")), bool(check.get("alias_node") or check.get("alias_service"))
    kinds = ("http", "tcp", "udp", "grpc", "h2ping", "os_service", "plugin")
    needs_interval = script or any(check.get(kind) for kind in kinds)
    interval, ttl = _nanoseconds(check, "interval"), _nanoseconds(check, "ttl")
    if interval > 0 and ttl > 0:
        return "Interval and TTL cannot both be specified"
    if needs_interval and interval <= 0:
        return "Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks"
    if needs_interval and alias:
        return "Interval cannot be set for Alias checks"
    if alias and ttl > 0:
        return "TTL must be not be set for Alias checks"
    if not needs_interval and not alias and ttl <= 0:
        return "TTL must be > 0 for TTL checks"
    if check.get("output_max_size", 0) < 0:
        return "MaxOutputMaxSize must be positive"
    critical = check.get("failures_before_critical", 0)
    if check.get("failures_before_warning", critical) > critical:
        return "FailuresBeforeWarning can't be higher than FailuresBeforeCritical"
    return ""


def _nanoseconds(check: _Definition, name: str) -> int:
    try:
        return parse_duration(check[name]) if name in check else 0
    except BadDuration:
        # The error is already collected.
        return 0


def definition_problem(service: _Definition) -> str:
    """The error in the definition of a service, or an empty string."""
    problem = service_problem(_as_node_service(service))
    if problem:
        return problem
    for check in _checks_of(service):
        problem = check_problem(check)
        if problem:
            return f"check {quote(check.get('name', ''))}: {problem}"
    return ""


def _as_node_service(service: _Definition) -> NodeService:
    """Convert a service definition from a file to the service that would be registered, without its checks."""
    service_fields = {name: value for name, value in service.items() if name not in ("check", "checks", "connect")}
    connect = service.get("connect", {})
    # The sidecar's own definition has been validated before.
    sidecar = None if connect.get("sidecar_service") is None else ServiceDefinition()
    registered = as_service(from_configuration(ServiceDefinition, service_fields))
    return replace(registered, connect=ServiceConnect(native=connect.get("native", False), sidecar_service=sidecar))
