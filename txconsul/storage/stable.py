"""
Term and vote on disk: two copies with checksums, written one after the other.

Each L{StableStore.store} writes and syncs the first copy, then the second. So a confirmed vote is in both copies, and
an interrupted write can damage only one:

  - both copies are valid: the one with the higher generation is used (they differ only after a crash between the two
    writes);
  - one is damaged: the other is used, and the damaged one is rewritten. The write was interrupted, and its vote was
    never confirmed; or the disk has damaged one of two equal copies;
  - both are damaged, or the file has another length: L{Corrupt}.

Source: Raft 5.1 and figure 2 (currentTerm and votedFor are on stable storage before responding).
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from twisted.logger import Logger
from zope.interface import implementer

from txconsul.errors import Corrupt, DiskFailed
from txconsul.interfaces import IStableStore
from txconsul.storage.file_system import (
    DiskErrors,
    Files,
    open_descriptor,
    sync_found_bytes,
    sync_found_names,
    write_all,
)
from txconsul.storage.log_metrics import LogCounts
from txconsul.storage.repairs import Repair, repair_now

#: Bytes of one copy: the largest sector size in use, so that writing one copy cannot damage the other.
COPY_BYTES = 4096
FORMAT_VERSION = 1
_MAGIC = b"txcvote\n"
#: edge, magic, version, generation, term, bytes of the vote.
_HEAD = Struct("<B8sIQQH")
#: CRC of all before it, edge.
_TAIL = Struct("<IB")
#: A server's id is a UUID of 36 characters; this is the available space.
VOTE_BYTES_MAX = COPY_BYTES - _HEAD.size - _TAIL.size
#: First and last byte of a copy, by generation: successive generations differ in all bits.
_EDGES = (0x55, 0xAA)


class Vote(NamedTuple):
    """
    The content of one copy.

    @ivar generation: counts the stores.
    """

    generation: int
    term: int
    vote: str


def encode_copy(vote: Vote) -> bytes:
    """
    Encode one copy.

    @raise ValueError: the vote is longer than C{VOTE_BYTES_MAX} bytes, or a number does not fit.
    """
    name = vote.vote.encode("utf-8", "surrogateescape")
    if len(name) > VOTE_BYTES_MAX or not 0 <= vote.term < 1 << 64:
        raise ValueError(f"no room for term {vote.term} and a vote of {len(name)} bytes")
    edge_byte = _EDGES[vote.generation % 2]
    head = _HEAD.pack(edge_byte, _MAGIC, FORMAT_VERSION, vote.generation, vote.term, len(name)) + name
    body = head.ljust(COPY_BYTES - _TAIL.size, b"\0")
    return body + _TAIL.pack(crc32(body), edge_byte)


def decode_copy(data: bytes) -> Vote | None:
    """
    Decode one copy; None if it is damaged.

    @raise Corrupt: a newer program wrote it.
    """
    if len(data) != COPY_BYTES:
        return None
    edge, magic, version, generation, term, size = _HEAD.unpack_from(data)
    crc, last_edge = _TAIL.unpack_from(data, COPY_BYTES - _TAIL.size)
    if magic != _MAGIC or crc32(data[: -_TAIL.size]) != crc or size > VOTE_BYTES_MAX:
        return None
    if edge != _EDGES[generation % 2] or last_edge != edge:
        return None
    if version != FORMAT_VERSION:
        raise Corrupt(f"format {version} of term and vote: this program reads {FORMAT_VERSION} only")
    name = data[_HEAD.size : _HEAD.size + size].decode("utf-8", "surrogateescape")
    return Vote(generation, term, name)


@implementer(IStableStore)
class StableStore:
    """Term and vote in one file. The first L{store} creates it."""

    _log = Logger("txconsul.storage")

    def __init__(
        self, path: str, *, files: Files | None = None, counts: LogCounts | None = None, repair: Repair = repair_now
    ) -> None:
        """
        Make the store of a file, which L{load} reads.

        @param path: of the file; its directory must exist.
        @param repair: gets the writes of L{load}, which must be done before the first L{store}.
        """
        self._repair = repair
        self._path = path
        self._files = files or Files()
        self._generation: int | None = None  # of the last store; None: not read yet
        self._exists = False
        self._broken: str | None = None
        self._counts = counts or LogCounts()

    def load(self) -> tuple[int, str]:
        """See L{IStableStore.load}. An interrupted store is completed or undone, and the result is durable."""
        self._counts.stable_gets += 1
        with DiskErrors(self._path):
            data = self._read()
        self._exists = data is not None
        if data is None:
            self._generation = 0
            return 0, ""
        self._files.keep_open(self._path)
        newest = self._newest_valid_copy(data)
        is_first, self._generation = self._generation is None, newest.generation
        whole = encode_copy(newest)
        if data != whole * 2:
            self._repair(partial(self._write, whole))
        elif is_first:  # the first copy was synced before the second one was written
            self._repair(partial(sync_found_bytes, self._files, self._path, whole, COPY_BYTES))
        if is_first:
            self._repair(partial(sync_found_names, self._files, os.path.dirname(self._path) or "."))
        return newest.term, newest.vote

    def store(self, term: int, vote: str) -> None:
        """
        See L{IStableStore.store}.

        @raise ValueError: the vote is too long.
        """
        if self._broken is not None:
            raise DiskFailed(self._broken)
        if self._generation is None:
            self.load()
        assert self._generation is not None
        # A failed store may have written its first copy. The next one gets the same generation: it differs from the
        # second copy in its first and last byte, and starts by overwriting the first copy.
        copy = encode_copy(Vote(self._generation + 1, term, vote))
        if self._exists:
            self._write(copy)
        else:
            self._create(copy)
        self._generation += 1
        self._counts.stable_sets += 1

    def needed_files(self) -> Sequence[str]:
        """See L{txconsul.storage.file_system.HasNeededFiles}."""
        return [self._path] if self._exists else []

    def _newest_valid_copy(self, data: bytes) -> Vote:
        if len(data) != 2 * COPY_BYTES:
            raise Corrupt(f"{self._path}: it has {len(data)} bytes, not {2 * COPY_BYTES}: term and vote are lost")
        copies = data[:COPY_BYTES], data[COPY_BYTES:]
        try:
            votes = [decode_copy(copy) for copy in copies]
        except Corrupt as error:
            raise Corrupt(f"{self._path}: {error}") from None
        first, second = votes
        if first is not None and second is not None:
            return max(first, second)
        whole = first or second
        if whole is None:
            raise Corrupt(f"{self._path}: both copies of term and vote are damaged")
        offset = 0 if first is None else COPY_BYTES
        self._log.warn(
            "{path}: the copy of term and vote at offset {offset} is damaged, and the other one is used",
            path=self._path,
            offset=offset,
        )
        return whole

    def _read(self) -> bytes | None:
        files = self._files
        try:
            with open_descriptor(files, self._path, os.O_RDONLY) as descriptor:
                size, data = files.size(descriptor), b""
                while len(data) < min(size, 3 * COPY_BYTES) and (
                    more := files.read(descriptor, size - len(data), len(data))
                ):
                    data += more
                return data
        except FileNotFoundError:
            return None

    def _write(self, copy: bytes) -> None:
        """Write both copies in place, one after the other."""
        files = self._files
        with DiskErrors(self._path), open_descriptor(files, self._path, os.O_RDWR) as descriptor:
            for offset in (0, COPY_BYTES):
                with self._tracking_errors():
                    write_all(files, descriptor, copy, offset)
                with self._tracking_errors(is_lost=True):
                    files.sync_data(descriptor)

    def _create(self, copy: bytes) -> None:
        """Create the file with both copies. It gets its final name when it is durable."""
        files, new = self._files, self._path + ".new"
        with self._tracking_errors(), open_descriptor(files, new, os.O_RDWR | os.O_CREAT | os.O_TRUNC) as descriptor:
            write_all(files, descriptor, copy * 2, 0)
            files.sync(descriptor)
        with self._tracking_errors(is_lost=True):
            files.rename(new, self._path)
            files.sync_directory(os.path.dirname(self._path) or ".")
        self._exists = True
        files.keep_open(self._path)

    @contextmanager
    def _tracking_errors(self, *, is_lost: bool = False) -> Iterator[None]:
        """Convert errors as L{DiskErrors} does. After a failure of the disk, nothing more is written."""
        try:
            with DiskErrors(self._path, is_lost=is_lost):
                yield
        except DiskFailed as error:
            self._broken = str(error)
            raise
