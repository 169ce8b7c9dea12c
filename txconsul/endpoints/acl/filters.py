"""
Which rows of a response a token may read: a function for each kind of row, for L{Authorizer.filter_readable}.

Source: Consul's documentation of ACL rules, what each endpoint needs.
"""

from __future__ import annotations

from txconsul.door.authorizer import Authorizer
from txconsul.records.catalog.coordinates import Coordinate
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.sessions import Session
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.txn import TxnResult
from txconsul.records.ui import NodeInfo, ServiceInfo


def node(authorizer: Authorizer, row: Node | NodeInfo | Coordinate) -> bool:
    """Whether the token may read a node."""
    return authorizer.may("read", "node", row.node)


def service_name(authorizer: Authorizer, name: str) -> bool:
    """Whether the token may read the service with a name."""
    return authorizer.may("read", "service", name)


def service(authorizer: Authorizer, row: NodeService) -> bool:
    """Whether the token may read a service, whatever its node."""
    return authorizer.may("read", "service", row.service)


def service_node(authorizer: Authorizer, row: ServiceNode) -> bool:
    """Whether the token may read an instance of a service and its node."""
    return authorizer.may("read", "node", row.node) and authorizer.may("read", "service", row.service_name)


def placed_service(authorizer: Authorizer, row: tuple[Node, NodeService]) -> bool:
    """Whether the token may read a node and a service on it."""
    return authorizer.may("read", "node", row[0].node) and authorizer.may("read", "service", row[1].service)


def check(authorizer: Authorizer, row: HealthCheck) -> bool:
    """Whether the token may read a check: its node, and its service if it has one."""
    return authorizer.may("read", "node", row.node) and (
        not row.service_name or authorizer.may("read", "service", row.service_name)
    )


def instance(authorizer: Authorizer, row: CheckServiceNode) -> bool:
    """Whether the token may read an instance of a service and its node, in a health response."""
    return (
        row.node is not None
        and row.service is not None
        and authorizer.may("read", "node", row.node.node)
        and authorizer.may("read", "service", row.service.service)
    )


def gateway_service(authorizer: Authorizer, row: GatewayService) -> bool:
    """Whether the token may read a service behind a gateway."""
    return authorizer.may("read", "service", row.service.name)


def behind_gateway(authorizer: Authorizer, row: ServiceInfo) -> bool:
    """Whether the token may read a gateway, a service behind it, and the node of its instance."""
    return (
        row.gateway_service is not None
        and service_name(authorizer, row.gateway_service.gateway.name)
        and gateway_service(authorizer, row.gateway_service)
        and (row.node is None or node(authorizer, row.node))
    )


def session(authorizer: Authorizer, row: Session) -> bool:
    """Whether the token may read a session."""
    return authorizer.may("read", "session", row.node)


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
