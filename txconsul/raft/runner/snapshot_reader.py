"""Reads a stored snapshot, and reports any damage, whichever store has it and whatever reads it."""

from __future__ import annotations

import io
from collections.abc import Callable
from typing import BinaryIO, cast

from txconsul.errors import Corrupt, TxconsulError
from txconsul.interfaces import ISnapshotStore
from txconsul.records.operator.snapshot import SnapshotMeta


def open_snapshot(store: ISnapshotStore, meta: SnapshotMeta, damaged: Callable[[Corrupt], object]) -> BinaryIO:
    """
    Open the state of a snapshot, to read it from start to end.

    @param damaged: called before this function or a read raises the error.
    @raise Corrupt: the snapshot is changed, cut short, missing or unreadable.
    """
    try:
        _, stream = store.open(meta.id)
    except (KeyError, OSError, TxconsulError) as error:
        raise _report(meta, "it is missing" if isinstance(error, KeyError) else error, damaged) from None
    return cast(BinaryIO, _Reader(stream, meta, damaged))


def _report(meta: SnapshotMeta, reason: object, damaged: Callable[[Corrupt], object]) -> Corrupt:
    error = Corrupt(f"snapshot {meta.id} is damaged: {reason}")
    damaged(error)
    return error


class _Reader(io.BufferedIOBase):
    """Verifies the length before it returns the last piece. The store verifies the checksum."""

    def __init__(self, stream: BinaryIO, meta: SnapshotMeta, damaged: Callable[[Corrupt], object]) -> None:
        self._stream = stream
        self._meta = meta
        self._damaged = damaged
        self._left = meta.size

    def read(self, size: int | None = -1, /) -> bytes:
        if size is None or size < 0:
            return b"".join(iter(lambda: self.read(self._left), b""))
        wanted = min(size, self._left)
        if not wanted:
            return b""
        try:
            data = self._stream.read(wanted)
            self._left -= len(data)
            if not data or (not self._left and self._stream.read(1)):
                raise Corrupt(f"it does not have {self._meta.size} bytes")
        except (OSError, TxconsulError) as error:
            raise _report(self._meta, error, self._damaged) from None
        return data

    def readable(self) -> bool:
        return True

    def close(self) -> None:
        self._stream.close()
        super().close()
