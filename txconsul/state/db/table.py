"""
Tables of immutable rows, with secondary indexes, sorted views and a journal.

A table changes only through L{Table.put} and L{Table.remove}. Each change is appended to the journal that all tables of
a store share. The journal is used to roll back a refused command and to find the touched watch keys.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Collection, Hashable, Iterable
from typing import Any

from msgspec.structs import replace

from txconsul.state.db.watches import Key

#: C{(table, key, before, after)}: rows, or None if there is none. The first item may also be another object with the
#: methods C{touches} and C{undo}.
Change = tuple[Any, Any, Any, Any]
Journal = list[Change]

_NONE: dict[Any, None] = {}


def with_indexes[S: Any](row: S, index: int, present: S | None) -> S:
    """
    Return a row with its C{modify_index} set, and the C{create_index} of the row that it replaces.

    @param present: the row that it replaces.
    """
    return replace(row, create_index=index if present is None else present.create_index, modify_index=index)


class TableFollower[K_contra, R_contra](typing.Protocol):
    """Receives each change of a table, like an L{Index}."""

    def move(self, key: K_contra, before: R_contra | None, after: R_contra | None) -> None:
        """Handle the change of a row."""


class FollowerOfMany[K: Hashable, R]:
    """The base of followers that handle many deletions together faster than one by one."""

    __slots__ = ()

    def leave(self, removed: list[tuple[K, R]]) -> None:
        """Handle the deletion of these rows: their sorted keys with the old rows."""
        raise NotImplementedError


class Index[K: Hashable, R]:
    """
    A secondary index: name -> rows.

    @param names: C{(key, row) -> names}; none for a row that is not in the index. A name may be repeated.
    """

    __slots__ = ("_names", "_rows")

    def __init__(self, names: Callable[[K, R], tuple[Hashable, ...]]) -> None:
        self._names = names
        self._rows: dict[Hashable, dict[K, None]] = {}

    def keys(self, name: Hashable) -> list[K]:
        """The sorted primary keys of the rows with this name."""
        return sorted(self._rows.get(name, _NONE))

    def unsorted_keys(self, name: Hashable) -> list[K]:
        """The primary keys of the rows with this name, in an order that differs between servers."""
        return [*self._rows.get(name, _NONE)]

    def names(self) -> Collection[Hashable]:
        """All names."""
        return self._rows.keys()

    def __len__(self) -> int:
        """The number of names."""
        return len(self._rows)

    def __contains__(self, name: Hashable) -> bool:
        return name in self._rows

    def count(self, name: Hashable) -> int:
        """The number of rows with this name."""
        return len(self._rows.get(name, _NONE))

    def drop(self, prefix: bytes) -> dict[Hashable, list[K]]:
        """
        Remove all rows whose keys have a prefix. The cost depends on the number of rows with a name.

        @return: their keys, by their names.
        """
        removed: dict[Hashable, list[K]] = {}
        for name, keys_of_name in [*self._rows.items()]:
            keys = [key for key in keys_of_name if key.startswith(prefix)]  # type: ignore[attr-defined]
            if not keys:
                continue
            removed[name] = keys
            for key in keys:
                del keys_of_name[key]
            if not keys_of_name:
                del self._rows[name]
        return removed

    def put_back(self, removed: dict[Hashable, list[K]]) -> None:
        """Undo a L{drop}."""
        for name, keys in removed.items():
            self._rows.setdefault(name, {}).update(dict.fromkeys(keys))

    def move(self, key: K, before: R | None, after: R | None) -> None:
        """Handle the change of a row."""
        rows = self._rows
        if after is None:
            for name in {*self._names(key, before)}:  # type: ignore[arg-type]
                keys_of_name = rows[name]
                del keys_of_name[key]
                if not keys_of_name:
                    del rows[name]
            return
        if before is None:
            for name in self._names(key, after):
                rows.setdefault(name, {})[key] = None
            return
        old, new = self._names(key, before), self._names(key, after)
        if old == new:
            return
        for name in {*old} - {*new}:
            keys_of_name = rows[name]
            del keys_of_name[key]
            if not keys_of_name:
                del rows[name]
        for name in new:
            rows.setdefault(name, {})[key] = None


class Table[K: Hashable, R]:
    """
    Rows by their primary key.

    @ivar rows: read-only for others.
    @param touches: returns the watch keys that a change touches.
    """

    __slots__ = ("_indexes", "_journal", "name", "rows", "touches")

    def __init__(
        self,
        name: str,
        journal: Journal,
        *,
        indexes: tuple[Index[K, R], ...] = (),
        touches: Callable[[K, R | None, R | None], Iterable[Key]] | None = None,
    ) -> None:
        self.name = name
        self.rows: dict[K, R] = {}
        self.touches = touches
        self._indexes: tuple[TableFollower[K, R], ...] = indexes
        self._journal = journal

    def follow(self, follower: TableFollower[K, R]) -> None:
        """Add a follower, which receives each change after the indexes."""
        self._indexes = (*self._indexes, follower)

    def has_index(self, index: Index[K, R]) -> bool:
        """Whether this is one of its secondary indexes."""
        return index in self._indexes

    def __len__(self) -> int:
        return len(self.rows)

    def put(self, key: K, row: R) -> None:
        """Insert a row, or replace the one of this key."""
        rows = self.rows
        before = rows.get(key)
        rows[key] = row
        for index in self._indexes:
            index.move(key, before, row)
        self._journal.append((self, key, before, row))

    def remove(self, key: K) -> None:
        """Delete the row of this key, which must exist."""
        before = self.rows.pop(key)
        for index in self._indexes:
            index.move(key, before, None)
        self._journal.append((self, key, before, None))

    def remove_all(self, keys: list[K]) -> None:
        """Delete the rows of these sorted keys, which must exist."""
        if len(keys) == 1:
            self.remove(keys[0])
            return
        removed = [(key, self.rows.pop(key)) for key in keys]
        for index in self._indexes:
            if isinstance(index, FollowerOfMany):
                index.leave(removed)
            else:
                for key, before in removed:
                    index.move(key, before, None)
        self._journal += [(self, key, before, None) for key, before in removed]

    def undo(self, key: K, before: R | None, after: R | None) -> None:
        """Undo a change that was removed from the journal."""
        if before is None:
            del self.rows[key]
        else:
            self.rows[key] = before
        for index in self._indexes:
            index.move(key, after, before)
