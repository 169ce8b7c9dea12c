"""
Validate service definitions from the HTTP API and from configuration files.

Source: Consul's documentation of the agent's HTTP API, service registration.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from ipaddress import ip_address

import msgspec

from txconsul.api.methods.mesh.service_validation import check_tagged_addresses, port_problem, service_problem
from txconsul.configuration.addresses import is_wildcard
from txconsul.configuration.definition_validation import check_problem, weight_problem
from txconsul.configuration.definitions.conversion import to_configuration
from txconsul.configuration.definitions.plan import ServicePlan
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.records.catalog.metadata_validation import service_metadata_problem
from txconsul.records.catalog.services import CheckType, NodeService, ServiceAddress
from txconsul.records.health import CRITICAL, PASSING, WARNING

STATUSES = (PASSING, WARNING, CRITICAL)


def validate_service(registration: ServicePlan, dual_stack: bool) -> None:
    """
    Validate a definition from the HTTP API.

    @raise BadRequest: it is invalid. The message has the reason.
    """
    definition, service, checks, sidecar = registration
    if not definition.name:
        raise BadRequest("Missing service name")
    if is_wildcard(definition.address):
        raise BadRequest("Invalid service address")
    if definition.weights is not None:
        _refuse("Invalid Weights", weight_problem(definition.weights.passing, definition.weights.warning))
    _refuse("Invalid Service Meta", service_metadata_problem(definition.kind, definition.meta))
    if definition.connect is not None:
        service = msgspec.structs.replace(service, connect=definition.connect)
    _refuse("Validation failed", service_problem(service) or port_problem(service, dual_stack))
    _validate_checks(checks, "Invalid check")
    if sidecar is not None:
        _validate_checks(sidecar.checks, "Invalid check in sidecar_service")
        _refuse("Invalid SidecarService", service_metadata_problem(sidecar.definition.kind, sidecar.definition.meta))
        _refuse(
            "Failed Validation",
            service_problem(sidecar.service, complete=False) or port_problem(sidecar.service, dual_stack),
        )


def catalog_names(registration: ServicePlan) -> Iterator[str]:
    """Yield the names and IDs by which the catalog will find a service, its sidecar and their checks."""
    for plan in filter(None, (registration, registration.sidecar)):
        yield from (plan.service.id, plan.service.service, *(check.check_id for check in plan.checks))


def _refuse(prefix: str, problem: str) -> None:
    """@raise BadRequest: there is a problem."""
    if problem:
        raise BadRequest(f"{prefix}: {problem}")


def validate_runnable(registration: ServicePlan) -> None:
    """
    Validate the properties that are required for every service, whatever its source; first for its sidecar.

    @raise InvalidRequest: the name is missing, or a tagged address is invalid.
    """
    if not registration.service.service:
        raise InvalidRequest("Service name missing")
    if registration.sidecar is not None:
        nested = registration.sidecar.definition
        if nested.id:
            _refuse("Invalid SidecarService", "sidecar service cannot specify an ID as it's managed by the agent")
        if nested.connect is not None and nested.connect.sidecar_service is not None:
            _refuse("Invalid SidecarService", "sidecar service cannot have a nested sidecar service")
        check_tagged_addresses(registration.sidecar.service)
    check_tagged_addresses(registration.service)


def _validate_checks(checks: Sequence[CheckType], prefix: str) -> None:
    """@raise BadRequest: a check is invalid."""
    for check in checks:
        _refuse(prefix, check_problem(to_configuration(check)))
    for check in checks:
        if check.status and check.status not in STATUSES:
            raise BadRequest("Status for checks must 'passing', 'warning', 'critical'")


def tagged_addresses(service: NodeService) -> dict[str, ServiceAddress] | None:
    """Return the tagged addresses, including those that follow from the service's own address."""
    try:
        version = ip_address(service.address).version
    except ValueError:
        return service.tagged_addresses
    own_address = ServiceAddress(address=service.address, port=service.port)
    addresses = dict(service.tagged_addresses or {})
    for place in ("lan", "wan"):
        addresses.setdefault(f"{place}_ipv{version}", own_address)
    return addresses
