"""What each kind of object has to declare for C{undo}."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable

from txconsul.cli.api_client import APIClient
from txconsul.cli.commands.apply.marks import put_mark, take_mark
from txconsul.cli.commands.history_requests import Row
from txconsul.cli.objects.datacenter_client import DatacenterClient
from txconsul.cli.objects.differences import as_json
from txconsul.records.hidden_fields import hide
from txconsul.records.history import Content, written_fields

#: An object before a change, after it, and now; None where there is none.
type States = tuple[Content | None, Content | None, Content | None]


class UndoTarget(ABC):
    """
    The object of a change. Its methods raise L{txconsul.cli.api_client.ApiError} if a request fails.

    The mark of a set is no part of a change. An object keeps its present mark, which then tells C{apply} that it was
    changed by hand. Only a deleted object gets its former one.

    @ivar stored: the object as it was read, with its credentials and its mark; None if there is none.
    @ivar before: and C{after} and C{present}: without the mark.
    """

    def __init__(self, client: APIClient, row: Row) -> None:
        """Read the object of a row that has its contents."""
        self.client, self.datacenter = client, DatacenterClient(client)
        self.row, self.kind, self.id = row, row["Kind"], row["ID"]
        fields = self.read()
        self.modify_index = fields["ModifyIndex"] if fields else 0
        self.stored = fields and written_fields(self.kind, fields)
        self.before, self.after, self.present = (
            one and take_mark(one)[0] for one in (row["Before"], row["After"], self.stored)
        )
        self._mark = take_mark(self.stored or row["Before"] or {})[1]

    @property
    @abstractmethod
    def path(self) -> str:
        """The object's path in the API."""

    def read(self) -> Content | None:
        """Return the API's fields of the object; None if there is none."""
        fields: Content | None = self.datacenter.read(self.path)
        return fields

    def states(self) -> States:
        """Return what the change concerns. Only the present state has credentials."""
        return self.before, self.after, self.present

    def is_same(self, one: Content | None, other: Content | None) -> bool:
        """Compare two states. Indexes would not do: the leader writes statuses, and later changes may be undone."""
        first, second = (state and self.comparable(hide(self.kind, state)) for state in (one, other))
        return as_json(first) == as_json(second)

    def comparable(self, state: Content) -> Content:
        """Return a state without the differences that mean nothing."""
        return state

    def to_write(self, former: Content | None) -> Content | None:
        """Return the whole object that has the former state; None to delete it."""
        return former and put_mark(former, self._mark)

    def check(self, wanted: Content | None) -> Iterable[str]:
        """
        Check a write or a deletion, and return lines about its effect on other objects.

        @raise Failed: it would do harm, or the servers would refuse it.
        """
        return ()

    def validate(self, wanted: Content | None) -> None:
        """For a dry run, raise the further errors with which the servers would refuse a write or a deletion."""
        return

    @abstractmethod
    def write(self, wanted: Content | None) -> bool:
        """Write the object, or delete it. Return False if it has changed since it was read."""
