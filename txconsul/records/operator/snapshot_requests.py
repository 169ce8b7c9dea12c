"""Requests for snapshots of the whole state."""

from __future__ import annotations

from typing import Any

from txconsul.records.base import Record
from txconsul.records.query import DEFAULT, QueryOptions

#: The result of a restore: sentences for the operator about what the cluster has left out or kept.
Notices = tuple[str, ...]


class SnapshotRequest(Record, frozen=True):
    """
    Save or restore the state.

    @ivar allow_stale: whether a follower may save its state; a restore with this flag is refused.
    @ivar archive: for a restore, a binary file with the archive; the caller closes it.
    """

    datacenter: str = ""
    allow_stale: bool = False
    archive: Any = None

    @property
    def options(self) -> QueryOptions | None:
        """The consistency mode for saving; None for a restore, which is a write."""
        return None if self.archive is not None else _STALE if self.allow_stale else DEFAULT


_STALE = QueryOptions(allow_stale=True)
