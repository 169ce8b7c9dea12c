"""
Nodes, services and checks in the order of the responses.

A node may have thousands of services, and a service ten thousand instances. Sorting them for each response, or looking
each up, would delay other requests. A L{Range} of these shows the state at one moment.

The tables also have indexes by node and by name, from which writes take the few keys that they need. Without them,
registering a check takes a fifth longer.
"""

from __future__ import annotations

from typing import Any

from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.state.db.sorted_rows import OrderedRows, Range
from txconsul.state.db.table import FollowerOfMany

Pair = tuple[str, str]


class NodesFollower:
    """Follows the table of nodes."""

    __slots__ = ("_by_name",)

    def __init__(self) -> None:
        self._by_name: OrderedRows[Node] = OrderedRows()

    def move(self, key: str, before: Node | None, after: Node | None) -> None:
        """A node changed."""
        if after is None:
            self._by_name.discard(key)
        else:
            self._by_name.put(key, after)

    def all(self) -> Range[Node]:
        """All nodes, in the order of their names in lower case."""
        return self._by_name.between("", None)


class ServicesFollower(FollowerOfMany[Pair, NodeService]):
    """Follows the table of services."""

    __slots__ = ("_by_name", "_by_node")

    def __init__(self) -> None:
        self._by_node: OrderedRows[NodeService] = OrderedRows()
        self._by_name: OrderedRows[tuple[Pair, NodeService]] = OrderedRows()

    def move(self, key: Pair, before: NodeService | None, after: NodeService | None) -> None:
        """A service changed."""
        if before is not None and (after is None or before.service != after.service):
            self._by_name.discard((before.service.lower(), *key))
        if after is None:
            self._by_node.discard(key)
        else:
            self._by_node.put(key, after)
            self._by_name.put((after.service.lower(), *key), (key, after))

    def leave(self, removed: list[tuple[Pair, NodeService]]) -> None:
        """These services were deleted."""
        self._by_node.discard_all([key for key, _ in removed])
        self._by_name.discard_all(sorted([(service.service.lower(), *key) for key, service in removed]))

    def of_node(self, node: str) -> Range[NodeService]:
        """The services of a node, by its name in lower case."""
        return self._by_node.between((node, ""), (node + "\0", ""))

    def keys(self) -> list[Any]:
        """The keys of all services, sorted."""
        return self._by_node.between((), None).names()

    def of_name(self, name: str) -> Range[tuple[Pair, NodeService]]:
        """The instances of a service, by its name in lower case, with their keys."""
        return self._by_name.between((name, "", ""), (name + "\0", "", ""))

    def all(self) -> Range[tuple[Pair, NodeService]]:
        """The instances of all services, in the order of the services' names."""
        return self._by_name.between((), None)


class Checks:
    """Follows the table of checks."""

    __slots__ = ("_by_node",)

    def __init__(self) -> None:
        self._by_node: OrderedRows[HealthCheck] = OrderedRows()

    def move(self, key: Pair, before: HealthCheck | None, after: HealthCheck | None) -> None:
        """A check changed."""
        if after is None:
            self._by_node.discard(key)
        else:
            self._by_node.put(key, after)

    def of_node(self, node: str) -> Range[HealthCheck]:
        """The checks of a node and of its services, by its name in lower case."""
        return self._by_node.between((node, ""), (node + "\0", ""))

    def all(self) -> Range[HealthCheck]:
        """All checks, in the order of their nodes."""
        return self._by_node.between((), None)
