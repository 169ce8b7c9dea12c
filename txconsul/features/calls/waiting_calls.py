"""
The calls that wait in an agent for the leader. This does no I/O.

All instances share the room, and each report. Instances with the same token count as one user of both, so a team gains
nothing by spreading its callers over many instances.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from heapq import heapify_max, heappop_max, heappush_max
from itertools import islice
from math import ceil

from txconsul.records.mesh.call_constants import CALLS_MAX, COUNT_MAX
from txconsul.records.mesh.calls import SeenCall

#: The most rows of one instance, and of the whole agent.
WAITING_MAX, ALL_WAITING_MAX = 5000, 50_000
#: When the agent is full, so many rows are dropped at once. The search for them is then rare.
DROPPED_ROWS = 1000

#: The destination in lower case, the caller's SPIFFE ID, and whether it was allowed.
type Row = tuple[str, str, bool]


@dataclass(slots=True)
class _Instance:
    """@ivar rows: the count of each, and the time of its last call."""

    token: str
    rows: dict[Row, tuple[int, float]] = field(default_factory=dict)


class WaitingCalls:
    """The rows of an agent's instances. Its length is their number."""

    def __init__(self) -> None:
        self._instances: dict[str, _Instance] = {}
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def has(self, instance: str, row: Row) -> bool:
        """Return whether a row waits."""
        return instance in self._instances and row in self._instances[instance].rows

    def size_of(self, instance: str) -> int:
        """Return the number of an instance's rows."""
        return len(self._instances[instance].rows) if instance in self._instances else 0

    def add(self, instance: str, token: str, row: Row, count: int, now: float) -> None:
        """Count calls."""
        if instance not in self._instances:
            self._instances[instance] = _Instance(token)
        rows = self._instances[instance].rows
        self._size += row not in rows
        rows[row] = min(rows.get(row, (0, now))[0] + count, COUNT_MAX), now

    def make_room(self) -> dict[str, set[str]]:
        """If the agent is full, drop the largest instances of the heaviest tokens. Return them with their names."""
        if self._size < ALL_WAITING_MAX:
            return {}
        by_token = self._sizes_by_token()
        loads = [(sum(sizes.values()), token) for token, sizes in by_token.items()]
        heapify_max(loads)
        dropped = {}
        while loads and self._size > ALL_WAITING_MAX - DROPPED_ROWS:
            load, token = heappop_max(loads)
            instance, size = by_token[token].popitem()
            dropped[instance] = {destination for destination, _, _ in self._instances.pop(instance).rows}
            self._size -= size
            if load > size:
                heappush_max(loads, (load - size, token))
        return dropped

    def next_report(self, now: float) -> Iterator[SeenCall]:
        """Yield the calls for a report. Each token has an equal share, and each of its instances one of that."""
        by_token = self._sizes_by_token()
        for token, room in _equal_shares(CALLS_MAX, {token: sum(sizes.values()) for token, sizes in by_token.items()}):
            for id, share in _equal_shares(room, by_token[token]):
                for (name, caller, allowed), (count, last) in islice(self._instances[id].rows.items(), share):
                    yield SeenCall(
                        instance=id, destination=name, caller_uri=caller, allowed=allowed, count=count, age=now - last
                    )

    def settle(self, call: SeenCall, sent_at: float, *, keeps: bool) -> None:
        """
        Subtract a call of a report. The rest of its row goes last, and so does its instance.

        @param keeps: subtract nothing, since the leader has not recorded it.
        """
        if not self.has(call.instance, row := (call.destination, call.caller_uri, call.allowed)):
            return  # it has been dropped meanwhile
        instance = self._instances.pop(call.instance)
        count, last = instance.rows.pop(row)
        if keeps or count > call.count or last > sent_at:
            instance.rows[row] = count if keeps else max(count - call.count, 0), last
        else:
            self._size -= 1
        if instance.rows:
            self._instances[call.instance] = instance

    def _sizes_by_token(self) -> dict[str, dict[str, int]]:
        """Return the number of rows of each instance, the smallest first."""
        by_token: dict[str, dict[str, int]] = {}
        for id in sorted(self._instances, key=self.size_of):
            by_token.setdefault(self._instances[id].token, {})[id] = self.size_of(id)
        return by_token


def _equal_shares(room: int, wishes: Mapping[str, int]) -> Iterator[tuple[str, int]]:
    """
    Divide some room. What one does not need goes to the others.

    >>> dict(_equal_shares(10, {"a": 50, "b": 2, "c": 9}))
    {'b': 2, 'c': 4, 'a': 4}
    """
    for done, key in enumerate(sorted(wishes, key=wishes.__getitem__)):
        share = min(wishes[key], ceil(room / (len(wishes) - done)))
        room -= share
        yield key, share
