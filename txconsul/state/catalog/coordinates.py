"""The network coordinates of the nodes."""

from __future__ import annotations

from collections.abc import Container, Hashable, Iterable
from typing import TYPE_CHECKING

from txconsul.records.catalog.coordinates import Coordinate, Position

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables


class Coordinates:
    """Reads and writes coordinates."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    @property
    def index(self) -> int:
        """The index of the coordinates; never 0."""
        return self._tables.index("coordinates") or 1

    def all(self) -> tuple[int, list[Coordinate]]:
        """@return: C{(index, coordinates)}, sorted by node name."""
        rows = self._tables.coordinates.rows
        return self.index, [rows[key] for key in sorted(rows)]

    def of_node(self, node: str) -> tuple[int, list[Coordinate]]:
        """@return: C{(index, coordinates)}: one for each network segment."""
        tables = self._tables
        keys = tables.coordinates_by_node.keys(node.lower())
        return self.index, [tables.coordinates.rows[key] for key in keys]

    def nodes(self) -> Container[Hashable]:
        """The names of the nodes that have a coordinate, in lower case. It shows later changes too."""
        return self._tables.coordinates_by_node.names()

    def positions(self, node: str) -> dict[str, Position]:
        """
        A node's coordinates, by network segment.

        @param node: its name in lower case.
        """
        tables = self._tables
        coordinates = [tables.coordinates.rows[key] for key in tables.coordinates_by_node.keys(node)]
        return {row.segment: row.coord for row in coordinates if row.coord is not None}

    def update(self, index: int, updates: Iterable[Coordinate], *, restoring: bool = False) -> None:
        """
        Store coordinates. Invalid ones, and those of unregistered nodes, are dropped; the next update follows soon.
        """
        tables = self._tables
        for coordinate in updates:
            key, position = coordinate.node.lower(), coordinate.coord
            if position is not None and position.is_sound and (restoring or key in tables.nodes.rows):
                tables.coordinates.put((key, coordinate.segment), coordinate)
                tables.raise_index(index, "coordinates")
