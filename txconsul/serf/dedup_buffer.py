"""
The recently seen events and queries, to detect duplicates: a ring of Lamport times.

Source: docs/internals/wire/gossip.md, section 5 (events and queries).
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator

from txconsul.serf.lamport import LamportClock

#: How many times are kept. Older messages count as seen.
RING_SLOTS = 512
#: The most messages with one time. Each node gives every message its own time, so a few nodes may use the same one, but
#: hundreds only on purpose.
PER_TIME_MAX = 512
#: The size limit of the whole ring, which must fit into a push/pull.
RING_BYTES_MAX = 8 << 20
#: The overhead of each message.
_ENTRY_BYTES = 64


class DedupBuffer[T: Hashable]:
    """
    @ivar clock: the Lamport clock of these messages.
    @ivar minimum: older messages are ignored.
    """

    def __init__(self) -> None:
        self.clock = LamportClock()
        self.minimum = 0
        self._slots: list[tuple[int, list[T]] | None] = [None] * RING_SLOTS
        self._sizes = [0] * RING_SLOTS
        self._bytes = 0

    def is_new(self, l_time: int, what: T, size: int) -> bool:
        """
        Whether this message was not seen before. It counts as seen from now on.

        @param size: its length in bytes. If the ring is full, no message counts as new.
        """
        size += _ENTRY_BYTES
        self.clock.witness(l_time)
        if l_time < self.minimum or (self.clock.time > RING_SLOTS and l_time < self.clock.time - RING_SLOTS):
            return False
        position = l_time % RING_SLOTS
        slot = self._slots[position]
        if slot is None or slot[0] != l_time:
            slot = self._slots[position] = (l_time, [])
            self._bytes -= self._sizes[position]
            self._sizes[position] = 0
        if what in slot[1] or len(slot[1]) >= PER_TIME_MAX or self._bytes + size > RING_BYTES_MAX:
            return False
        slot[1].append(what)
        self._sizes[position] += size
        self._bytes += size
        return True

    def slots(self) -> Iterator[tuple[int, list[T]] | None]:
        """The slots of the ring: each time and its messages."""
        return iter(self._slots)
