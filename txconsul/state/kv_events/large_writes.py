"""
Keeps the events of the writes that are gaps in the history, such as the deletion of a large folder.

They are encoded in later steps, in I{pieces}, and stay in memory. So they can be listed and undone, but nobody can
follow them: a reader of events must be able to continue at any server, also after its restart.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from txconsul.basics.steps import Steps
from txconsul.records.raft.log import Entry
from txconsul.state.kv_events.changes import ChangedKey, event_bytes

#: The most bytes of all pieces. The oldest writes make room for a new one, unless that alone needs more.
BYTES_MAX = 64 << 20
#: A piece ends with the event with which it has so many events, or bytes.
PIECE_EVENTS = 500
PIECE_BYTES = 256 << 10
#: The most writes that wait for their encoding. Each holds its deleted keys in memory.
WAITING_MAX = 64


class LargeWrites:
    """The newest large writes. Each of their pieces is like an entry of the history."""

    def __init__(self) -> None:
        #: By index, the oldest first.
        self._pieces: dict[int, list[Entry]] = {}
        self._waiting: dict[int, Steps[None]] = {}
        self._bytes = 0

    def add(self, index: int, changed: Iterable[ChangedKey], encode: Callable[[list[ChangedKey]], Entry]) -> None:
        """Note a write. The steps of L{pieces} encode it."""
        if len(self._waiting) < WAITING_MAX:
            self._waiting[index] = self._keep(index, changed, encode)

    def pieces(self, index: int) -> Steps[list[Entry] | None]:
        """Return the pieces of a write; None if they are not kept. Several callers may take turns."""
        while index in self._waiting:
            oldest, steps = next(iter(self._waiting.items()))
            if next(steps, self) is self:
                del self._waiting[oldest]
            yield
        return self._pieces.get(index)

    def drop_through(self, index: int) -> None:
        """Drop the writes up to an index."""
        for old in [kept for kept in self._pieces if kept <= index]:
            self._bytes -= sum(map(_size, self._pieces.pop(old)))

    def _keep(
        self, index: int, changed: Iterable[ChangedKey], encode: Callable[[list[ChangedKey]], Entry]
    ) -> Steps[None]:
        pieces, size = list[Entry](), 0
        for batch in _batches(changed):
            if size <= BYTES_MAX:  # otherwise the steps only free the keys
                pieces.append(encode(batch))
                size += _size(pieces[-1])
            yield
        if size <= BYTES_MAX:
            self._pieces[index] = pieces
            self._bytes += size
            while self._bytes > BYTES_MAX:
                self.drop_through(next(iter(self._pieces)))


def _size(piece: Entry) -> int:
    return len(piece.data or b"") + len(piece.extensions or b"")


def _batches(changed: Iterable[ChangedKey]) -> Iterator[list[ChangedKey]]:
    batch, size = list[ChangedKey](), 0
    for change in changed:
        batch.append(change)
        size += event_bytes(change)
        if len(batch) == PIECE_EVENTS or size >= PIECE_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
