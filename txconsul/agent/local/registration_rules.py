"""
Validate service definitions from the HTTP API and from configuration files.

Source: Consul's documentation of the agent's HTTP API, service registration.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from ipaddress import ip_address

import msgspec

from txconsul.agent.configuration.definition_validation import check_problem, metadata_problem, weight_problem
from txconsul.agent.definitions.conversion import as_configured
from txconsul.agent.definitions.sidecar import as_service, checks_of, sidecar_of
from txconsul.endpoints.mesh.service_validation import check_tagged_addresses, service_problem
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.records.catalog.services import CheckType, NodeService, ServiceAddress, ServiceDefinition
from txconsul.records.health import CRITICAL, PASSING, WARNING

STATUSES = (PASSING, WARNING, CRITICAL)
_ANY_ADDRESSES = frozenset({"0.0.0.0", "::", "[::]"})
#: With this key, a mesh gateway is used for WAN federation.
_MESH_GATEWAY_KEYS = frozenset({"consul-wan-federation"})


def vet_service(definition: ServiceDefinition) -> None:
    """
    Validate a definition from the HTTP API.

    @raise BadRequest: it is invalid. The text has the reason.
    """
    if not definition.name:
        raise BadRequest("Missing service name")
    if definition.address in _ANY_ADDRESSES:
        raise BadRequest("Invalid service address")
    if definition.weights is not None:
        _refuse("Invalid Weights", weight_problem(definition.weights.passing, definition.weights.warning))
    _refuse("Invalid Service Meta", _meta_problem(definition.kind, definition.meta))
    registered = as_service(definition)
    if definition.connect is not None:
        registered = msgspec.structs.replace(registered, connect=definition.connect)
    _refuse("Validation failed", service_problem(registered))
    _vet_checks(checks_of(definition), "Invalid check")
    sidecar = None if definition.connect is None else definition.connect.sidecar_service
    if sidecar is not None:
        _vet_checks(checks_of(sidecar), "Invalid check in sidecar_service")
        _refuse("Invalid SidecarService", _meta_problem(sidecar.kind, sidecar.meta))
        _refuse("Failed Validation", service_problem(sidecar_of(as_service(definition), sidecar), complete=False))


def _refuse(what: str, problem: str) -> None:
    """@raise BadRequest: there is a problem."""
    if problem:
        raise BadRequest(f"{what}: {problem}")


def vet_runnable(definition: ServiceDefinition) -> None:
    """
    Validate the properties that are required for every service, whatever its source; first for its sidecar.

    @raise InvalidRequest: the name is missing, or a tagged address is invalid.
    """
    service = as_service(definition)
    nested = None if definition.connect is None else definition.connect.sidecar_service
    if not service.service:
        raise InvalidRequest("Service name missing")
    if nested is not None and nested.id:
        raise BadRequest("Invalid SidecarService: sidecar service cannot specify an ID as it's managed by the agent")
    if nested is not None and nested.connect is not None and nested.connect.sidecar_service is not None:
        raise BadRequest("Invalid SidecarService: sidecar service cannot have a nested sidecar service")
    for registered in (service,) if nested is None else (sidecar_of(service, nested), service):
        check_tagged_addresses(registered)


def _vet_checks(checks: Iterable[CheckType], what: str) -> None:
    """@raise BadRequest: a check is invalid."""
    given = list(checks)
    for check in given:
        _refuse(what, check_problem(as_configured(check)))
    for check in given:
        if check.status and check.status not in STATUSES:
            raise BadRequest("Status for checks must 'passing', 'warning', 'critical'")


def _meta_problem(kind: str, meta: Mapping[str, str] | None) -> str:
    return metadata_problem(meta or {}, _MESH_GATEWAY_KEYS if kind == "mesh-gateway" else frozenset())


def tagged_addresses(service: NodeService) -> dict[str, ServiceAddress] | None:
    """Return the tagged addresses, including those that follow from the service's own address."""
    try:
        version = ip_address(service.address).version
    except ValueError:
        return service.tagged_addresses
    own = ServiceAddress(address=service.address, port=service.port)
    found = dict(service.tagged_addresses or {})
    for place in ("lan", "wan"):
        found.setdefault(f"{place}_ipv{version}", own)
    return found
