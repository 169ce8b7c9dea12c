"""Reads entries from a segment file. They are located in the reactor's thread, and can then be read in any thread."""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Iterable, Sequence

import msgspec

from txconsul.errors import Corrupt
from txconsul.records.raft.log import Entry
from txconsul.storage.file_system import DiskErrors, Files, open_descriptor
from txconsul.storage.log_index import Segment
from txconsul.storage.log_segment_format import Damaged, decode_frame

#: The most bytes read from a segment at once.
READ_BYTES_MAX = 1024 * 1024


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
