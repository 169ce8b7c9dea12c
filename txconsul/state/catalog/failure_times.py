"""
Since when each check has not been passing.

This is no part of the replicated state: no command reads it, and no snapshot has it. The times are those that the
leader wrote into the log entries. So servers agree on them, also one that applies an entry late, or again after a
restart. Of a check that was failing in a snapshot, it is only known that it has been since the first entries after it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from txconsul.records.health import PASSING

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Pair, Tables

#: A Unix time in ns, and whether the real time may be earlier.
Since = tuple[int, bool]


class FailureTimes:
    """The times of the checks of one store."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._times: dict[Pair, Since] = {}
        self._first_entry: Since | None = None

    def note(self, index: int, time_of: Callable[[int], Since]) -> None:
        """
        Note the changes of a batch of entries, while the journal has them.

        @param index: of its last entry.
        @param time_of: returns the time of the log entry with an index.
        """
        if self._first_entry is None:
            self._first_entry = time_of(index)[0], True
        checks = self._tables.checks
        for table, key, before, after in self._tables.journal:
            if table is not checks:
                continue
            if after is None or after.status == PASSING:
                self._times.pop(key, None)
            elif before is None or before.status == PASSING:
                self._times[key] = time_of(after.modify_index)

    def since(self, check: Pair) -> Since | None:
        """When a check stopped passing; None if that is not known."""
        return self._times.get(check, self._first_entry)
