"""Says whose requests an overloaded agent refuses or drops: in one metric, and to the doctor."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from txconsul.metrics.entrances import LASTING_SECONDS
from txconsul.metrics.instruments import LABELS_MAX, CounterFamily
from txconsul.records.operator.entrances import OVERLOAD, EntranceFailure

#: An overload has ended after so many seconds without a refusal.
QUIET_SECONDS = 5.0


@dataclass
class _Overload:
    """The refusals at one entrance: when the first and the last one were, and their number by reason and caller."""

    began: float
    last: float
    counts: Counter[tuple[str, str]] = field(default_factory=Counter)


class OverloadReports:
    """Counts the requests that are not served because of overload."""

    def __init__(self, counters: CounterFamily, seconds: Callable[[], float]) -> None:
        self._counters = counters
        self._seconds = seconds
        self._overloads: dict[str, _Overload] = {}

    def add(self, entrance: str, reason: str, caller: str) -> bool:
        """
        Count one request, and return whether an overload begins with it.

        @param caller: an address, or the accessor ID of a token.
        """
        self._counters.add(reason, caller)
        now = self._seconds()
        overload = previous_overload = self._overloads.get(entrance)
        if overload is None or now - overload.last > QUIET_SECONDS:
            overload = self._overloads[entrance] = _Overload(now, now)
        overload.last = now
        if len(overload.counts) < LABELS_MAX or (reason, caller) in overload.counts:
            overload.counts[reason, caller] += 1
        return overload is not previous_overload

    def lasting(self) -> Iterator[EntranceFailure]:
        """Yield a failure for each ongoing, long overload. It names the caller that has lost the most requests."""
        now = self._seconds()
        for entrance, overload in self._overloads.items():
            if now - overload.last <= QUIET_SECONDS and overload.last - overload.began >= LASTING_SECONDS:
                (((reason, caller), count),) = overload.counts.most_common(1)
                # The doctor hides whole UUIDs, which may be secrets.
                who = f"the token {caller[:8]}" if caller.count("-") == 4 else caller
                error = f"{count} requests of {who} were not served ({reason})"
                yield EntranceFailure(entrance=entrance, cause=OVERLOAD, age=int(now - overload.began), error=error)
