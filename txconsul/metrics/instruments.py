"""
Instruments: counters and samples.

Each aggregates the values of the current interval, and keeps totals of all intervals before.

Source: go-metrics' aggregates as C{/v1/agent/metrics} shows them; Prometheus' summaries.
"""

from __future__ import annotations

import math
import re
from array import array
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import msgspec

Labels = tuple[tuple[str, str], ...]

#: Label values per family that have a counter of their own. Clients choose some of them, such as names of services.
LABELS_MAX = 1000
#: The label of all further values.
OTHER = "(other)"
#: The quantiles that Consul reports to Prometheus.
QUANTILES = (0.5, 0.9, 0.99)
NO_QUANTILES = (math.nan,) * len(QUANTILES)
#: Newest values from which quantiles are calculated: enough for the 99th percentile.
RECENT = 128

_NOT_IN_LABEL_NAMES = re.compile(r"^[0-9]|[^a-zA-Z0-9_]")


class InstrumentName(NamedTuple):
    """
    Name and labels of an instrument.

    @ivar name: without the prefix, such as C{raft.apply}.
    """

    name: str
    labels: Labels = ()


def format_labels(labels: Labels) -> str:
    """
    Format labels for Prometheus, in the order of their names.

    >>> format_labels(()), format_labels((("tag", "v1"), ("node-name", "a")))
    ('', '{node_name="a",tag="v1"}')
    """
    pairs = []
    for name, value in sorted(labels):
        text = str(value).encode(errors="backslashreplace").decode()  # values that are not UTF-8 must stay distinct
        escaped = text.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")
        valid_name = name if name.isidentifier() and name.isascii() else _NOT_IN_LABEL_NAMES.sub("_", name)
        pairs.append(f'{valid_name}="{escaped}"')
    return f"{{{','.join(pairs)}}}" if pairs else ""


class Aggregate(msgspec.Struct, frozen=True):
    """The values of one interval."""

    count: int
    sum: float
    least: float
    most: float
    mean: float
    deviation: float


class Counter:
    """
    Counts events.

    @ivar count: in this interval.
    @ivar total: in all intervals before.
    """

    __slots__ = ("count", "identity", "total")

    def __init__(self, identity: InstrumentName) -> None:
        self.identity = identity
        self.count = 0
        self.total = 0

    def add(self) -> None:
        """Count an event."""
        self.count += 1

    def end_interval(self) -> None:
        """End the interval: add its values to the totals, and start again at zero."""
        self.total += self.count
        self.count = 0

    def refresh(self) -> None:
        """Update the attributes, if the events are counted elsewhere."""

    def aggregate(self) -> Aggregate | None:
        """The values of this interval so far; None if there are none."""
        self.refresh()
        count = self.count
        return Aggregate(count, count, 1.0, 1.0, 1.0, 0.0) if count else None


class ExternalCounter(Counter):
    """A counter whose value is read from elsewhere."""

    __slots__ = ("_read",)

    def __init__(self, identity: InstrumentName, read: Callable[[], int]) -> None:
        """@param read: returns the number of events since the process started."""
        super().__init__(identity)
        self._read = read

    def refresh(self) -> None:
        """See L{Counter.refresh}."""
        self.count = self._read() - self.total


class Level:
    """
    A current value that code changes, reported as a gauge.

    @ivar value: may be set at any time.
    """

    __slots__ = ("identity", "value")

    def __init__(self, identity: InstrumentName) -> None:
        self.identity = identity
        self.value = 0.0


class Sample:
    """
    Measures values, mostly durations in milliseconds.

    @ivar count: of values in this interval; likewise C{sum}, C{least}, C{most}.
    @ivar total: number of values in all intervals before; likewise C{total_sum}.
    """

    __slots__ = ("count", "identity", "least", "most", "squares", "sum", "total", "total_sum")

    def __init__(self, identity: InstrumentName) -> None:
        self.identity = identity
        self.total = 0
        self.total_sum = 0.0
        self._reset()

    def count_all(self) -> int:
        """Return the number of values since the start."""
        return self.total + self.count

    def _reset(self) -> None:
        self.count = 0
        self.sum = self.squares = 0.0
        self.least, self.most = math.inf, -math.inf

    def add(self, value: float) -> None:
        """Add a value."""
        self.count += 1
        self.sum += value
        self.squares += value * value
        if value < self.least:
            self.least = value
        if value > self.most:
            self.most = value

    def end_interval(self) -> None:
        """End the interval: add its values to the totals, and start again at zero."""
        self.total += self.count
        self.total_sum += self.sum
        self._reset()

    def refresh(self) -> None:
        """Update the attributes, if the values are added elsewhere."""

    def aggregate(self) -> Aggregate | None:
        """Return the statistics of this interval's values so far, or None if there are no values."""
        self.refresh()
        count, total = self.count, self.sum
        if not count:
            return None
        deviation = 0.0
        if count > 1:
            deviation = math.sqrt(max(0.0, (count * self.squares - total * total) / (count * (count - 1))))
        return Aggregate(count, total, self.least, self.most, total / count, deviation)

    def quantiles(self) -> tuple[float, ...]:
        """The values of L{QUANTILES}; NaN if there are none."""
        return NO_QUANTILES

    def newest(self) -> list[float]:
        """The newest values of this interval, as far as they are kept."""
        return []


class RecentSample(Sample):
    """A sample that also keeps its newest values, for quantiles."""

    __slots__ = ("_at", "_recent")

    def __init__(self, identity: InstrumentName) -> None:
        super().__init__(identity)
        self._at = 0
        self._recent = array("d", bytes(8 * RECENT))

    def add(self, value: float) -> None:
        """See L{Sample.add}, which is repeated here: a call would take as long as all the rest."""
        self.count += 1
        self.sum += value
        self.squares += value * value
        if value < self.least:
            self.least = value
        if value > self.most:
            self.most = value
        at = self._at
        self._recent[at % RECENT] = value
        self._at = at + 1

    def end_interval(self) -> None:
        """See L{Sample.end_interval}. After an interval without values there are no quantiles."""
        if not self.count:
            self._at = 0
        super().end_interval()

    def quantiles(self) -> tuple[float, ...]:
        """See L{Sample.quantiles}."""
        if not self._at:
            return NO_QUANTILES
        values = sorted(self._recent[: self._at])
        return tuple([values[max(0, math.ceil(share * len(values)) - 1)] for share in QUANTILES])

    def newest(self) -> list[float]:
        """See L{Sample.newest}."""
        at = self._at
        return [self._recent[index % RECENT] for index in range(at - min(self.count, RECENT), at)]


class CombinedSample(Sample):
    """The values of several samples as one. The sequence of samples may grow."""

    __slots__ = ("_parts",)

    def __init__(self, identity: InstrumentName, parts: Sequence[Sample]) -> None:
        super().__init__(identity)
        self._parts = parts

    def refresh(self) -> None:
        """See L{Sample.refresh}."""
        parts = self._parts
        self.count = sum([part.count for part in parts])
        self.sum = sum([part.sum for part in parts])
        self.squares = sum([part.squares for part in parts])
        self.least, self.most = min([part.least for part in parts]), max([part.most for part in parts])

    def quantiles(self) -> tuple[float, ...]:
        """See L{Sample.quantiles}: those of the part with the most values."""
        return max(self._parts, key=lambda part: part.total + part.count).quantiles()

    def newest(self) -> list[float]:
        """See L{Sample.newest}."""
        return [value for part in self._parts for value in part.newest()]


class CounterFamily:
    """Counters with the same name and different label values, created at their first use and dropped when idle."""

    __slots__ = ("_make", "_members", "_names", "name")

    def __init__(
        self, name: str, names: tuple[str, ...], make: Callable[[InstrumentName, Callable[[], object]], Counter]
    ) -> None:
        """@param make: creates a counter. It calls its second argument when the counter has expired."""
        self.name = name
        self._names = names
        self._make = make
        self._members: dict[tuple[str, ...], Counter] = {}

    def add(self, *values: str) -> None:
        """Count an event with these label values."""
        member = self._members.get(values)
        if member is None:
            member = self._member(values)
        member.count += 1

    def _member(self, values: tuple[str, ...]) -> Counter:
        if len(self._members) >= LABELS_MAX:
            values = (OTHER,) * len(values)
        member = self._members.get(values)
        if member is None:
            identity = InstrumentName(self.name, tuple(zip(self._names, values, strict=True)))
            member = self._members[values] = self._make(identity, partial(self._members.pop, values))
        return member
