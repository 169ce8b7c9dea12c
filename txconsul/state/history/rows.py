"""
The rows of the history, in a limited space.

What is dropped depends only on the rows and their order, so all servers keep the same ones.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from txconsul.state.history.authors import UNKNOWN, ChangeAuthor

#: The space for all rows, and for the compressed content of one.
BYTES_MAX = 8 << 20
CONTENT_BYTES_MAX = 128 << 10
#: When the space is used up, an author with more than this part of it for one kind loses its own rows of that kind.
#: Otherwise a flood of tokens would erase the history of everything else.
_SHARES = 10
#: An estimate of the memory of a row beside its content and names.
ROW_BYTES = 400
#: The name of the gap that stands for dropped rows.
DROPPED = "the history was full"

#: Sorts and identifies rows. An index alone may occur twice, after the restore of another cluster's snapshot.
type RowKey = tuple[int, int, str, str]
type _Share = tuple[str, str, str]


class RecordedChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """
    One row. Snapshots have its fields by their positions.

    @ivar time: when the leader appended the log entry, in ns since 1970.
    @ivar name: for a gap, its cause.
    @ivar former_name: if the change has renamed the object.
    @ivar content: the compressed JSON of the object before and after; empty if it is too large or too old.
    @ivar content_bytes: the length that C{content} had or would have.
    """

    index: int
    time: int
    kind: str
    action: str
    id: str = ""
    name: str = ""
    author: ChangeAuthor = UNKNOWN
    former_name: str = ""
    content: bytes = b""
    content_bytes: int = 0

    @property
    def key(self) -> RowKey:
        """See L{RowKey}."""
        return self.index, self.time, self.kind, self.id

    @property
    def is_too_large(self) -> bool:
        """Whether its content was never kept."""
        return self.content_bytes > CONTENT_BYTES_MAX

    @property
    def stands_for_dropped(self) -> bool:
        """Whether it is the gap for the dropped rows of its kind."""
        return self.action == "gap" and self.name == DROPPED


def _size(row: RecordedChange) -> int:
    """Return the space that a row counts for. That stays when its content expires, which servers see at other times."""
    names = len(row.id) + len(row.name) + len(row.former_name) + len(row.author.name)
    return ROW_BYTES + names + (0 if row.is_too_large else row.content_bytes)


def _share(row: RecordedChange) -> _Share:
    """Return whose space a row uses. Each login has another token, so those of an auth method count as one author."""
    return row.kind, row.author.type, row.author.auth_method or row.author.accessor


class ChangeRows:
    """@ivar gaps: for each kind, a gap at the newest row that was dropped."""

    def __init__(self) -> None:
        self.gaps: dict[str, RecordedChange] = {}
        self._rows = OrderedDict[RowKey, RecordedChange]()
        self._keys_by_share: dict[_Share, deque[RowKey]] = {}
        self._bytes_by_share = Counter[_Share]()
        self._large_shares: set[_Share] = set()
        self._bytes = 0
        #: No row with a content is older; None if there is no such row.
        self._oldest_content: int | None = None

    def __iter__(self) -> Iterator[RecordedChange]:
        """Iterate over the rows without L{gaps}, the oldest first."""
        return iter(self._rows.values())

    def add(self, row: RecordedChange) -> None:
        """Add the newest row, and drop others if it needs their space."""
        if row.stands_for_dropped:
            self._add_gap(row)
        elif (key := row.key) not in self._rows:
            self._rows[key] = row
            self._keys_by_share.setdefault(share := _share(row), deque()).append(key)
            self._count(share, _size(row))
            if row.content and (self._oldest_content is None or row.time < self._oldest_content):
                self._oldest_content = row.time
            while self._bytes > BYTES_MAX:
                self._drop_one()

    def _add_gap(self, gap: RecordedChange) -> None:
        if gap.kind not in self.gaps or self.gaps[gap.kind].key < gap.key:
            self.gaps[gap.kind] = gap

    def _drop_one(self) -> None:
        largest = max(self._large_shares, key=lambda share: (self._bytes_by_share[share], share), default=None)
        share = largest or _share(next(iter(self)))
        row = self._rows.pop(self._keys_by_share[share].popleft())
        self._count(share, -_size(row))
        self._add_gap(RecordedChange(row.index, row.time, row.kind, "gap", name=DROPPED))

    def _count(self, share: _Share, size: int) -> None:
        self._bytes += size
        self._bytes_by_share[share] += size
        if self._bytes_by_share[share] > BYTES_MAX // _SHARES:
            self._large_shares.add(share)
        else:
            self._large_shares.discard(share)
        if not self._bytes_by_share[share]:
            del self._bytes_by_share[share], self._keys_by_share[share]

    def drop_contents(self, before: int) -> None:
        """Drop the contents of the rows that are older than a time."""
        if self._oldest_content is None or self._oldest_content >= before:
            return
        for key, row in [item for item in self._rows.items() if item[1].content and item[1].time < before]:
            self._rows[key] = replace(row, content=b"")
        self._oldest_content = min([row.time for row in self if row.content], default=None)
