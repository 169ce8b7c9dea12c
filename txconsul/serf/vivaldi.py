"""
A node's network coordinate, computed from measured round-trip times.

Each measurement moves the node towards another node or away from it, by the difference between the measured time and
the estimate from their coordinates. The node with the larger error moves more.

Rule 1: a peer's coordinate is checked before it is used. If this node's coordinate becomes invalid all the same, it is
reset.
Rule 2: the arithmetic is exactly that of every Serf node: sums from first to last, distances in whole nanoseconds.

Sources: Vivaldi (Dabek et al., 2004), with heights; the latency filter, the adjustment term and gravity of Ledlie et
al., "Network Coordinates in the Wild" (2007); docs/internals/wire/gossip.md, section 6.
"""

from __future__ import annotations

from collections import deque
from math import sqrt
from random import Random

from msgspec.structs import replace

from txconsul.errors import PeerMisbehaved
from txconsul.language.duration import SECOND
from txconsul.records.catalog.coordinates import Position
from txconsul.serf.coordinate import ERROR_MAX, HEIGHT_MIN, ORIGIN, distance, have_same_dimensions, raw_distance

#: Longer round-trip times are not caused by the network.
RTT_SECONDS_MAX = 10.0
#: The smallest distance, in seconds. It avoids divisions by zero, and two nodes at the same place.
ZERO_THRESHOLD = 1e-6
#: How fast a node's error follows its measurements, and how far one of them moves it (Vivaldi 3.4).
ERROR_WEIGHT = 0.25
MOVE_WEIGHT = 0.25
#: The median of this many round-trip times per node is used.
LATENCY_FILTER_SIZE = 3
#: The adjustment term is the mean error of the model over this many measurements.
ADJUSTMENT_WINDOW = 20
#: The distance from the origin, in seconds, at which gravity is one second. Gravity stops all nodes from drifting away
#: together.
GRAVITY_RHO = 150.0


class BadMeasurement(PeerMisbehaved):
    """An invalid coordinate or round-trip time."""


class Vivaldi:
    """
    The coordinate of one node.

    @ivar position: its coordinate.
    @ivar resets: how often it was reset because it became invalid.
    """

    def __init__(self, *, rng: Random, position: Position = ORIGIN) -> None:
        """@param rng: gives the direction in which two nodes at the same place separate."""
        self.position = position
        self.resets = 0
        self._rng = rng
        self._filters: dict[str, deque[float]] = {}
        self._samples = [0.0] * ADJUSTMENT_WINDOW
        self._next_sample = 0

    def forget(self, node: str) -> None:
        """Drop the measurements of a node that is gone. Another node may reuse its name."""
        self._filters.pop(node, None)

    def update(self, node: str, other: Position, rtt: int) -> Position:
        """
        Update the coordinate with one measurement.

        @param node: the measured node.
        @param other: that node's coordinate.
        @param rtt: ns.
        @return: this node's new coordinate.
        @raise BadMeasurement: it is invalid and was ignored.
        """
        # no node computes such values, and they would spread
        if not other.is_sound or other.error < 0 or other.height < 0:
            raise BadMeasurement("coordinate is invalid")
        if not have_same_dimensions(self.position, other):
            raise BadMeasurement("dimensions aren't compatible")
        if not 0 <= rtt <= RTT_SECONDS_MAX * SECOND:
            raise BadMeasurement(f"round trip time not in valid range: {rtt} ns")
        seconds = self._median(node, _seconds(rtt))
        self._apply_measurement(other, seconds)
        self._update_adjustment(other, seconds)
        self._apply_gravity()
        if not self.position.is_sound:
            self.position = ORIGIN
            self.resets += 1
        return self.position

    def _median(self, node: str, seconds: float) -> float:
        latest = self._filters.setdefault(node, deque(maxlen=LATENCY_FILTER_SIZE))
        latest.append(seconds)
        return sorted(latest)[len(latest) // 2]

    def _apply_measurement(self, other: Position, seconds: float) -> None:
        """Vivaldi 3.4: the node moves according to its share of both nodes' errors."""
        position = self.position
        estimated = _seconds(distance(position, other))
        seconds = max(seconds, ZERO_THRESHOLD)
        relative_error = abs(estimated - seconds) / seconds
        error_share = position.error / max(position.error + other.error, ZERO_THRESHOLD)
        error = ERROR_WEIGHT * error_share * relative_error + position.error * (1.0 - ERROR_WEIGHT * error_share)
        moved = replace(position, error=min(error, ERROR_MAX))
        self.position = self._apply_force(moved, MOVE_WEIGHT * error_share * (seconds - estimated), other)

    def _update_adjustment(self, other: Position, seconds: float) -> None:
        """Set the adjustment term from recent errors of the model; each of the two nodes takes half."""
        self._samples[self._next_sample] = seconds - raw_distance(self.position, other)
        self._next_sample = (self._next_sample + 1) % ADJUSTMENT_WINDOW
        total = 0.0
        for sample in self._samples:
            total += sample
        self.position = replace(self.position, adjustment=total / (2.0 * ADJUSTMENT_WINDOW))

    def _apply_gravity(self) -> None:
        """Gravity: move a little towards the origin, more from farther away."""
        far = _seconds(distance(ORIGIN, self.position)) / GRAVITY_RHO
        self.position = self._apply_force(self.position, -far * far, ORIGIN)

    def _apply_force(self, position: Position, force: float, other: Position) -> Position:
        """Move a coordinate C{force} seconds away from another."""
        unit, length = self._direction(position, other)
        vec = tuple([here + along * force for here, along in zip(position.vec or (), unit, strict=True)])
        height = position.height
        if length > ZERO_THRESHOLD:
            height = max((height + other.height) * force / length + height, HEIGHT_MIN)
        return replace(position, vec=vec, height=height)

    def _direction(self, here: Position, there: Position) -> tuple[list[float], float]:
        """Return the unit vector from there to here, and the distance; 0 if the direction is random."""
        away = [value - other for value, other in zip(here.vec or (), there.vec or (), strict=True)]
        length = _length(away)
        if length > ZERO_THRESHOLD:
            return [value * (1.0 / length) for value in away], length
        random_vector = [self._rng.random() - 0.5 for _ in away]
        length = _length(random_vector)
        if length > ZERO_THRESHOLD:
            return [value * (1.0 / length) for value in random_vector], 0.0
        return [1.0, *[0.0] * (len(away) - 1)], 0.0


def _seconds(nanoseconds: int) -> float:
    whole, rest = divmod(nanoseconds, SECOND)
    return whole + rest / SECOND


def _length(vec: list[float]) -> float:
    total = 0.0
    for value in vec:
        total += value * value
    return sqrt(total)
