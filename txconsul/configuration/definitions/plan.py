"""Convert a service definition to what it registers. Permissions, validation and registration all read this plan."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from txconsul.configuration.definitions.sidecar import as_service, checks_of, checks_or_defaults, sidecar_of
from txconsul.language.ip_addresses import LOOPBACK_IPV6
from txconsul.records.catalog.services import CheckType, NodeService, ServiceDefinition


class ServicePlan(NamedTuple):
    """
    A service with its checks and its sidecar.

    @ivar checks: those of the definition. A sidecar gets its default checks from L{complete_sidecar}.
    """

    definition: ServiceDefinition
    service: NodeService
    checks: tuple[CheckType, ...]
    sidecar: ServicePlan | None = None


def plan_registration(definition: ServiceDefinition) -> ServicePlan:
    """Return what a definition registers. It may be invalid, since permissions are checked before validation."""
    service, sidecar = as_service(definition), None
    nested = None if definition.connect is None else definition.connect.sidecar_service
    if nested is not None:
        sidecar = ServicePlan(nested, sidecar_of(service, nested), checks_of(nested))
    return ServicePlan(definition, service, checks_of(definition), sidecar)


def complete_sidecar(
    sidecar: ServicePlan, port: int, deregister_after: int = 0, dual_stack: bool = False
) -> ServicePlan:
    """
    Return a sidecar with its port, and with the default checks if it has no others.

    @param deregister_after: nanoseconds after which the default checks remove a critical sidecar; 0 for never.
    @param dual_stack: whether the default addresses of the service and of the check are IPv6.
    """
    proxy, defined_proxy = sidecar.service.proxy, sidecar.definition.proxy
    if dual_stack and proxy.local_service_address and not (defined_proxy and defined_proxy.local_service_address):
        proxy = msgspec.structs.replace(proxy, local_service_address=LOOPBACK_IPV6)
    service = msgspec.structs.replace(sidecar.service, port=port, proxy=proxy)
    checks = checks_or_defaults(service, sidecar.checks, deregister_after, dual_stack)
    return ServicePlan(sidecar.definition, service, checks)
