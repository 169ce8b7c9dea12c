"""
Replaces addresses of nodes and services in other datacenters by their WAN addresses.

Source: Consul's documentation of C{translate_wan_addrs}.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from txconsul.api.http.settings import HTTPSettings
from txconsul.api.methods.catalog.translate_addresses import reachable_address, reachable_instance
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode
from txconsul.records.catalog.services import NodeService, ServicePort
from txconsul.records.codec.json_pieces import map_rows

type Converter[V] = Callable[[Iterable[V]], object]


def uses_wan_addresses(settings: HTTPSettings, datacenter: str) -> bool:
    """Whether results of this datacenter are returned with WAN addresses."""
    return settings.translate_wan_addrs and datacenter != settings.datacenter


def translating_converter[V](settings: HTTPSettings, datacenter: str, to_json: Converter[V]) -> Converter[V]:
    """
    Extend a converter of rows, so that it first translates their addresses if the datacenter needs that.

    @param to_json: the function for rows whose addresses need no change.
    @return: the same function each time, as L{view_response<txconsul.api.http.responses.view_response>} requires.
    """
    return _Translating(to_json) if uses_wan_addresses(settings, datacenter) else to_json


class _Translating(Struct, frozen=True):
    """Those for equal converters are equal, so they find the same cached JSON."""

    to_json: Converter[Any]

    def __call__(self, rows: Iterable[Any]) -> object:
        return self.to_json(map_rows(with_wan_address, rows))


def with_wan_address[V](row: V) -> V:
    """A node or an instance with its WAN address; other values unchanged."""
    translate = _TRANSLATORS.get(type(row))
    return row if translate is None else translate(row)


def _translate_node(node: Node) -> Node:
    return replace(node, address=reachable_address(node.address, node.tagged_addresses, True))


def _translate_service(service: NodeService) -> NodeService:
    tagged = service.tagged_addresses
    if not tagged:
        return service
    address, port = reachable_instance(service.address, service.port, tagged, True)
    return replace(service, address=address, port=port, ports=_with_default_port(service.ports, port))


def _with_default_port(ports: tuple[ServicePort, ...], port: int) -> tuple[ServicePort, ...]:
    """The named ports of an instance. The port of a tagged address stands for the default one."""
    return ports and tuple([replace(named, port=port) if named.default else named for named in ports])


def _translate_instance(row: ServiceNode) -> ServiceNode:
    address, port = reachable_instance(row.service_address, row.service_port, row.service_tagged_addresses, True)
    return replace(
        row,
        address=reachable_address(row.address, row.tagged_addresses, True),
        service_address=address,
        service_port=port,
        service_ports=_with_default_port(row.service_ports, port),
    )


def _translate_instance_with_checks(row: CheckServiceNode) -> CheckServiceNode:
    return replace(row, node=with_wan_address(row.node), service=with_wan_address(row.service))


_TRANSLATORS: dict[type, Callable[[Any], Any]] = {
    Node: _translate_node,
    NodeService: _translate_service,
    ServiceNode: _translate_instance,
    CheckServiceNode: _translate_instance_with_checks,
}
