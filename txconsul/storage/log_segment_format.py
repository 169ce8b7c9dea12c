"""
The byte format of a log segment: its header, batches of entries, and the frame of each entry. No file access here.

A segment is C{header, zeros up to BATCHES_FROM, batch, batch, ..., zeros}. A batch is what was written before one sync:
C{batch header, table of frame lengths, frames}. Numbers are little-endian. Layout: docs/internals/storage.md.

A batch header has its own checksum, seeded with the segment's random salt and the batch's position in the file. So
bytes that only look like a batch are not accepted, whether from an earlier write or inside a value.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from struct import Struct, error, pack, unpack_from
from typing import NamedTuple
from zlib import crc32

from txconsul.errors import Corrupt
from txconsul.records.raft.log import Entry

#: The version of this format. This program reads only this one.
FORMAT_VERSION = 1
SEGMENT_MAGIC = b"txcraft\n"
BATCH_MAGIC = b"\xb7tXb"
#: The first batch starts here, so that later writes never touch the header's sector (4096 is the largest in use).
BATCHES_FROM = 4096

#: magic, version, sequence, salt, number of the first batch, end of the previous segment.
_SEGMENT = Struct("<8sIQ8sQQ")
#: magic, entries, bytes that follow, kind of cut, index of the cut, number, first index, term (0: they differ), CRC of
#: the payload.
_BATCH = Struct("<4sIIIQQQQI")
#: The same, with the header's own CRC.
_BATCH_WHOLE = Struct("<4sIIIQQQQII")
_CRC = Struct("<I")
_PLACE = Struct("<8sQ")
BATCH_HEADER_BYTES = _BATCH.size + _CRC.size
#: length of the data, index, term, type, flags, time.
_FRAME = Struct("<IQQBB15s")
_FRAME_BYTES = _FRAME.size + _CRC.size
_TIME_BYTES = 15
#: length of the extensions plus one (0 is None), length of the time.
_EXTRA = Struct("<IB")

_NO_DATA = 1
_HAS_EXTRA = 2


class Damaged(Exception):
    """Invalid header, batch or frame. The caller, which knows the file, raises L{Corrupt} or truncates it."""


class SegmentHeader(NamedTuple):
    """
    @ivar sequence: counts the segments of a log from 1.
    @ivar salt: 8 random bytes.
    @ivar first_batch: number of the first batch in this segment.
    @ivar previous_end: where the last batch of the previous segment ends. Everything up to there was synced before this
        segment was created; anything after it is ignored. 0 in the first segment of a log.
    """

    sequence: int
    salt: bytes
    first_batch: int
    previous_end: int


class Cut(NamedTuple):
    """Entries removed at the start of a batch: those after index C{after} or, in a reset, all."""

    after: int
    reset: bool


class BatchHeader(NamedTuple):
    """
    @ivar number: counts the batches of a log, across segments.
    @ivar term: that of all entries; 0 if they differ.
    @ivar end: offset in the file just after the batch.
    """

    entries: int
    cut: Cut | None
    number: int
    first: int
    term: int
    end: int
    payload_crc: int


class Batch(NamedTuple):
    """
    @ivar offsets: where each entry's frame starts in the file.
    @ivar terms: the entries' terms if they differ; else None.
    """

    header: BatchHeader
    offsets: Sequence[int]
    terms: Sequence[int] | None


def encode_segment_header(header: SegmentHeader) -> bytes:
    """Encode all bytes before the first batch."""
    head = _SEGMENT.pack(SEGMENT_MAGIC, FORMAT_VERSION, *header)
    return (head + _CRC.pack(crc32(head))).ljust(BATCHES_FROM, b"\0")


def decode_segment_header(data: bytes) -> SegmentHeader:
    """
    @param data: at least the first C{BATCHES_FROM} bytes of a file.
    @raise Damaged: not a valid header.
    @raise Corrupt: written by a newer program.
    """
    if len(data) < BATCHES_FROM or data[:8] != SEGMENT_MAGIC:
        raise Damaged("no segment header")
    if crc32(data[: _SEGMENT.size]) != _CRC.unpack_from(data, _SEGMENT.size)[0]:
        raise Damaged("wrong checksum of the segment header")
    if any(data[_SEGMENT.size + _CRC.size : BATCHES_FROM]):
        raise Damaged("unexpected data after the segment header")
    _, version, sequence, salt, first_batch, previous_end = _SEGMENT.unpack_from(data)
    if version != FORMAT_VERSION:
        raise Corrupt(f"log format {version}: this program reads {FORMAT_VERSION} only")
    return SegmentHeader(sequence, salt, first_batch, previous_end)


def encode_frames(entries: Sequence[Entry], parts: list[bytes], lengths: list[int]) -> None:
    """
    Append the frames of entries: three C{parts} and one of C{lengths} for each.

    @raise ValueError: a number does not fit into its field; nothing was appended.
    """
    pack_header, pack_checksum, crc = _FRAME.pack, _CRC.pack, crc32
    original_count = len(lengths)
    add_parts, add_length = parts.extend, lengths.append
    try:
        for entry in entries:
            data = entry.data
            if data is None or entry.extensions is not None or len(entry.appended_at) != _TIME_BYTES:
                head, data = _unusual_frame(entry)
                size = len(head) - _FRAME.size + len(data)
            else:
                size = len(data)
                head = pack_header(size, entry.index, entry.term, entry.type, 0, entry.appended_at)
            add_parts((head, data, pack_checksum(crc(data, crc(head)))))
            add_length(size + _FRAME_BYTES)
    except error as reason:
        del lengths[original_count:], parts[3 * original_count :]
        raise ValueError(f"the log cannot store this entry: {reason}") from None


def encode_batch(
    parts: Sequence[bytes],
    lengths: Sequence[int],
    terms: tuple[int, int],
    first: int,
    cut: Cut | None,
    number: int,
    salt: bytes,
    offset: int,
) -> tuple[bytes, list[int]]:
    """
    Encode one batch for a given position in a segment.

    @param parts: the frames from L{encode_frames}.
    @param terms: those of the first and the last entry. Terms never decrease in a log, so these two are enough to see
        whether all are equal.
    @param first: index of the first entry.
    @return: the bytes, and where each entry's frame starts in the file.
    """
    count = len(lengths)
    length_table = pack(f"<{count}I", *lengths)
    payload = b"".join((length_table, *parts))
    cut_kind, cut_index = (0, 0) if cut is None else (1 + cut.reset, cut.after)
    term = terms[0] if terms[0] == terms[1] else 0
    head = _BATCH.pack(BATCH_MAGIC, count, len(payload), cut_kind, cut_index, number, first, term, crc32(payload))
    offsets = list(accumulate(lengths, initial=offset + BATCH_HEADER_BYTES + len(length_table)))
    offsets.pop()
    return b"".join((head, _CRC.pack(_header_crc(head, salt, offset)), payload)), offsets


def batch_bytes(lengths: Sequence[int]) -> int:
    """The length of the batch with these frames."""
    return BATCH_HEADER_BYTES + 4 * len(lengths) + sum(lengths)


def _header_crc(head: bytes | memoryview, salt: bytes, offset: int) -> int:
    return crc32(head, crc32(_PLACE.pack(salt, offset)))


def _unusual_frame(entry: Entry) -> tuple[bytes, bytes]:
    """Encode the header and data of an entry that has no data, has extensions, or has a time not in Go's format."""
    data = entry.data or b""
    flags = _NO_DATA if entry.data is None else 0
    when = entry.appended_at
    extra = b""
    if entry.extensions is not None or len(when) != _TIME_BYTES:
        flags |= _HAS_EXTRA
        extensions = entry.extensions
        extra = _EXTRA.pack(0 if extensions is None else len(extensions) + 1, len(when)) + (extensions or b"") + when
        when = b""
    return _FRAME.pack(len(extra) + len(data), entry.index, entry.term, entry.type, flags, when) + extra, data


def decode_batch_header(data: bytes | memoryview, at: int, salt: bytes, offset: int) -> BatchHeader:
    """
    @param at: where it starts in C{data}.
    @param offset: where it starts in the file.
    @raise Damaged: not a valid batch header.
    """
    if len(data) - at < BATCH_HEADER_BYTES:
        raise Damaged("truncated")
    magic, count, size, kind, cut_index, number, first, term, payload_crc, crc = _BATCH_WHOLE.unpack_from(data, at)
    if magic != BATCH_MAGIC:
        raise Damaged("not a batch")
    if _header_crc(data[at : at + _BATCH.size], salt, offset) != crc:
        raise Damaged("wrong checksum of a batch header")
    if kind > 2 or size < 4 * count:
        raise Damaged("impossible batch header")
    cut = None if kind == 0 else Cut(cut_index, kind == 2)
    return BatchHeader(count, cut, number, first, term, offset + BATCH_HEADER_BYTES + size, payload_crc)


def decode_batch(data: bytes | memoryview, at: int, salt: bytes, offset: int) -> Batch:
    """
    Decode and verify one batch. Its entries are not decoded.

    @param at: where it starts in C{data}, a view of a file.
    @param offset: where it starts in the file.
    @raise Damaged: the batch is invalid.
    """
    header = decode_batch_header(data, at, salt, offset)
    start = at + BATCH_HEADER_BYTES
    end = at + header.end - offset
    if end > len(data):
        raise Damaged("truncated")
    if crc32(data[start:end]) != header.payload_crc:
        raise Damaged("wrong checksum of a batch")
    count = header.entries
    position = offset + BATCH_HEADER_BYTES + 4 * count
    if count == 1:  # a server with one writer has millions of these to read
        offsets, shortest = [position], _CRC.unpack_from(data, start)[0]
        position += shortest
    else:
        lengths = unpack_from(f"<{count}I", data, start)
        offsets = list(accumulate(lengths, initial=position))
        position, shortest = offsets.pop(), min(lengths, default=_FRAME_BYTES)
    if position != header.end or shortest < _FRAME_BYTES:
        raise Damaged("the frames do not fill the batch")
    terms = None
    if header.entries and not header.term:
        terms = [_FRAME.unpack_from(data, at + frame_offset - offset)[2] for frame_offset in offsets]
    return Batch(header, offsets, terms)


def decode_frame(data: bytes | memoryview, at: int, index: int) -> Entry:
    """
    Decode one entry.

    @param at: where its frame starts in C{data}.
    @param index: the expected index.
    @raise Damaged: it is truncated, its checksum is wrong, or it is another entry.
    """
    if len(data) - at < _FRAME_BYTES:
        raise Damaged("truncated")
    size, stored_index, term, kind, flags, appended_at = _FRAME.unpack_from(data, at)
    start = at + _FRAME.size
    end = start + size
    if end + _CRC.size > len(data):
        raise Damaged("truncated")
    if crc32(data[at:end]) != _CRC.unpack_from(data, end)[0]:
        raise Damaged("wrong checksum of an entry")
    if stored_index != index:
        raise Damaged(f"found entry {stored_index} instead of {index}")
    extensions: bytes | None = None
    if flags & _HAS_EXTRA:
        if size < _EXTRA.size:
            raise Damaged("truncated extensions")
        length_plus_one, time_bytes = _EXTRA.unpack_from(data, start)
        start += _EXTRA.size
        if start + max(length_plus_one - 1, 0) + time_bytes > end:
            raise Damaged("truncated extensions")
        if length_plus_one:
            extensions = bytes(data[start : start + length_plus_one - 1])
            start += length_plus_one - 1
        appended_at = bytes(data[start : start + time_bytes])
        start += time_bytes
    body: bytes | None = None if flags & _NO_DATA else bytes(data[start:end])
    return Entry(index=stored_index, term=term, type=kind, data=body, extensions=extensions, appended_at=appended_at)
