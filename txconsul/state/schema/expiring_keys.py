"""The keys that expire, sorted by time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from txconsul.records.kv.keys import DirEntry
from txconsul.state.db.ordered_table import TreeFollower
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.watches import Key, table

#: Touched when a key will expire before all others.
NEXT_EXPIRY = table("next-expiry")


class ExpiringKeys(TreeFollower[DirEntry]):
    """
    Follows the table of keys. For a moment, it may still have the keys of a deleted tree.

    @param note: called with L{NEXT_EXPIRY}.
    """

    __slots__ = ("_note", "_places")

    def __init__(self, note: Callable[[Key], object]) -> None:
        self._note = note
        #: The keys by C{(time, key)}.
        self._places: OrderedRows[bytes] = OrderedRows()

    def move(self, key: bytes, before: DirEntry | None, after: DirEntry | None) -> None:
        """A key was written or deleted."""
        old_expiry = 0 if before is None else before.expires_at
        new_expiry = 0 if after is None else after.expires_at
        if old_expiry == new_expiry:
            return
        if old_expiry:
            self._places.discard((old_expiry, key))
        if new_expiry:
            self._places.put((new_expiry, key), key)
            if self._first() == (new_expiry, key):
                self._note(NEXT_EXPIRY)

    def on_prefix_changed(self, rows: list[DirEntry], find: Callable[[bytes], DirEntry | None]) -> None:
        for row in rows:
            if row.expires_at:
                self.move(row.key, row, None)
                self.move(row.key, None, find(row.key))

    def first(self) -> int:
        """When the next key expires, in ms since 1970; 0 if none does."""
        return self._first()[0]

    def _first(self) -> tuple[int, bytes]:
        place: Any = next(iter(self._places), (0, b""))
        return place  # type: ignore[no-any-return]

    def until(self, time: int) -> Iterator[bytes]:
        """The keys that expire up to and including a time, the earliest first."""
        return iter(self._places.between((0,), (time + 1,)))

    def __len__(self) -> int:
        return len(self._places)
