"""When the leader appended the entries that this server applies."""

from __future__ import annotations

from collections.abc import Callable

from txconsul.errors import TxconsulError
from txconsul.interfaces import ILogStore
from txconsul.language.go.time import unpack_time
from txconsul.records.raft.log import NO_TIME


class EntryTimes:
    """Reads the times of entries that were just applied."""

    def __init__(self, log_store: ILogStore, wall_ns: Callable[[], int]) -> None:
        self._log_store = log_store
        self._wall_ns = wall_ns
        #: The last index and its result: one transaction changes many rows.
        self._last = 0, (0, True)

    def time_of(self, index: int) -> tuple[int, bool]:
        """The Unix time of an entry in ns, and whether it may be earlier: an entry without a time gets the present."""
        if index != self._last[0]:
            self._last = index, self._read(index)
        return self._last[1]

    def _read(self, index: int) -> tuple[int, bool]:
        try:
            appended_at = self._log_store.entry(index).appended_at
            if appended_at != NO_TIME:
                return unpack_time(appended_at), False
        except KeyError, TxconsulError:
            pass  # the time is only information, and must not stop the server
        return self._wall_ns(), True
