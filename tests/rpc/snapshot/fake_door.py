"""A door that saves and restores snapshots without a state."""

import gzip
from collections.abc import Iterator
from typing import Any

from twisted.internet.defer import Deferred

from txconsul.errors import PermissionDenied
from txconsul.records.operator.snapshot_requests import SnapshotRequest
from txconsul.records.query import Context
from txconsul.rpc.snapshot.client import RemoteArchive

PIECE = bytes(range(256)) * 64


def archive_of(count: int) -> list[bytes]:
    """Return a gzip stream without compression, in pieces of the size of PIECE."""
    data = gzip.compress(PIECE * count, 0, mtime=0)
    return [data[at : at + len(PIECE)] for at in range(0, len(data), len(PIECE))]


class Door:
    """
    Replaces the endpoint.

    @ivar asked: the requests.
    @ivar restored: the restored archives.
    @ivar pieces: the data of a saved archive.
    @ivar given: the number of pieces that were read; C{closed}: whether the rest was dropped.
    @ivar waiting: the results for callers with the token C{slow}; C{cancelled}: those that were cancelled.
    """

    def __init__(self) -> None:
        self.asked: list[tuple[str, SnapshotRequest, Context]] = []
        self.restored: list[bytes] = []
        self.pieces = [b"", *archive_of(1)]
        self.breaks = False
        self.given = 0
        self.closed = False
        self.waiting: list[Deferred[Any]] = []
        self.cancelled: list[Deferred[Any]] = []

    def call(self, method: str, request: SnapshotRequest, context: Context) -> Any:
        """See L{ICaller}."""
        self.asked.append((method, request, context))
        if context.token == "bad":
            raise PermissionDenied()
        if context.token == "slow":
            self.waiting.append(Deferred(self.cancelled.append))
            return self.waiting[-1]
        if method == "Snapshot.Restore":
            self.restored.append(request.archive.read())
            return ("a notice",)
        return RemoteArchive(7, self.stream())

    def stream(self) -> Iterator[bytes]:
        """Yield the archive."""
        try:
            for piece in self.pieces:
                self.given += 1
                yield piece
            if self.breaks:
                raise OSError("the disk broke")
        finally:
            self.closed = True
