"""
Network coordinates of nodes.

Source: Consul's documentation of network coordinates; Consul's type Coordinate.
"""

from __future__ import annotations

from math import isfinite
from typing import Annotated

from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.query import WriteRequest


class Position(Record, frozen=True):
    """
    A point in the Vivaldi space; all values in seconds.

    @ivar vec: eight dimensions.
    """

    adjustment: float = 0.0
    error: float = 0.0
    height: float = 0.0
    vec: tuple[float, ...] | None = None

    @property
    def is_sound(self) -> bool:
        """Whether every value is a finite number."""
        return all(map(isfinite, (self.adjustment, self.error, self.height, *(self.vec or ()))))


class Coordinate(Record, frozen=True):
    """The coordinate of a node in one network segment."""

    coord: Position | None = None
    node: str = ""
    partition: Annotated[str, OMIT_JSON] = ""
    segment: str = ""


class CoordinateBatch(Record, frozen=True):
    """The coordinates of several nodes, which the leader writes as one log entry. On the wire it is only the list."""

    updates: tuple[Coordinate, ...] = ()


class CoordinateUpdateRequest(WriteRequest, frozen=True):
    """A node's new coordinate in one network segment."""

    coord: Position | None = None
    node: str = ""
    segment: str = ""


class DatacenterMap(Record, frozen=True):
    """
    The coordinates of a datacenter's servers.

    @ivar area_id: the pool of these coordinates. Those of different pools cannot be compared.
    """

    area_id: str = ""
    coordinates: tuple[Coordinate, ...] | None = None
    datacenter: str = ""
