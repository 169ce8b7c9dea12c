"""
Which rows of a response a token may read: a filter for each kind of row, for L{Authorizer.filter_readable}.

Source: Consul's documentation of ACL rules, what each endpoint needs.
"""

from __future__ import annotations

from operator import attrgetter

from txconsul.door.authorizer import Authorizer, ByNames
from txconsul.records.catalog.coordinates import Coordinate
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.sessions import Session
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.txn import TxnResult
from txconsul.records.ui import NodeInfo, ServiceInfo

#: A node.
node: ByNames[Node | NodeInfo | Coordinate] = ByNames({"node": attrgetter("node")})
#: The name of a service.
service_name: ByNames[str] = ByNames({"service": str})
#: A service, whatever its node.
service: ByNames[NodeService] = ByNames({"service": attrgetter("service")})
#: An instance of a service and its node.
service_node: ByNames[ServiceNode] = ByNames({"node": attrgetter("node"), "service": attrgetter("service_name")})
#: A check: its node, and its service if it has one.
check: ByNames[HealthCheck] = ByNames(
    {"node": attrgetter("node"), "service": attrgetter("service_name")}, optional="service"
)
#: An instance of a service and its node, in a health response.
instance: ByNames[CheckServiceNode] = ByNames(
    {"node": attrgetter("node.node"), "service": attrgetter("service.service")},
    parts=(attrgetter("node"), attrgetter("service")),
)
#: A service behind a gateway.
gateway_service: ByNames[GatewayService] = ByNames({"service": attrgetter("service.name")})
#: A session.
session: ByNames[Session] = ByNames({"session": attrgetter("node")})


def placed_service(authorizer: Authorizer, row: tuple[Node, NodeService]) -> bool:
    """Whether the token may read a node and a service on it."""
    return authorizer.may("read", "node", row[0].node) and authorizer.may("read", "service", row[1].service)


def behind_gateway(authorizer: Authorizer, row: ServiceInfo) -> bool:
    """Whether the token may read a gateway, a service behind it, and the node of its instance."""
    return (
        row.gateway_service is not None
        and service_name(authorizer, row.gateway_service.gateway.name)
        and gateway_service(authorizer, row.gateway_service)
        and (row.node is None or node(authorizer, row.node))
    )


def result(authorizer: Authorizer, row: TxnResult) -> bool:
    """Whether the token may read the result of one operation of a transaction."""
    if row.kv is not None:
        return entry(authorizer, row.kv)
    if row.node is not None:
        return node(authorizer, row.node)
    if row.service is not None:
        return service_name(authorizer, row.service.service)
    if row.check is None:
        return True
    if row.check.service_name:
        return service_name(authorizer, row.check.service_name)
    return authorizer.may("read", "node", row.check.node)


def entry(authorizer: Authorizer, row: DirEntry) -> bool:
    """Whether the token may read a key and its value."""
    return authorizer.may("read", "key", row.key)
