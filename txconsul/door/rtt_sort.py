"""
C{?near=}: sort by round-trip time.

Rows are sorted by the estimated round trip between their node and the one that the request names. The sort is stable,
and nodes without a coordinate come last, so that a response without coordinates keeps its order. Coordinates change the
order only, never a response's index: they wake no blocking query.

Source: Consul's documentation of network coordinates and of the C{near} parameter.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from txconsul.records.catalog.coordinates import Position
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.health import HealthCheck
from txconsul.records.query import QuerySource
from txconsul.serf.coordinate import closest_segment, distance, have_same_dimensions
from txconsul.state.catalog.coordinates import Coordinates
from txconsul.state.db.watches import Key, table

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The most nodes whose distances are cached. Each takes at most one number for each other node.
SOURCES_MAX = 16


class _Distances(dict[str, float]):
    """C{node name -> round trip from one node}, in ns, calculated when it is first needed."""

    __slots__ = ("_coordinates", "_source")

    def __init__(self, coordinates: Coordinates, source: Mapping[str, Position]) -> None:
        super().__init__()
        self._coordinates = coordinates
        self._source = source

    def __missing__(self, node: str) -> float:
        here, there = closest_segment(self._source, self._coordinates.positions(node))
        comparable = here is not None and there is not None and have_same_dimensions(here, there)
        self[node] = rtt = distance(here, there) if comparable else inf  # type: ignore[arg-type]
        return rtt


class _DistanceCache:
    """The distances from the nodes that were named last, while no coordinate changes."""

    __slots__ = ("_by_source", "_index")

    def __init__(self) -> None:
        self._index = 0
        self._by_source: dict[str, _Distances] = {}

    def distances(self, coordinates: Coordinates, node: str) -> _Distances | None:
        """The distances from a node; None if it has no coordinates."""
        cache = self._by_source
        if self._index != coordinates.index:
            cache.clear()
            self._index = coordinates.index
        from_node = cache.pop(node, None)
        if from_node is None:
            source = coordinates.positions(node)
            if not source:
                return None
            if len(cache) >= SOURCES_MAX:
                del cache[next(iter(cache))]
            from_node = _Distances(coordinates, source)
        cache[node] = from_node  # at the end: the least recently used is dropped first
        return from_node


#: By the store's coordinates: a restore replaces them, and drops their distances, which must not refer to them.
_CACHES: WeakKeyDictionary[Coordinates, _DistanceCache] = WeakKeyDictionary()


def distance_of(store: Store, source: QuerySource, datacenter: str) -> Callable[[str], float] | None:
    """
    A function from a node's name to its round-trip time from the request's source; None if the source is unknown, or in
    another datacenter.

    @param datacenter: the name of this one: coordinates of different datacenters cannot be compared.
    """
    if not source.node or source.datacenter != datacenter:
        return None
    coordinates = store.coordinates
    cache = _CACHES.get(coordinates)
    if cache is None:
        cache = _CACHES[coordinates] = _DistanceCache()
    distances = cache.distances(Coordinates(store.tables), source.node.lower())
    if distances is None:
        return None
    placed = coordinates.nodes()
    return lambda node: distances[key] if (key := node.lower()) in placed else inf


def order(request: DCSpecificRequest) -> tuple[Key, ...]:
    """The watch keys whose changes reorder the response to a request with C{?near}."""
    return (table("coordinates"),) if request.source.node else ()


#: Returns the name of a node, or of the node of an instance or a check.
node_name: Callable[[Node | ServiceNode | HealthCheck], str] = attrgetter("node")


def instance_node(row: CheckServiceNode) -> str:
    """The name of the node of an instance with its checks."""
    return row.node.node if row.node is not None else ""
