"""
The last changes of each check's status, and which checks are flapping.

Like L{txconsul.state.catalog.failure_times}, this is no part of the replicated state, and has the times of log entries.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from itertools import pairwise
from typing import TYPE_CHECKING

from txconsul.language.duration import SECOND
from txconsul.records.health import PASSING, HealthCheck

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Pair

#: The most checks with a history. The one that has not changed for the longest time is dropped.
CHECKS_MAX = 25_000
#: The most changes of one check, and the most characters of each output.
CHANGES_MAX, OUTPUT_MAX = 10, 100
#: The most changes of all checks for the timeline.
RECENT_MAX = 2000
#: A check is flapping after so many changes in so many seconds. A first success and two restarts are fewer.
FLAPPING_CHANGES, FLAPPING_SECONDS = 6, 900
#: It stops when it keeps its status for twice the longest pause between them, within these limits, in seconds.
STABLE_SECONDS_MIN, STABLE_SECONDS_MAX = 60, 600

#: A Unix time in ns, the new status, and the start of the output.
StatusAt = tuple[int, str, str]
#: A Unix time in ns, the check, and whether it has started to flap.
RecentChange = tuple[int, HealthCheck, bool]


class CheckHistory:
    """
    The changes of the checks of one store.

    @ivar changes: of each check, the newest first.
    @ivar recent: the last changes of all checks, the oldest first; without those of checks that were flapping already.
    """

    def __init__(self) -> None:
        self.changes: OrderedDict[Pair, tuple[StatusAt, ...]] = OrderedDict()
        self.recent: deque[RecentChange] = deque(maxlen=RECENT_MAX)
        self._flapping_until: dict[Pair, int] = {}

    def add(self, key: Pair, check: HealthCheck, time: int) -> None:
        """Record a check's new status at a Unix time in ns, and mark the check as flapping if it changes often."""
        status, changes = check.status, self.changes
        change = time, status, "" if status == PASSING else check.output[:OUTPUT_MAX]
        changes[key] = history = (change, *changes.pop(key, ())[: CHANGES_MAX - 1])
        if len(changes) > CHECKS_MAX:
            self.remove(next(iter(changes)))
        if len(history) < FLAPPING_CHANGES or time - history[FLAPPING_CHANGES - 1][0] > FLAPPING_SECONDS * SECOND:
            self.recent.append((time, check, False))
            return
        if not self.is_flapping(key, time):
            self.recent.append((time, check, True))
        pause = max([newer[0] - older[0] for newer, older in pairwise(history[:FLAPPING_CHANGES])])
        self._flapping_until[key] = time + min(max(2 * pause, STABLE_SECONDS_MIN * SECOND), STABLE_SECONDS_MAX * SECOND)

    def remove(self, key: Pair) -> None:
        """Forget a check."""
        if self.changes.pop(key, None):
            self._flapping_until.pop(key, None)

    def is_flapping(self, key: Pair, now: int) -> bool:
        """Whether a check is flapping at a Unix time in ns."""
        return now < self._flapping_until.get(key, 0)

    def flapping(self, now: int) -> list[Pair]:
        """The checks that are flapping at a Unix time in ns."""
        return [key for key, until in self._flapping_until.items() if now < until]
