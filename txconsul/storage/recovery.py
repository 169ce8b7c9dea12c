"""
Reads the segment files of the Raft log when a server starts. A segment holds batches, and a batch holds the entries of
one write to the disk. An incomplete last batch is removed. Any other damage stops the server, as does a segment that is
missing or was cut short.

A batch is written only after the previous one was synced. So damage in the last batch of the last segment may come from
a crash during its write. It was never reported as durable, so it is removed. Damage before it affects data that was
durable: L{Corrupt}. The last batch is recognised by what follows: neither the header of a later batch nor a later
segment. Headers have a checksum over their position and a salt, so old bytes or values are not mistaken for one.

A complete last batch may be only in the kernel's memory. It is made durable before anything builds on it.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import NamedTuple

from twisted.logger import Logger

from txconsul.errors import Corrupt
from txconsul.storage.file_system import (
    DiskErrors,
    Files,
    disk_error,
    open_descriptor,
    replace_file,
    sync_found_bytes,
    sync_found_names,
    write_all,
)
from txconsul.storage.log_index import LogIndex, Segment, TermRuns
from txconsul.storage.log_segment_format import (
    BATCH_MAGIC,
    BATCHES_FROM,
    Batch,
    Damaged,
    SegmentHeader,
    decode_batch,
    decode_batch_header,
    decode_segment_header,
)
from txconsul.storage.repairs import Repair

#: The suffix of a segment that is being created; ignored after a crash.
NEW_SUFFIX = ".new"
#: The name of the note beside the segments; see L{Newest}.
NOTE_NAME = "newest"
#: The size limit of the note.
_NOTE_BYTES_MAX = 64
_NOTE = re.compile(rb"(\d{12})\.log (\d+)\n")
_NAME = re.compile(r"(\d{12})\.log")

_log = Logger("txconsul.storage")


class Newest(NamedTuple):
    """
    The content of the file C{newest} beside the segments, called the note. It says which segment is the newest.

    Each segment's header says where the previous segment ends, so an older segment that is missing or cut short is
    detected. But nothing follows the newest segment. Without the note, its loss would only look like a shorter log, and
    acknowledged writes would be lost without an error.

    The note is written after its segment is durable. So after a crash there may be a newer segment than the noted one,
    but the noted one exists. Logs of earlier releases have no note.

    @ivar sequence: the number in the segment's file name.
    @ivar size: the minimum size of the segment's file in bytes.
    """

    sequence: int
    size: int


def read_newest(files: Files, directory: str) -> Newest | None:
    """
    Read the file that names the newest segment. Return None if the file is missing or damaged; recovery then writes it
    again from the segments that it finds.

    @raise OSError: the file cannot be read.
    """
    path = os.path.join(directory, NOTE_NAME)
    try:
        with open_descriptor(files, path, os.O_RDONLY) as descriptor:
            text = files.read(descriptor, _NOTE_BYTES_MAX, 0)
    except FileNotFoundError:
        return None
    match = _NOTE.fullmatch(text)
    if match is None:
        _log.warn("{path} is damaged, and is not used: {text!r}", path=path, text=text)
        return None
    return Newest(int(match[1]), int(match[2]))


def write_newest(files: Files, directory: str, newest: Newest) -> None:
    """
    Replace the file that names the newest segment, and sync it.

    @raise OSError: the file cannot be written, and is unchanged.
    """
    replace_file(files, os.path.join(directory, NOTE_NAME), b"%012d.log %d\n" % newest)


class Recovered(NamedTuple):
    """
    What recovery has found in the segments.

    @ivar log: the position of each entry in the files.
    @ivar terms: the term of each entry.
    @ivar number: the number of the last batch; 0 if there is no batch.
    @ivar note: a message about removed data; None if the log was complete.
    """

    log: LogIndex
    terms: TermRuns
    number: int
    note: str | None


def segment_name(sequence: int) -> str:
    """
    Return the file name of the segment with a sequence number.

    >>> segment_name(7)
    '000000000007.log'
    """
    return f"{sequence:012d}.log"


def recover(files: Files, directory: str, repair: Repair) -> Recovered:
    """
    Read and validate all segments of a directory, and return the index of their entries.

    @param repair: is called, if all segments are valid, with a function that removes the unfinished writes of a crash.
        So the caller decides when the files are changed.
    @raise Corrupt: there is damage that no crash can cause; the message has the file and the offset.
    @raise DiskFailed: a file cannot be read.
    """
    recovery = _Recovery(files, directory)
    try:
        recovered = recovery.read()
    except OSError as error:
        raise disk_error(error, error.filename or directory) from None
    repair(recovery.repair)
    return recovered


class _Recovery:
    def __init__(self, files: Files, directory: str) -> None:
        self._files = files
        self._directory = directory
        self._index = LogIndex()
        self._terms = TermRuns()
        self._last = 0
        self._number = 0
        self._note: str | None = None
        self._unfinished_segments: list[str] = []
        self._unfinished_batch: tuple[str, int, int] | None = None  # path, offset, bytes
        self._last_batch: tuple[str, bytes, int] | None = None  # path, content, offset
        self._last_batch_at = 0
        self._new_note: Newest | None = None

    def read(self) -> Recovered:
        """
        Read and validate every segment, the oldest first, and return the index of their entries.

        This changes no file. It only records what L{repair} has to do. Each segment is loaded one step ahead, because
        its header says where the previous segment must end.
        """
        sequences = self._sequences()
        newest = read_newest(self._files, self._directory)
        if newest is not None and (not sequences or sequences[-1] < newest.sequence):
            raise Corrupt(
                f"{self._path(newest.sequence)}: the newest segment of the log is missing, and with it"
                " acknowledged writes"
            )
        data, header = b"", None
        if sequences:
            data, header = self._load(sequences[0])
        for position, sequence in enumerate(sequences):
            assert header is not None
            following: tuple[bytes, SegmentHeader] | None = None
            if position + 1 < len(sequences):
                if sequences[position + 1] != sequence + 1:
                    raise Corrupt(f"{self._path(sequence + 1)}: this segment of the log is missing")
                following = self._load(sequence + 1)
            if newest is not None and sequence == newest.sequence and len(data) < newest.size:
                raise Corrupt(
                    f"{self._path(sequence)}: the file was cut short: it has {len(data)} bytes of {newest.size}"
                )
            self._read_segment(sequence, data, header, None if following is None else following[1].previous_end)
            if following is not None:
                data, header = following
        if sequences:
            last, at = self._index.segments[-1], self._last_batch_at
            self._last_batch = last.path, data[at : last.end], at
        if sequences and (newest is None or newest.sequence < sequences[-1]):
            self._new_note = Newest(sequences[-1], len(data))
        return Recovered(self._index, self._terms, self._number, self._note)

    def repair(self) -> None:
        """
        Remove the unfinished writes that L{read} has found, sync the last complete batch, and update the file that
        names the newest segment.
        """
        for path in self._unfinished_segments:
            with DiskErrors(path):
                self._files.unlink(path)
        if self._last_batch is not None:
            sync_found_bytes(self._files, *self._last_batch)
            sync_found_names(self._files, self._directory)
        if self._unfinished_batch is not None:
            path, at, size = self._unfinished_batch
            with DiskErrors(path), open_descriptor(self._files, path, os.O_RDWR) as descriptor:
                write_all(self._files, descriptor, bytes(size), at)
                self._files.sync_data(descriptor)
            _log.warn("{note}", note=self._note)
        if self._new_note is not None:
            with suppress(OSError):  # the disk may be full, and the server must start all the same
                write_newest(self._files, self._directory, self._new_note)

    def _path(self, sequence: int) -> str:
        return os.path.join(self._directory, segment_name(sequence))

    def _sequences(self) -> list[int]:
        """
        Return the sequence numbers of the segment files, sorted. Segments whose creation a crash has interrupted are
        not included, but recorded for deletion.
        """
        sequences = []
        for name in self._files.list(self._directory):
            if name.endswith(NEW_SUFFIX) and _NAME.fullmatch(name.removesuffix(NEW_SUFFIX)):
                self._unfinished_segments.append(os.path.join(self._directory, name))
            elif match := _NAME.fullmatch(name):
                sequences.append(int(match[1]))
        return sorted(sequences)

    def _load(self, sequence: int) -> tuple[bytes, SegmentHeader]:
        """
        Read a whole segment file, and return its bytes and its decoded header.

        @raise Corrupt: the header is damaged, or belongs to another segment.
        """
        path = self._path(sequence)
        with open_descriptor(self._files, path, os.O_RDONLY) as descriptor:
            size = self._files.size(descriptor)
            pieces, have = [], 0
            while have < size and (piece := self._files.read(descriptor, size - have, have)):
                pieces.append(piece)
                have += len(piece)
        data = pieces[0] if len(pieces) == 1 else b"".join(pieces)
        try:
            header = decode_segment_header(data)
        except (Damaged, Corrupt) as error:
            raise Corrupt(f"{path}: {error}") from None
        if header.sequence != sequence:
            raise Corrupt(f"{path}: the header belongs to segment {header.sequence}")
        return data, header

    def _read_segment(self, sequence: int, data: bytes, header: SegmentHeader, end: int | None) -> None:
        """
        Validate the batches of one segment, and add them to the index.

        @param end: the offset at which the batches must end, from the next segment's header. It is None for the last
            segment, which alone may end with an incomplete batch.
        """
        path = self._path(sequence)
        segment = Segment(path, sequence, header.salt, len(data))
        if not self._index.segments:
            self._number = header.first_batch - 1
        elif header.first_batch != self._number + 1:
            raise Corrupt(f"{path}: the first batch is {header.first_batch}, not {self._number + 1}")
        self._index.segments.append(segment)
        at, stop = BATCHES_FROM, len(data) if end is None else end
        self._last_batch_at = at
        while at < stop:
            try:
                batch = decode_batch(data, at, header.salt, at)
            except Damaged as error:
                if end is not None:
                    raise Corrupt(f"{path}: damaged at offset {at}: {error}") from None
                self._read_tail(path, data, at, header.salt, str(error))
                return
            self._add_batch(path, at, batch)
            self._last_batch_at, at = at, batch.header.end
        if end is not None and at != end:
            raise Corrupt(f"{path}: damaged at offset {at}: its batches must end at {end}")

    def _add_batch(self, path: str, at: int, batch: Batch) -> None:
        """
        Add the entries of a decoded batch to the index, after applying the truncation (the "cut") that its header may
        have.

        @param at: the batch's offset in the file, for error messages.
        @raise Corrupt: the batch or its first entry does not directly follow the previous one.
        """
        header = batch.header
        if header.number != self._number + 1:
            raise Corrupt(f"{path}: damaged at offset {at}: batch {header.number} follows {self._number}")
        self._number = header.number
        if header.cut is not None:
            self._index.cut(header.cut)
            self._terms.truncate(0 if header.cut.reset else header.cut.after)
            self._last = self._index.last
        if batch.offsets:
            if header.first < 1 or (self._last and header.first != self._last + 1):
                raise Corrupt(f"{path}: damaged at offset {at}: entry {header.first} follows {self._last}")
            if not self._last:
                self._terms.truncate(0)
            if batch.terms is None:
                self._terms.add(header.first, header.term)
            else:
                for index, term in enumerate(batch.terms, header.first):
                    self._terms.add(index, term)
            self._last = header.first + len(batch.offsets) - 1
        self._index.add(header.first, batch.offsets, header.end)

    def _read_tail(self, path: str, data: bytes, at: int, salt: bytes, reason: str) -> None:
        """
        Examine the bytes after the last valid batch of the last segment, from offset C{at} on.

        Zeros are unused space. Other bytes are a batch that a crash has interrupted, and are recorded for removal.

        @param reason: why no batch could be decoded at that offset.
        @raise Corrupt: the header of a later batch follows. So the damaged batch had been synced, and no crash explains
            it.
        """
        torn = data[at:].rstrip(b"\0")
        if not torn:
            return
        position = data.find(BATCH_MAGIC, at + 1)
        while position >= 0:
            try:
                later = decode_batch_header(data, position, salt, position)
            except Damaged:
                position = data.find(BATCH_MAGIC, position + 1)
                continue
            raise Corrupt(
                f"{path}: damaged at offset {at} ({reason}), before batch {later.number} at offset {position}"
            )
        self._note = f"{path}: cut {len(torn)} bytes of an unfinished write at offset {at} ({reason})"
        self._unfinished_batch = path, at, len(torn)
