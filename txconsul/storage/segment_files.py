"""Read and change the segment files of the log. These operations wait for the disk, so most run in threads."""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

import msgspec

from txconsul.errors import Corrupt, DiskFull
from txconsul.records.raft.log import Entry
from txconsul.storage.file_system import DiskErrors, Files, make_missing, open_descriptor, write_all
from txconsul.storage.log_index import Segment
from txconsul.storage.log_segment_format import Damaged, decode_frame
from txconsul.storage.recovery import NEW_SUFFIX, Newest, write_newest

#: The most bytes read from a segment at once.
READ_BYTES_MAX = 1024 * 1024
#: How much of the space after a small batch is filled with zeros, so that the next batches sync faster.
_ZEROS_AHEAD_BYTES = 128 * 1024
_SMALL_BATCH_BYTES = _ZEROS_AHEAD_BYTES // 4
#: Bytes after the first batch of a segment that is created although the disk has no space for one of the usual size.
_SMALL_RESERVE_BYTES = 32 * 1024


class StoredEntries(msgspec.Struct, frozen=True):
    """
    The place of consecutive entries in one file.

    @ivar first: the index of the first one.
    @ivar offsets: where their frames start; C{end}: where the last one has ended.
    """

    path: str
    first: int
    offsets: Sequence[int]
    end: int

    @property
    def size(self) -> int:
        """Their bytes in the file."""
        return self.end - self.offsets[0]

    def read(self, files: Files, descriptor: int) -> list[Entry]:
        """@raise Corrupt: one of them is damaged."""
        start = self.offsets[0]
        with DiskErrors(self.path):
            data = files.read(descriptor, self.size, start)
        entries = []
        for index, offset in enumerate(self.offsets, self.first):
            try:
                entries.append(decode_frame(data, offset - start, index))
            except Damaged as error:
                raise Corrupt(f"{self.path}: damaged at offset {offset}: {error}") from None
        return entries


def locate(segment: Segment, low: int, high: int, bytes_max: int) -> StoredEntries:
    """The entries of a segment from C{low} on: at least one, then up to about C{bytes_max}, below C{high}."""
    offsets, position = segment.offsets, low - segment.first
    limit = offsets[position] + min(bytes_max, READ_BYTES_MAX)
    stop = bisect_left(offsets, limit, position + 1, min(high - segment.first, len(offsets)))
    end = offsets[stop] if stop < len(offsets) else segment.end
    return StoredEntries(segment.path, low, offsets[position:stop], end)


def open_and_read(files: Files, places: Iterable[StoredEntries]) -> list[Entry]:
    """Read entries with descriptors of their own."""
    entries: list[Entry] = []
    for place in places:
        with DiskErrors(place.path), open_descriptor(files, place.path, os.O_RDONLY) as descriptor:
            entries += place.read(files, descriptor)
    return entries


class SegmentWriter:
    """
    Changes the files of one L{SegmentLog<txconsul.storage.segments.SegmentLog>}, whose module explains the reserve and
    the errors. L{delete} runs in the log's background thread, and the other methods run in the log's own thread.

    @ivar _descriptor: the open file of the last segment, or None.
    @ivar _zeros_end: the offset up to which the last segment's free space is filled with zeros; see L{append}.
    """

    def __init__(self, files: Files, directory: str, reserve_bytes: int) -> None:
        self._files = files
        self._directory = directory
        self._reserve_bytes = reserve_bytes
        self._descriptor: int | None = None
        self._zeros_end = 0
        self._to_delete: list[str] = []  # the oldest first

    def create_any_size(self, segment: Segment, data: bytes) -> None:
        """
        Create a segment for a batch that may use the reserve, and so must be stored even on a nearly full disk. If the
        usual size does not fit, create a small segment: C{data} (its header and that batch) and a small reserve.
        """
        try:
            self.create(segment, data)
        except DiskFull:
            segment.capacity = len(data) + min(_SMALL_RESERVE_BYTES, self._reserve_bytes)
            self.create(segment, data)

    def create(self, segment: Segment, data: bytes) -> None:
        """
        Create a segment's file under a temporary name, write C{data} to it, sync it, and rename it. Then record in a
        separate file that this is the newest segment, so that recovery would notice its loss.

        @param data: the segment's header and its first batch.
        """
        files, new = self._files, segment.path + NEW_SUFFIX
        # Another program may delete files. make_missing creates the log's directory again, and _refuse_if_deleted turns
        # the loss of the new file into DiskFull, so that only this write fails.
        with DiskErrors(new), _refuse_if_deleted(new):
            make_missing(files, self._directory)
            descriptor = files.open(new, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
        try:
            with DiskErrors(new):
                files.allocate(descriptor, segment.capacity)
                write_all(files, descriptor, data, 0)
                files.sync(descriptor)
            with DiskErrors(segment.path, is_lost=True):
                # Close the previous segment first: syncing the directory needs a free file descriptor.
                self.close()
                with _refuse_if_deleted(new):
                    files.rename(new, segment.path)
                files.sync_directory(self._directory)
        except BaseException:
            files.close(descriptor)
            with suppress(OSError):  # recovery deletes it
                files.unlink(new)
            raise
        self._descriptor, self._zeros_end = descriptor, 0
        with suppress(OSError):  # the segment is durable without that file, and the next start writes it
            write_newest(files, self._directory, Newest(segment.sequence, files.size(descriptor)))
        # With an open descriptor, the segment stays readable even if the data directory is deleted.
        files.keep_open(segment.path)

    def append(self, segment: Segment, data: bytes) -> None:
        """
        Append one batch to a segment's file, and sync it.

        The first write to a preallocated block changes the file's metadata, which doubles the time of a sync. So the
        space after a small batch is filled with zeros. The next batches overwrite these, and do not have that cost.
        """
        files = self._files
        with DiskErrors(segment.path):
            if self._descriptor is None:
                self._descriptor = files.open(segment.path, os.O_RDWR)
            end = segment.end + len(data)
            if end > self._zeros_end and len(data) <= _SMALL_BATCH_BYTES:
                # Write the zeros first. Otherwise their failure would leave a complete batch that is reported as lost.
                self._zeros_end = min(end + _ZEROS_AHEAD_BYTES, segment.capacity)
                write_all(files, self._descriptor, bytes(self._zeros_end - end), end)
            write_all(files, self._descriptor, data, segment.end)
        # After a failed sync, the file's content is unknown. So is_lost makes the error fatal, even for a full disk.
        with DiskErrors(segment.path, is_lost=True):
            files.sync_data(self._descriptor)

    def close(self) -> None:
        if self._descriptor is not None:
            self._files.close(self._descriptor)
            self._descriptor = None

    def delete(self, paths: list[str]) -> None:
        """Delete files in order, each durably before the next, so that a crash leaves no gap between segments."""
        # Files that an earlier call has failed to delete are still in the list, and go first.
        self._to_delete += paths
        while self._to_delete:
            with suppress(FileNotFoundError):
                self._files.unlink(self._to_delete[0])
            self._files.sync_directory(self._directory)
            del self._to_delete[0]


@contextmanager
def _refuse_if_deleted(path: str) -> Iterator[None]:
    """
    Turn a C{FileNotFoundError} into L{DiskFull}, for a new segment that another program deletes before it is renamed.
    Nothing is damaged then, and L{DiskFull} is the error that fails one write without breaking the log.
    """
    try:
        yield
    except FileNotFoundError:
        raise DiskFull(f"the write was refused, reads go on: {path} was deleted while it was written") from None
