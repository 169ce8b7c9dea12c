"""
The relation between gateways and services, from the gateways' config entries and the catalog.

A terminating gateway represents services outside the mesh, so its instances are included in the responses about them.
An ingress gateway gives clients outside the mesh access to services inside. Both may have a wildcard: all services
outside the mesh, or all inside.

Source: Consul's documentation of both kinds of gateways and of C{/v1/catalog/gateway-services}. Departure: in Consul's
table, the services of a gateway can depend on whether they or the gateway's entry were written first; here they do not.
Only the service kind does, which is derived from the indexes, see L{Gateways._kind_of}.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.connect.chain_config_entries import CHAIN_KINDS
from txconsul.connect.discovery_chain import Chain
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.config_entry.terminating_gateway import TerminatingGatewayConfigEntry
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.state.schema.gateway_kinds import (
    ANY,
    API,
    INGRESS,
    TERMINATING,
    linked_services,
)

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Pair, Tables

#: The servers' own service, which gateways never have.
_CONSUL = "consul"


class Gateways:
    """Computes the relation from the tables; nothing is stored."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def names(self, kind: str, service: str) -> list[str]:
        """
        The gateways of a kind for a service, by their names in lower case.

        @param service: its name in lower case.
        """
        if kind == API:
            return [name for _, name in self._tables.api_gateways_by_service.keys(service)]
        by_service = self._tables.gateways_by_service
        keys = by_service.keys((kind, service))
        if (kind, ANY) in by_service and self._wildcard_includes(kind, service):
            keys = sorted({*keys, *by_service.keys((kind, ANY))})
        return [name for _, name in keys]

    def instances(self, kind: str, service: str) -> list[Pair]:
        """
        The instances of these gateways, by their keys in the table of services. As in Consul, any service with the name
        of a gateway's entry counts.
        """
        by_name = self._tables.services_by_name
        return [key for name in self.names(kind, service) for key in by_name.keys(name)]

    def services_of_entry(self, entry: ConfigEntry | None) -> Iterable[str]:
        """
        The services, in lower case, that terminating gateways represent because of an entry: those of the gateway
        itself or, if a gateway has a wildcard, a service that is not in the catalog.
        """
        if isinstance(entry, TerminatingGatewayConfigEntry):
            named = {name for _, name in linked_services(entry)}
            return named | self._wildcard_services(TERMINATING).keys() if ANY in named else named
        if isinstance(entry, ServiceConfigEntry) and entry.destination is not None:
            return (entry.name.lower(),) if (TERMINATING, ANY) in self._tables.gateways_by_service else ()
        return ()

    def is_linked(self, service: str) -> bool:
        """Whether any running gateway has a service, by its name in lower case."""
        tables = self._tables
        running = [name for name in self.names(INGRESS, service) if name in tables.services_by_name]
        return bool(self.instances(TERMINATING, service)) or any(self._listens_for(name, service) for name in running)

    def _listens_for(self, gateway: str, service: str) -> bool:
        """Whether an ingress gateway names a service, or has a wildcard with its protocol."""
        if (INGRESS, gateway) in self._tables.gateways_by_service.keys((INGRESS, service)):
            return True
        entry, protocol = self._tables.config_entries.rows[INGRESS, gateway], self.protocol(service)
        assert isinstance(entry, IngressGatewayConfigEntry)
        listeners = [listener for listener in entry.listeners or () if listener.protocol == protocol]
        return any(routed.name == ANY for listener in listeners for routed in listener.services or ())

    def names_for_entry(self, entry: ConfigEntry | None) -> Iterator[str]:
        """The gateways and services, in lower case, whose lists change with an entry."""
        if isinstance(entry, (IngressGatewayConfigEntry, TerminatingGatewayConfigEntry)):
            yield entry.name.lower()
            named = {name for _, name in linked_services(entry)}
            yield from named | self._wildcard_services(entry.KIND).keys() if ANY in named else named
        elif entry is not None and entry.KIND in (ServiceConfigEntry.KIND, ProxyConfigEntry.KIND, *CHAIN_KINDS):
            yield from self._wildcard_gateways()
            if not isinstance(entry, ProxyConfigEntry):
                yield entry.entry_name.lower()
            if (INGRESS, ANY) in self._tables.gateways_by_service:
                yield from self._sharing_protocol(entry)

    def _sharing_protocol(self, entry: ConfigEntry) -> Iterable[str]:
        """The other services, in lower case, whose protocol an entry may change. Their chains can lead to it."""
        if isinstance(entry, ProxyConfigEntry):
            return self._tables.names_of_kind("connect-enabled")
        return [name for kind in CHAIN_KINDS for _, name in self._tables.config_entries_by_kind.keys(kind)]

    def names_for_instance(self, service: NodeService) -> Iterator[str]:
        """The gateways and services, in lower case, whose lists change when an instance is added or removed."""
        for kind in (INGRESS, TERMINATING):
            yield from self.names_for_entry(self._tables.config_entries.rows.get((kind, service.service.lower())))
        yield from self._wildcard_gateways()

    def _wildcard_gateways(self) -> list[str]:
        """Gateways with a wildcard."""
        by_service = self._tables.gateways_by_service
        return [name for kind in (INGRESS, TERMINATING) for _, name in by_service.keys((kind, ANY))]

    def rows(self, gateway: str) -> list[GatewayService]:
        """The services of a gateway; none without an entry."""
        for kind in (INGRESS, TERMINATING):
            entry = self._tables.config_entries.rows.get((kind, gateway.lower()))
            if entry is not None:
                return list(self._rows(entry, kind))
        return []

    def all_names(self) -> list[str]:
        """The sorted names, in lower case, of all ingress and terminating gateways that have an entry."""
        by_kind = self._tables.config_entries_by_kind
        return sorted([name for kind in (INGRESS, TERMINATING) for _, name in by_kind.unsorted_keys(kind)])

    def _rows(self, entry: ConfigEntry, kind: str) -> Iterator[GatewayService]:
        """Yield a gateway's services with wildcards expanded. A service that is listed by name has its own settings."""
        entry_rows = list(_entry_rows(entry))
        listed_pairs = {(row.service.name.lower(), row.port) for row in entry_rows}
        lowest_ports = dict(sorted(listed_pairs, reverse=True))
        for row in entry_rows:
            if row.service.name != ANY:
                name = row.service.name.lower()
                has_lowest_port = row.port == lowest_ports[name] <= lowest_ports.get(ANY, row.port)
                yield replace(
                    row,
                    service_kind=self._kind_of(row, name, has_lowest_port),
                    modify_index=max(row.modify_index, self._first_index(name)),
                )
                continue
            for name, spelling in self._wildcard_services(kind).items():
                if (name, row.port) in listed_pairs or (kind == INGRESS and self.protocol(spelling) != row.protocol):
                    continue
                index = max(row.modify_index, self._first_index(name))
                match = replace(row, service=ServiceName(name=spelling), from_wildcard=True)
                yield replace(match, service_kind=self._kind_of(match, name), create_index=index, modify_index=index)

    def protocol(self, service: str) -> str:
        """The protocol of a service; empty if its entries are inconsistent."""
        rows = self._tables.config_entries.rows
        try:
            return Chain(service, lambda kind, name: rows.get((kind, name.lower()))).protocol
        except InvalidRequest:
            return ""

    def _wildcard_services(self, kind: str) -> dict[str, str]:
        """The services that a wildcard of this kind of gateway includes: name in lower case -> original name."""
        tables = self._tables
        service_kind = "typical" if kind == TERMINATING else "connect-enabled"
        spellings = {}
        for name in tables.names_of_kind(service_kind):
            if self._wildcard_includes(kind, name):
                service = tables.services.rows[tables.services_by_kind_and_name.keys((service_kind, name))[0]]
                is_proxy = service.kind == "connect-proxy"
                spellings[name] = service.proxy.destination_service_name if is_proxy else service.service
        if kind == TERMINATING:
            for key in tables.config_entries_by_kind.keys("service-defaults"):
                entry = tables.config_entries.rows[key]
                if isinstance(entry, ServiceConfigEntry) and entry.destination is not None:
                    spellings.setdefault(key[1], entry.name)
        return dict(sorted(spellings.items()))

    def _wildcard_includes(self, kind: str, service: str) -> bool:
        """Whether a wildcard includes this service."""
        tables = self._tables
        if service == _CONSUL:
            return False
        if kind == INGRESS:
            return service in tables.services_by_mesh_name
        rows = tables.services.rows
        for key in tables.services_by_name.keys(service):
            if not rows[key].kind and not rows[key].connect.native:
                return True
        return self._is_destination(service)

    def _is_destination(self, service: str) -> bool:
        entry = self._tables.config_entries.rows.get(("service-defaults", service))
        return isinstance(entry, ServiceConfigEntry) and entry.destination is not None

    def _kind_of(self, row: GatewayService, service: str, has_lowest_port: bool = False) -> str:
        """
        The service kind in Consul's table: C{service}, C{destination} or empty. Consul determines it when the service
        or its entry is written, and, if a terminating gateway lists the service by name, when the gateway's entry is
        written. A later registration of the service only updates the first gateway that lists it. For a wildcard,
        sidecar proxies count as their service.

        @param has_lowest_port: no other row of the gateway for this service, or with a wildcard, has a lower port.
        """
        tables = self._tables
        rows, entry_index = tables.services.rows, row.modify_index
        instances = [rows[key] for key in tables.services_by_name.keys(service)]
        write_indexes = [instance.modify_index for instance in instances if not instance.kind]
        if row.from_wildcard:
            write_indexes += [rows[key].modify_index for key in tables.services_by_mesh_name.keys(service)]
        is_listed_by_name = row.gateway_kind == TERMINATING and not row.from_wildcard
        if max(write_indexes, default=0) > entry_index and (
            row.from_wildcard or (has_lowest_port and self._is_first_gateway(row, service))
        ):
            return "service"
        if is_listed_by_name and any(instance.create_index < entry_index for instance in instances):
            return "service"
        if self._is_destination(service):
            defaults = tables.config_entries.rows["service-defaults", service]
            return "destination" if row.gateway_kind == TERMINATING or defaults.modify_index > entry_index else ""
        return ""

    def _is_first_gateway(self, row: GatewayService, service: str) -> bool:
        """Whether a row's gateway is the first one of its service, sorted by name."""
        own = row.gateway.name.lower()
        return min([*self.names(INGRESS, service), *self.names(TERMINATING, service)], default=own) == own

    def _first_index(self, service: str) -> int:
        """The index at which a service was first registered; 0 if it is not registered."""
        tables = self._tables
        keys = tables.services_by_name.keys(service)
        if keys:
            return min([tables.services.rows[key].create_index for key in keys])
        return (
            tables.config_entries.rows["service-defaults", service].modify_index if self._is_destination(service) else 0
        )


def _entry_rows(entry: ConfigEntry) -> Iterator[GatewayService]:
    """The services of an entry, one row each."""
    gateway, index = ServiceName(name=entry.entry_name), entry.modify_index
    row = partial(GatewayService, gateway=gateway, gateway_kind=entry.KIND, create_index=index, modify_index=index)
    if isinstance(entry, TerminatingGatewayConfigEntry):
        for service in entry.services or ():
            yield row(
                service=ServiceName(name=service.name),
                auto_host_rewrite=not service.disable_auto_host_rewrite,
                ca_file=service.ca_file,
                cert_file=service.cert_file,
                key_file=service.key_file,
                sni=service.sni,
            )
    if not isinstance(entry, IngressGatewayConfigEntry):
        return
    for listener in entry.listeners or ():
        for routed in listener.services or ():
            yield row(
                service=ServiceName(name=routed.name),
                hosts=routed.hosts,
                port=listener.port,
                protocol=listener.protocol,
            )
