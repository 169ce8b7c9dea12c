"""
Consul's snapshot archives, made from the snapshot store, and restored.
"""

from __future__ import annotations

import io
import tempfile
import time
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from typing import BinaryIO

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.consensus import Consensus
from txconsul.door.server_context import SnapshotDownload
from txconsul.driver import TimeSlicer
from txconsul.errors import Corrupt, InvalidRequest, drop_frames
from txconsul.leader.guards import Rewriter
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.steps import Steps
from txconsul.storage.snapshot_archive import ArchiveReader, write_archive

#: Bytes of a temporary file that are truncated in one turn of the reactor.
_CUT_BYTES = 1 << 20
#: Bytes of an archive that are unpacked in one turn of the reactor, at least.
_PIECE_BYTES = 1 << 16


class SnapshotArchives:
    """Saves and restores archives; see L{txconsul.door.server_context.ArchiveAccess}."""

    def __init__(
        self,
        consensus: Consensus,
        slices: TimeSlicer,
        rewriter: Callable[[], Rewriter | None],
        restored: Callable[[], object],
    ) -> None:
        """
        Make the access to a server's archives.

        @param rewriter: returns what changes each snapshot before it is restored, or None for no change.
        @param restored: called when the state was replaced.
        """
        self._consensus = consensus
        self._slices = slices
        self._restored = restored
        self._rewriter = rewriter

    def save(self) -> Deferred[SnapshotDownload]:
        """Take a snapshot now, and return it as an archive."""
        return self._consensus.open_snapshot().addCallback(self._open_archive)

    def _open_archive(self, snapshot: tuple[SnapshotMeta, BinaryIO]) -> SnapshotDownload:
        meta, stream = snapshot
        return SnapshotDownload(meta.index, _close_after(write_archive(meta, stream, int(time.time())), stream))

    def restore(self, archive: BinaryIO) -> Deferred[None]:
        """Replace the whole state by that of an archive."""
        return self._with_state_file(partial(self._restore, archive))

    def _with_state_file(self, use: Callable[[BinaryIO], Coroutine[Deferred[None], object, None]]) -> Deferred[None]:
        state = tempfile.TemporaryFile()  # noqa: SIM115

        def discard_state_file(result: Failure | None) -> Deferred[None]:
            return (
                self._slices.run(_truncate_in_steps(state))
                .addBoth(lambda _: state.close())
                .addCallback(lambda _: result)
            )

        # Not by a "finally" of the coroutine: that also runs when the coroutine is collected unfinished.
        return Deferred.fromCoroutine(use(state)).addBoth(discard_state_file)

    async def _restore(self, archive: BinaryIO, state: BinaryIO) -> None:
        reader = ArchiveReader(state)
        try:
            await self._slices.run(_feed_in_steps(reader, archive))
            meta = reader.finish()
            await self._slices.run(_truncate_in_steps(archive))
            if (rewriter := self._rewriter()) is None:
                await self._install(meta, state, meta.size)
            else:
                await self._with_state_file(partial(self._rewrite, rewriter, meta, state))
        except Corrupt as error:
            drop_frames(error)
            raise InvalidRequest(str(error)) from None

    async def _rewrite(self, rewriter: Rewriter, meta: SnapshotMeta, source: BinaryIO, target: BinaryIO) -> None:
        await rewriter(source, target, partial(self._install, meta, target))

    async def _install(self, meta: SnapshotMeta, state: BinaryIO, size: int) -> None:
        state.seek(0)
        await self._consensus.restore(replace(meta, size=size), state)
        self._restored()


def _feed_in_steps(reader: ArchiveReader, archive: BinaryIO) -> Steps[None]:
    while piece := archive.read(_PIECE_BYTES):
        reader.feed(piece)
        yield


def _truncate_in_steps(file: BinaryIO) -> Steps[None]:
    """Truncate a temporary file piece by piece: closing a file of 100 MB at once takes 0.1 s."""
    size = file.seek(0, io.SEEK_END)
    while size:
        size = max(0, size - _CUT_BYTES)
        file.truncate(size)
        yield


def _close_after(pieces: Iterator[bytes], stream: BinaryIO) -> Iterator[bytes]:
    try:
        yield from pieces
    finally:
        stream.close()
