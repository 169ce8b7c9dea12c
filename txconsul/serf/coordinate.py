"""
Network coordinates: the distance between two of them estimates the round-trip time between two nodes.

Coordinates with different numbers of dimensions cannot be compared. Check a received one with
L{have_same_dimensions} and
L{Position.is_sound} first.

Sources: Vivaldi (Dabek et al., 2004); its adjustment term from Ledlie et al., "Network Coordinates in the Wild" (2007);
docs/internals/wire/gossip.md, section 6.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import sqrt

from txconsul.records.catalog.coordinates import Position

#: The number of dimensions that every Serf node uses.
DIMENSIONS = 8
#: The smallest height: the access link of every node, in seconds. Without it nodes could end up at the same place.
HEIGHT_MIN = 1e-5
#: The error of a node without any measurement.
ERROR_MAX = 1.5

#: The coordinate of a node without any measurement.
ORIGIN = Position(error=ERROR_MAX, height=HEIGHT_MIN, vec=(0.0,) * DIMENSIONS)

#: The longest distance, in ns: a signed 64-bit integer. A peer may claim any coordinate.
FARTHEST = 2**63 - 1

_NANOSECONDS = 1e9


def have_same_dimensions(position: Position, other: Position) -> bool:
    """Whether both have the same number of dimensions."""
    return len(position.vec or ()) == len(other.vec or ())


def distance(position: Position, other: Position) -> int:
    """
    The estimated round-trip time between two compatible coordinates, in whole nanoseconds, as every Serf node computes
    it.

    The adjustment terms are added unless they make the estimate negative.

    >>> distance(ORIGIN, ORIGIN)
    20000
    """
    raw = raw_distance(position, other)
    adjusted = raw + position.adjustment + other.adjustment
    nanoseconds = (adjusted if adjusted > 0 else raw) * _NANOSECONDS
    return int(nanoseconds) if nanoseconds < FARTHEST else FARTHEST


def raw_distance(position: Position, other: Position) -> float:
    """The distance without the adjustment terms, in seconds."""
    length = 0.0
    for here, there in zip(position.vec or (), other.vec or (), strict=True):
        length += (here - there) * (here - there)
    return sqrt(length) + position.height + other.height


def closest_segment(
    coordinates: Mapping[str, Position], other: Mapping[str, Position]
) -> tuple[Position | None, Position | None]:
    """
    The coordinates of two nodes in a network segment that both share.

    A node with one coordinate is a client in that segment. A node with several is a server, which is in all segments.
    If both have one, the second node's segment counts; if both have several, the default segment.

    @param coordinates: a node's coordinates, by segment.
    @return: a coordinate of each; None for a node without one in the segment.
    """
    segment = ""
    for positions in (coordinates, other):
        if len(positions) == 1:
            (segment,) = positions
    return coordinates.get(segment), other.get(segment)
