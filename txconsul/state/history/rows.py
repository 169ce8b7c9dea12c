"""
The rows of the history, in a limited space.

What is dropped depends only on the rows and their order. So servers keep the same ones, unless their releases or their
builds of zlib give a content different lengths.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from hashlib import sha256

import msgspec
from msgspec.structs import replace

from txconsul.records.history import GapCause
from txconsul.state.history.authors import UNKNOWN, ChangeAuthor

#: The space for all rows, and for the compressed content of one.
BYTES_MAX = 8 << 20
CONTENT_BYTES_MAX = 128 << 10
#: The C{content_bytes} of a row whose content was given up before its length was known.
TOO_LARGE = CONTENT_BYTES_MAX + 1
#: The longest ID or name in a row.
NAME_MAX = 1024
#: An estimate of the memory of a row beside its content and names, and of one source beside its name.
ROW_BYTES = 400
_SOURCE_BYTES = 50
#: When the space is used up, an author with more than this part of it for one kind loses its own rows of that kind.
#: Otherwise a flood of tokens would erase the history of everything else.
_SHARES = 10

#: Sorts and identifies rows. An index alone may occur twice, after the restore of another cluster's snapshot.
type RowKey = tuple[int, int, str, str]
#: A kind, the type of an author, and its accessor ID or auth method.
type _Owner = tuple[str, str, str]


class RecordedChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """
    One row. Snapshots have its fields by their positions, so new ones come last.

    @ivar time: when the leader appended the log entry, in ns since 1970.
    @ivar former_name: if the change has renamed the object.
    @ivar content: the compressed JSON of the object before and after; empty if it is too large or too old.
    @ivar content_bytes: the length that C{content} had or would have.
    @ivar cause: of a gap; see L{GapCause}.
    @ivar snapshot_index: of the snapshot that a restore has loaded.
    @ivar sources: of the intentions that have changed; None if they are not known, and for other kinds.
    @ivar more_sources: how many further ones have changed.
    @ivar is_partial: whether the content has only the sources that have changed.
    @ivar source_action: what has happened to the intentions; C{update} if that differs, and empty if it is not known.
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
    cause: str = ""
    snapshot_index: int = 0
    sources: tuple[str, ...] | None = None
    more_sources: int = 0
    is_partial: bool = False
    source_action: str = ""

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
        return self.cause == GapCause.FULL


def gap_row(index: int, time: int, kind: str, cause: GapCause, author: ChangeAuthor = UNKNOWN) -> RecordedChange:
    """Return the row which says that changes up to an index may be missing."""
    return RecordedChange(index, time, kind, "gap", author=author, cause=cause)


def with_short_names(row: RecordedChange) -> RecordedChange:
    """
    Return a row whose ID and names have at most L{NAME_MAX} characters.

    A config entry's name decides who may see its content. So a row whose ID is cut keeps none.
    """
    if max(len(row.id), len(row.name), len(row.former_name)) <= NAME_MAX:
        return row
    if len(row.id) > NAME_MAX:
        row = replace(row, content=b"", content_bytes=TOO_LARGE)
    return replace(row, id=short_name(row.id), name=short_name(row.name), former_name=short_name(row.former_name))


def short_name(name: str) -> str:
    """Return a name as a row has it. A long one is cut, and ends with a hash that tells it from others."""
    if len(name) <= NAME_MAX:
        return name
    end = "..." + sha256(name.lower().encode()).hexdigest()[:16]
    return name[: NAME_MAX - len(end)] + end


def _size(row: RecordedChange) -> int:
    """Return the space that a row counts for. That stays when its content expires, which servers see at other times."""
    size = ROW_BYTES + len(row.id) + len(row.name) + len(row.former_name) + len(row.author.name)
    if row.sources:
        size += sum(map(len, row.sources)) + _SOURCE_BYTES * len(row.sources)
    return size if row.is_too_large else size + row.content_bytes


def _owner(row: RecordedChange) -> _Owner:
    """Return whose space a row uses. Each login has another token, so those of an auth method count as one author."""
    return row.kind, row.author.type, row.author.auth_method or row.author.accessor


def _user(author: ChangeAuthor) -> str:
    """Return who has logged in. With C{TokenNameFormat}, the names of a user's tokens differ in a final number."""
    name, _, number = author.name.rpartition("-")
    return name if name and number.isdecimal() else author.accessor


class _Share(OrderedDict[RowKey, None]):
    """The keys of the rows of one author or user, the oldest first. @ivar bytes: their space."""

    __slots__ = ("bytes",)
    bytes: int


class _Shares[Name: (str, _Owner)]:
    """The rows of several authors or users. A share is large if it has more than a part of the history's space."""

    __slots__ = ("_large", "_parts", "_shares")

    def __init__(self, parts: int) -> None:
        self._parts = parts
        self._shares: dict[Name, _Share] = {}
        self._large: set[Name] = set()

    def __bool__(self) -> bool:
        return bool(self._shares)

    def add(self, name: Name, key: RowKey, size: int) -> None:
        if (share := self._shares.get(name)) is None:
            share = self._shares[name] = _Share()
            share.bytes = 0
        share[key] = None
        share.bytes += size
        if share.bytes > BYTES_MAX // self._parts:
            self._large.add(name)

    def remove(self, name: Name, key: RowKey, size: int) -> None:
        share = self._shares[name]
        del share[key]
        share.bytes -= size
        if share.bytes <= BYTES_MAX // self._parts:
            self._large.discard(name)
        if not share:
            del self._shares[name]

    def oldest_of_largest(self) -> RowKey | None:
        """Return the oldest row of the largest share; None if no share is large."""
        if not self._large:
            return None
        return next(iter(self._shares[max([(self._shares[name].bytes, name) for name in self._large])[1]]))


class ChangeRows:
    """@ivar gaps: for each kind, a gap at the newest row that was dropped."""

    def __init__(self) -> None:
        self.gaps: dict[str, RecordedChange] = {}
        self._rows = OrderedDict[RowKey, RecordedChange]()
        self._authors = _Shares[_Owner](_SHARES)
        #: For each author that is an auth method, its users. One user's flood must not erase the others' rows.
        self._users: dict[_Owner, _Shares[str]] = {}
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
            owner, size = _owner(row), _size(row)
            self._bytes += size
            self._authors.add(owner, key, size)
            if row.author.auth_method:
                self._users.setdefault(owner, _Shares(_SHARES * _SHARES)).add(_user(row.author), key, size)
            if row.content and (self._oldest_content is None or row.time < self._oldest_content):
                self._oldest_content = row.time
            while self._bytes > BYTES_MAX:
                self._drop_one()

    def _add_gap(self, gap: RecordedChange) -> None:
        if gap.kind not in self.gaps or self.gaps[gap.kind].key < gap.key:
            self.gaps[gap.kind] = gap

    def _drop_one(self) -> None:
        row = self._rows.pop(key := self._first_to_drop())
        owner, size = _owner(row), _size(row)
        self._bytes -= size
        self._authors.remove(owner, key, size)
        if row.author.auth_method:
            self._users[owner].remove(_user(row.author), key, size)
            if not self._users[owner]:
                del self._users[owner]
        self._add_gap(gap_row(row.index, row.time, row.kind, GapCause.FULL))

    def _first_to_drop(self) -> RowKey:
        """Return the oldest row of the largest user of the largest author, as far as these are large."""
        if (key := self._authors.oldest_of_largest()) is None:
            return next(iter(self._rows))
        users = self._users.get(_owner(self._rows[key]))
        return (users.oldest_of_largest() if users else None) or key

    def drop_contents(self, before: int) -> None:
        """Drop the contents of the rows that are older than a time."""
        if self._oldest_content is None or self._oldest_content >= before:
            return
        for key, row in [item for item in self._rows.items() if item[1].content and item[1].time < before]:
            self._rows[key] = replace(row, content=b"")
        self._oldest_content = min([row.time for row in self if row.content], default=None)
