"""Decides whether a registration changes a node, an instance or a check, in the same way as Consul."""

from __future__ import annotations

from msgspec.structs import replace

from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import NodeService, Weights
from txconsul.records.health import HealthCheck

#: The largest weight for DNS answers: Consul's documented limit, 16 bits.
_WEIGHT_MAX = 65535
#: The weights of a service without weights, or with invalid ones.
_EVEN = Weights(passing=1, warning=1)

#: Fields that comparisons ignore: the indexes, and those that Consul ignores.
_UNCOMPARED_OF_NODE = {"create_index": 0, "modify_index": 0, "locality": None}
_UNCOMPARED_OF_SERVICE = {"create_index": 0, "modify_index": 0, "locality": None, "socket_path": ""}
_UNCOMPARED_OF_CHECK = {
    "create_index": 0,
    "modify_index": 0,
    "type": "",
    "interval": "",
    "timeout": "",
    "exposed_port": 0,
}


def same_node(node: Node, other: Node) -> bool:
    """Return whether writing one version of a node over another would change nothing."""
    if node.node.lower() != other.node.lower():
        return False
    return replace(node, node="", **_UNCOMPARED_OF_NODE) == replace(other, node="", **_UNCOMPARED_OF_NODE)


def same_service(service: NodeService, other: NodeService) -> bool:
    """Return whether two versions of an instance are equal, apart from the fields that Consul ignores."""
    return replace(service, **_UNCOMPARED_OF_SERVICE) == replace(other, **_UNCOMPARED_OF_SERVICE)


def same_apart_from_ports(service: NodeService, other: NodeService) -> bool:
    """Return whether writing one version of an instance over another would change at most its named ports."""
    first, second = (
        replace(one, ports=(), weights=valid_weights(one.weights), locally_registered_as_sidecar=False)
        for one in (service, other)
    )
    return same_service(first, second)


def same_check(check: HealthCheck, other: HealthCheck) -> bool:
    """Return whether writing one version of a check over another would change nothing."""
    if check.node.lower() != other.node.lower():
        return False
    return replace(check, node="", **_UNCOMPARED_OF_CHECK) == replace(other, node="", **_UNCOMPARED_OF_CHECK)


def valid_weights(weights: Weights | None) -> Weights:
    """Return the weights that are stored for these."""
    if weights is None or not 1 <= weights.passing <= _WEIGHT_MAX or not 0 <= weights.warning <= _WEIGHT_MAX:
        return _EVEN
    return weights
