"""
Measures long waits in the time that leaders have observed, so that a wrong time of day does not change them.

For each kind of wait, the system metadata has a count of seconds, and for each wait the count at its start. A leader
goes on from the stored count. So time without a leader is lost, which only makes a wait longer. Consul and earlier
releases store these rows, and do not read them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from txconsul.records.operator.autopilot import SystemMetadataRequest, metadata_request
from txconsul.records.operator.metadata_keys import WAIT_KEYS
from txconsul.state.store import Store

#: The count is stored again when it has grown by so many seconds.
STORE_SECONDS = 300.0
#: The most writes at a time, since other work waits for them.
WRITES_MAX = 32
#: The range of seconds by which the time of day may jump because the machine was suspended.
SUSPENSION_SECONDS_MIN, SUSPENSION_SECONDS_MAX = 30.0, 31 * 86400.0


class ObservedWaits:
    """The waits of one kind, at the leader. The name of a wait must not be used again for a later one."""

    def __init__(self, store: Store, kind: str, seconds: Callable[[], float], now: Callable[[], float]) -> None:
        """
        Begin at the stored count.

        @param seconds: reads the monotonic clock, and C{now} the time of day.
        """
        self._store = store
        self._key = WAIT_KEYS + kind
        self._seconds = seconds
        self._now = now
        self.resume()

    def resume(self) -> None:
        """Go on from the stored count. Call this when the server becomes the leader, and after a restore."""
        self._count = self._stored(self._key) or 0.0
        self._readings = self._seconds(), self._now()
        self._jumps = deque([0.0] * 3, maxlen=3)

    def observe(self) -> None:
        """
        Count the time since the last call. Call this about once a minute.

        The monotonic clock stops while a machine is suspended, and the time of day then jumps forwards. Errors and
        their corrections make at most two such jumps in a row. So from the third on, the least of the last three
        counts. Otherwise a wait would hardly end on a machine that is mostly suspended.
        """
        last_readings, self._readings = self._readings, (self._seconds(), self._now())
        elapsed = self._readings[0] - last_readings[0]
        jump = self._readings[1] - last_readings[1] - elapsed
        self._count += elapsed
        if abs(jump) >= SUSPENSION_SECONDS_MIN:
            self._jumps.append(jump if 0 < jump <= SUSPENSION_SECONDS_MAX else 0.0)
            self._count += min(self._jumps)

    def waited(self, name: str) -> float:
        """Return the seconds of a wait up to the last L{observe}; 0 if its start is not stored yet."""
        start = self._stored(f"{self._key}/{name}")
        return 0.0 if start is None else max(self._count - start, 0.0)

    def writes(self, names: Iterable[str]) -> list[SystemMetadataRequest]:
        """Return the next commands that begin or continue these waits, and end all others. Propose them in order."""
        self.observe()
        return [*islice(self._writes(dict.fromkeys(f"{self._key}/{name}" for name in names)), WRITES_MAX)]

    def _writes(self, keys: dict[str, None]) -> Iterator[SystemMetadataRequest]:
        rows, stored, count = self._store.tables.metadata.rows, self._stored(self._key), repr(self._count)
        if not keys and stored is None:
            return
        if keys and (stored is None or self._count - stored >= STORE_SECONDS):
            yield metadata_request("upsert", self._key, count)
        yield from (metadata_request("upsert", key, count) for key in keys if key not in rows)
        prefix = f"{self._key}/"
        yield from (metadata_request("delete", key) for key in rows if key.startswith(prefix) and key not in keys)
        if not keys:
            yield metadata_request("delete", self._key)

    def _stored(self, key: str) -> float | None:
        entry = self._store.tables.metadata.rows.get(key)
        return None if entry is None else float(entry.value)
