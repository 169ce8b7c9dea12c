"""The IDs of the rows of a table that have changed last, so that replication need not compare all rows."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import islice

from txconsul.records.acl.requests import ChangePosition
from txconsul.state.db.table import Index, Table

#: The changes that are kept. Their rows can be read in one step.
CHANGES_MAX = 1024


class RecentChanges[R]:
    """
    Follows a table, from the first call of L{position} on.

    This history is not replicated. It has a random name, so a position is unknown at another server, after a restart
    and after a restore.
    """

    def __init__(self, id_of: Callable[[R], str]) -> None:
        """@param id_of: returns the ID of a row; empty if its changes do not count."""
        self._id_of = id_of
        self._name = ""
        self._count = 0
        self._ids: deque[str] = deque(maxlen=CHANGES_MAX)

    def move(self, key: object, before: R | None, after: R | None) -> None:
        """Handle the change of a row. The new row may have another ID than the one that it replaces."""
        if self._name:
            for id in {self._id_of(row): None for row in (before, after) if row is not None}:
                if id:
                    self._ids.append(id)
                    self._count += 1

    def forget(self) -> None:
        """Make all earlier positions unknown."""
        self._name = ""

    def position(self, new_id: Callable[[], str]) -> ChangePosition:
        """Return the present position. @param new_id: returns a random name."""
        self._name = self._name or new_id()
        return ChangePosition(count=self._count, history=self._name)

    def since(self, position: ChangePosition | None) -> list[str] | None:
        """Return the IDs that have changed after a position, maybe repeatedly; None if they are not known."""
        if position is None or not self._name or position.history != self._name:
            return None
        missed = self._count - position.count
        return [*islice(reversed(self._ids), missed)] if 0 <= missed <= len(self._ids) else None


class ReturningLinks[R]:
    """
    Follows the targets of links. Reads leave out a link without a target, so adding the target changes all rows that
    already link to it.
    """

    def __init__(self, table: Table[str, R], by_target: Index[str, R], changes: RecentChanges[R]) -> None:
        """@param table: has the rows with the links; C{by_target} and C{changes} belong to it."""
        self._table = table
        self._by_target = by_target
        self._changes = changes

    def move(self, key: str, before: object, after: object) -> None:
        """Handle the change of a target."""
        if before is not None:
            return
        if self._by_target.count(key) > CHANGES_MAX:
            self._changes.forget()
            return
        for linking in self._by_target.unsorted_keys(key):
            self._changes.move(linking, None, self._table.rows[linking])
