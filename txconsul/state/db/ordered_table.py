"""
Tables that are read by prefix and may have millions of rows: keys and their tombstones.

Such a table has its rows twice: sorted, in blocks, and in hash tables, where a single row is found in a third of the
time. When a tree of keys is deleted, it is removed from the sorted rows at once, and these are authoritative. The hash
tables are cleaned up later, in steps.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, MutableMapping
from itertools import chain

from txconsul.basics.steps import Steps, finish
from txconsul.state.db.sorted_rows import OrderedRows, Range
from txconsul.state.db.table import Index, Journal, Table
from txconsul.state.db.watches import Key

#: Up to this many rows of a deleted or restored tree are cleaned up at once: half a millisecond.
ROWS_AT_ONCE = 5000
#: A growing dict moves all its entries: 50 ms for a million rows. So the rows are split into this many dicts.
PARTS = 256
LAST_PART = PARTS - 1


class PartedDict[R](MutableMapping[bytes, R]):
    """
    A dict for many rows.

    @ivar parts: dicts; the last bits of a key's hash select one.
    """

    __slots__ = ("parts",)

    def __init__(self) -> None:
        self.parts: list[dict[bytes, R]] = [{} for _ in range(PARTS)]

    def __getitem__(self, key: bytes) -> R:
        return self.parts[hash(key) & LAST_PART][key]

    def __setitem__(self, key: bytes, row: R) -> None:
        self.parts[hash(key) & LAST_PART][key] = row

    def __delitem__(self, key: bytes) -> None:
        del self.parts[hash(key) & LAST_PART][key]

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self.parts)

    def __len__(self) -> int:
        return sum(map(len, self.parts))


class TreeFollower[R]:
    """The base of followers of ordered tables, apart from indexes."""

    __slots__ = ()

    def move(self, key: bytes, before: R | None, after: R | None) -> None:
        """Follow the change of one row; None stands for no row."""
        raise NotImplementedError

    def on_prefix_changed(self, rows: list[R], find: Callable[[bytes], R | None]) -> None:
        """
        Follow the deletion of all rows below a prefix, or its rollback. It may come after later changes of them.

        @param find: returns the present row of a key.
        """
        raise NotImplementedError


class Tree[R]:
    """
    Rows of an ordered table that were deleted together. A million of them are one change.

    @ivar rows: the deleted rows, sorted.
    @ivar named: their keys by their names, for each index of the table.
    """

    __slots__ = ("_table", "named", "rows")

    def __init__(self, table: OrderedTable[R], rows: Range[R], named: list[dict[Hashable, list[bytes]]]) -> None:
        self._table = table
        self.rows = rows  # type: ignore[assignment]
        self.named = named

    def __contains__(self, key: bytes) -> bool:
        return self.rows.next(key) == key

    def is_of(self, table: object) -> bool:
        """Whether these were rows of this table."""
        return self._table is table

    def has(self, prefix: bytes) -> bool:
        """Whether any of the keys has this prefix."""
        key = self.rows.next(prefix)
        return key is not None and key.startswith(prefix)

    def touches(self, prefix: bytes, before: None, after: None) -> Iterable[Key]:
        """The watch keys that its removal touches."""
        return () if self._table.tree_touches is None else self._table.tree_touches(self)

    def undo(self, prefix: bytes, before: None, after: None) -> None:
        """Restore all rows."""
        self._table.put_back(self)


class OrderedTable[R](Table[bytes, R]):
    """
    @ivar rows: the rows in hash tables; use L{get} instead.
    @ivar ordered: the rows, sorted by key.
    @ivar leftovers: pending cleanup work, each in steps; the caller that removes it must do it.
    @param tree_touches: returns the watch keys for the deletion of a L{Tree}.
    """

    __slots__ = ("_parts", "_settling", "leftovers", "ordered", "tree_touches")

    def __init__(
        self,
        name: str,
        journal: Journal,
        ordered: OrderedRows[R],
        *,
        indexes: tuple[Index[bytes, R], ...] = (),
        touches: Callable[[bytes, R | None, R | None], Iterable[Key]] | None = None,
        tree_touches: Callable[[Tree[R]], Iterable[Key]] | None = None,
    ) -> None:
        super().__init__(name, journal, indexes=indexes, touches=touches)
        rows: PartedDict[R] = PartedDict()
        self.rows = rows  # type: ignore[assignment]
        self._parts = rows.parts
        self.ordered = ordered
        self.tree_touches = tree_touches
        self.leftovers: list[Iterator[None]] = []
        self._settling = 0

    def __len__(self) -> int:
        return len(self.ordered)

    def __bool__(self) -> bool:
        return bool(self.ordered)

    def get(self, key: bytes) -> R | None:
        """The row of this key."""
        return self.ordered.get(key) if self._settling else self._parts[hash(key) & LAST_PART].get(key)

    def fill(self, key: bytes, row: R) -> None:
        """Write a row without secondary indexes and journal. A restore has millions of them."""
        self._parts[hash(key) & LAST_PART][key] = row
        self.ordered.put(key, row)

    def drop(self, key: bytes) -> None:
        """Delete a row, if there is one, without secondary indexes and journal."""
        self._parts[hash(key) & LAST_PART].pop(key, None)
        self.ordered.discard(key)

    def put(self, key: bytes, row: R) -> None:
        part = self._parts[hash(key) & LAST_PART]
        before = self.ordered.get(key) if self._settling else part.get(key)
        part[key] = row
        self.ordered.put(key, row)
        for index in self._indexes:
            index.move(key, before, row)
        self._journal.append((self, key, before, row))

    def remove(self, key: bytes) -> None:
        before = self.get(key)
        self._parts[hash(key) & LAST_PART].pop(key, None)
        self.ordered.discard(key)
        for index in self._indexes:
            index.move(key, before, None)
        self._journal.append((self, key, before, None))

    def undo(self, key: bytes, before: R | None, after: R | None) -> None:
        if before is None:
            self.drop(key)
        else:
            self.fill(key, before)
        for index in self._indexes:
            index.move(key, after, before)

    def remove_prefix(self, prefix: bytes) -> bool:
        """
        Delete all rows with a prefix.

        @return: whether there were any.
        """
        removed = self.ordered.discard_prefix(prefix)
        if not removed:
            return False
        keys_by_name = [index.drop(prefix) for index in self._own_indexes()]
        self._journal.append((Tree(self, removed, keys_by_name), prefix, None, None))
        self._settling += 1
        if len(removed) > ROWS_AT_ONCE:
            self.leftovers.append(chain(self._settle_steps(removed), removed.clear_in_steps()))
        else:
            finish(self._settle_steps(removed))
        return True

    def put_back(self, tree: Tree[R]) -> None:
        """Undo L{remove_prefix}, before its C{leftovers} have started. These then settle the restored rows."""
        self.ordered.put_back(tree.rows)
        for index, named in zip(self._own_indexes(), tree.named, strict=True):
            index.put_back(named)
        if len(tree.rows) <= ROWS_AT_ONCE:
            self._settling += 1
            finish(self._settle_steps(tree.rows))

    def _own_indexes(self) -> list[Index[bytes, R]]:
        """The secondary indexes."""
        return [index for index in self._indexes if isinstance(index, Index)]

    def _settle_steps(self, moved: Range[R]) -> Steps[None]:
        """Update C{rows} from C{ordered} for these keys. The caller has counted these steps in C{_settling}."""
        rows, ordered = self.rows, self.ordered
        followers = [follower for follower in self._indexes if isinstance(follower, TreeFollower)]
        for keys, changed in moved.parts():
            next_key = ordered.next(keys[0])
            all_deleted = next_key is None or next_key > keys[-1]
            for key in keys:
                row = None if all_deleted else ordered.get(key)
                if row is None:
                    rows.pop(key, None)
                else:
                    rows[key] = row
            for follower in followers:
                follower.on_prefix_changed(changed, ordered.get)
            yield
        self._settling -= 1
