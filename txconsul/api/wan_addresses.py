"""
Replaces addresses of nodes and services in other datacenters by their WAN addresses.

Source: Consul's documentation of C{translate_wan_addrs}.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, TypeVar

from msgspec.structs import replace

from txconsul.api.settings import HTTPSettings
from txconsul.codec.json_pieces import each
from txconsul.endpoints.catalog.translate_addresses import reached_address, reached_port
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode
from txconsul.records.catalog.services import NodeService, ServiceAddress

V = TypeVar("V")
Show = Callable[[Iterable[V]], object]


def is_far(settings: HTTPSettings, datacenter: str) -> bool:
    """Whether results of this datacenter are returned with WAN addresses."""
    return settings.translate_wan_addrs and datacenter != settings.datacenter


def showing(settings: HTTPSettings, datacenter: str, show: Show[V]) -> Show[V]:
    """
    The function that renders a list of rows of a datacenter.

    @param show: the function for rows whose addresses need no change.
    @return: the same function each time, as L{view_response<txconsul.api.responses.view_response>} requires.
    """
    return _showing_far(show) if is_far(settings, datacenter) else show


@cache
def _showing_far(show: Show[V]) -> Show[V]:
    return lambda rows: show(each(reached, rows))


def reached(row: V) -> V:
    """A node or an instance with its WAN address; other values unchanged."""
    reach = _REACHED.get(type(row))
    return row if reach is None else reach(row)


def _node(node: Node) -> Node:
    return replace(node, address=reached_address(node.address, node.tagged_addresses, True))


def _service(service: NodeService) -> NodeService:
    tagged = service.tagged_addresses
    if not tagged:
        return service
    address, port = _service_address(service.address, service.port, tagged)
    return replace(service, address=address, port=port)


def _service_address(plain: str, port: int, tagged: dict[str, ServiceAddress] | None) -> tuple[str, int]:
    texts = {tag: address.address for tag, address in (tagged or {}).items()}
    return reached_address(plain, texts, True), reached_port(port, tagged, True)


def _instance(row: ServiceNode) -> ServiceNode:
    address, port = _service_address(row.service_address, row.service_port, row.service_tagged_addresses)
    own = reached_address(row.address, row.tagged_addresses, True)
    return replace(row, address=own, service_address=address, service_port=port)


def _checked_instance(row: CheckServiceNode) -> CheckServiceNode:
    return replace(row, node=reached(row.node), service=reached(row.service))


_REACHED: dict[type, Callable[[Any], Any]] = {
    Node: _node,
    NodeService: _service,
    ServiceNode: _instance,
    CheckServiceNode: _checked_instance,
}
