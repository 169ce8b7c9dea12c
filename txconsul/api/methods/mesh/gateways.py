"""
Catalog: virtual IPs, and services behind gateways.

Source: Consul's documentation of transparent proxy, of gateways, and of the catalog HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.basics.caching.entry import CachedType
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, Rows, read, write
from txconsul.errors import InvalidRequest
from txconsul.language.ip_addresses import parse_ip, unmapped
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.command import Command
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.virtual_ip import (
    AssignServiceManualVIPsRequest,
    AssignServiceManualVIPsResponse,
    PeeredServiceName,
    ServiceName,
    ServiceVirtualIP,
)
from txconsul.state.db.watches import (
    Key,
    config_entries,
    config_entry,
    instances,
    mesh,
    mesh_instances,
    service,
    table,
    virtual_ip,
)
from txconsul.state.schema.gateway_kinds import ANY, INGRESS, ROUTE_KINDS, TERMINATING, linked_services

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

#: The most virtual IPs that can be assigned to a service by hand, as in Consul.
MANUAL_MAX = 8


@read(
    "Catalog.VirtualIPForService",
    ServiceSpecificRequest,
    lambda request: (virtual_ip(request.service_name, request.peer_name),),
    cached_as=CachedType("virtual-ip", refreshes=False, blocks=False),  # Consul's reply has no index
)
def virtual_ip_for_service(store: Store, request: ServiceSpecificRequest, authorizer: Authorizer) -> tuple[int, str]:
    """The virtual IP of a service; empty for none."""
    if not (request.peer_name and authorizer.for_imported().may("read", "service")):
        authorizer.require("read", "service", request.service_name)
    index = store.tables.index("service-virtual-ips") or 1
    return index, store.virtual_ips.of_service(request.service_name, request.peer_name)


def _linked_service_keys(store: Store, request: ServiceSpecificRequest) -> list[Key]:
    """The row of a service has its kind and an index, which depend on its instances."""
    entries = [store.config_entries.get(kind, request.service_name) for kind in (INGRESS, TERMINATING)]
    names = [name for entry in entries if entry is not None for _, name in linked_services(entry)]
    return [table("services")] if ANY in names else [*map(instances, names), *map(mesh_instances, names)]


@read(
    "Catalog.GatewayServices",
    ServiceSpecificRequest,
    lambda request: (table("config-entries"),),
    watch_state=_linked_service_keys,
    cached_as=CachedType("gateway-services"),
    reply=Rows("Services", GatewayService),
)
def gateway_services(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> tuple[int, list[GatewayService]]:
    """The services behind a terminating or ingress gateway."""
    authorizer.require("read", "service", request.service_name)
    index, links = store.catalog.gateway_services(request.service_name)
    return index, authorizer.filter_readable(links, acl_filters.gateway_service)


def _gateway_watch_keys(request: ServiceSpecificRequest) -> tuple[Key, ...]:
    """A wildcard includes a service because of its instances, or of the destination in its defaults."""
    kind, name = request.service_kind, request.service_name
    return config_entries(ROUTE_KINDS.get(kind, kind)), mesh(name), config_entry("service-defaults", name)


def gateway_keys(store: Store, kind: str, name: str) -> list[Key]:
    """The watch keys of the instances of a service's gateways. Any service with a gateway's name counts."""
    return [*map(service, store.tables.gateways.names(kind, name.lower()))]


def _gateway_instance_keys(store: Store, request: ServiceSpecificRequest) -> list[Key]:
    """The mesh key of the service covers the instances of its terminating gateways."""
    kind = request.service_kind
    return gateway_keys(store, kind, request.service_name) if kind in ROUTE_KINDS else []


@read(
    "Internal.ServiceGateways",
    ServiceSpecificRequest,
    _gateway_watch_keys,
    watch_state=_gateway_instance_keys,
    cached_as=CachedType("service-gateways"),
    reply=Rows("Nodes", CheckServiceNode, True),
)
def service_gateways(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> tuple[int, list[CheckServiceNode]]:
    """The gateways of a kind in front of a service, for transparent proxies."""
    if not request.service_name:
        raise InvalidRequest("Must provide gateway name")
    authorizer.require("read", "service", request.service_name)
    index, gateways = store.catalog.gateway_instances(request.service_kind, request.service_name)
    return index, authorizer.filter_readable(gateways, acl_filters.instance)


@write(
    "Internal.AssignManualServiceVIPs",
    AssignServiceManualVIPsRequest,
    Command.UPDATE_VIRTUAL_IP,
    reply=AssignServiceManualVIPsResponse,
)
def assign_manual_service_vips(
    store: Store, request: AssignServiceManualVIPsRequest, authorizer: Authorizer, leader: LeaderContext
) -> ServiceVirtualIP | NoCommit:
    """Assign virtual IPs to a service manually."""
    authorizer.require("write", "mesh")
    addresses = tuple(dict.fromkeys(request.manual_vips or ()))
    if len(request.manual_vips or ()) > MANUAL_MAX:
        raise InvalidRequest(f"cannot associate more than {MANUAL_MAX} manual virtual IPs with the same service")
    for string in addresses:
        _validate_ipv4(string)
    existing = store.virtual_ips.manual(request.service)
    if existing is not None and set(existing) == set(addresses):
        return NoCommit(AssignServiceManualVIPsResponse(found=True))
    return ServiceVirtualIP(
        service=PeeredServiceName(service_name=ServiceName(name=request.service)), manual_ips=addresses or None
    )


def _validate_ipv4(string: str) -> None:
    """@raise InvalidRequest: this is no IPv4 address."""
    address = None if "%" in string else parse_ip(string)
    if address is None or unmapped(address).version != 4:
        description = "<nil>" if address is None else str(address)
        raise InvalidRequest(f'"{description}" is not a valid IPv4 address')
