"""
The snapshot archive of C{consul snapshot save} and GET /v1/snapshot: a gzipped tar of meta.json, state.bin and
SHA256SUMS.

Writing is streamed: the checksums come last, so the state is read once. L{ArchiveReader} accepts the archive in pieces,
as they arrive from a socket. It keeps the small members in memory and writes the state to a file of the caller. The tar
format is parsed here, not by C{tarfile}, whose extended headers let the sender decide how much memory is used.

Source: docs/internals/wire/raft.md, section 3.2; POSIX.1-1988 ustar.
"""

from __future__ import annotations

import hashlib
import re
import tarfile
import zlib
from collections.abc import Iterator
from typing import BinaryIO

import msgspec
lazy from isal import isal_zlib  # commands that only read an archive need not load it

from txconsul.errors import BadRequest, Corrupt
from txconsul.records.codec import json
from txconsul.records.operator.snapshot import SnapshotMeta

#: The size limit; the meta.json of a thousand servers has 150 KB.
META_BYTES_MAX = 1024 * 1024
#: The only snapshot version that hashicorp/raft still writes.
SNAPSHOT_VERSION = 1

META_NAME = "meta.json"
STATE_NAME = "state.bin"
SUMS_NAME = "SHA256SUMS"
#: The level of ISA-L. Level 0 leaves much more, and higher ones hardly less.
COMPRESSION_LEVEL = 1
#: The largest accepted state, thousands of times a usual one. It limits what a sender can write to the disk.
STATE_BYTES_MAX = 16 * 1024 * 1024 * 1024
#: SHA256SUMS has two lines of at most 76 bytes; other writers may need a little more.
SUMS_BYTES_MAX = 4096
#: Bytes unpacked at once: a piece of input may expand a thousandfold.
_PIECE_BYTES = 256 * 1024
#: Zeros after the last member: a tar ends with two blocks of them, and writers fill up a record of 20 blocks.
_FILLING_BYTES_MAX = 64 * 1024
_BLOCK = 512
_GZIP = 31  # zlib's code for a window of 32 KiB, with gzip header and trailer
_GZIP_START = b"\x1f"
_MEMBERS = (META_NAME, STATE_NAME, SUMS_NAME)
_SUM_LINE = re.compile(r"([0-9a-fA-F]{64}) [ *](\S+)")


def encode_meta(meta: SnapshotMeta) -> bytes:
    """Encode C{meta.json}: one line."""
    return json.encode(meta) + b"\n"


def decode_meta(data: bytes) -> SnapshotMeta:
    """Decode C{meta.json}. Raises L{Corrupt} if it is invalid or has an unknown version."""
    if len(data) > META_BYTES_MAX:
        raise Corrupt(f"{META_NAME} has more than {META_BYTES_MAX} bytes")
    try:
        meta = json.decode(SnapshotMeta, data)
    except BadRequest as error:
        raise Corrupt(f"{META_NAME}: {error}") from None
    if meta.version != SNAPSHOT_VERSION:
        raise Corrupt(f"{META_NAME}: unknown snapshot version {meta.version}")
    if min(meta.index, meta.term, meta.configuration_index, meta.size) < 0:
        raise Corrupt(f"{META_NAME}: a number is negative")
    return meta


def write_archive(meta: SnapshotMeta, state: BinaryIO, modified: int) -> Iterator[bytes]:
    """
    Generate the bytes of an archive, in pieces.

    @param meta: C{meta.size} is the length of C{state}. Its CRC is left out, as in Consul's archives.
    @param state: read to its end; not closed.
    @param modified: Unix seconds, the date of the members.
    @raise Corrupt: (from the iterator) the state has another length.
    """
    packer = isal_zlib.compressobj(COMPRESSION_LEVEL, wbits=_GZIP)
    line = encode_meta(msgspec.structs.replace(meta, crc=None))
    yield packer.compress(_tar_header(META_NAME, len(line), modified) + _pad_to_block(line))
    digest, size = hashlib.sha256(), 0
    yield packer.compress(_tar_header(STATE_NAME, meta.size, modified))
    while piece := state.read(_PIECE_BYTES):
        size += len(piece)
        digest.update(piece)
        if packed := packer.compress(piece):
            yield packed
    if size != meta.size:
        raise Corrupt(f"{STATE_NAME} has {size} bytes, {META_NAME} says {meta.size}")
    sums = f"{hashlib.sha256(line).hexdigest()}  {META_NAME}\n{digest.hexdigest()}  {STATE_NAME}\n".encode()
    end = bytes(-size % _BLOCK) + _tar_header(SUMS_NAME, len(sums), modified) + _pad_to_block(sums) + bytes(2 * _BLOCK)
    yield packer.compress(end) + packer.flush()


def _tar_header(name: str, size: int, modified: int) -> bytes:
    info = tarfile.TarInfo(name)
    info.size, info.mode, info.mtime = size, 0o600, modified
    return info.tobuf(tarfile.GNU_FORMAT)  # differs from ustar only above 8 GiB


def _pad_to_block(data: bytes) -> bytes:
    return data + bytes(-len(data) % _BLOCK)


class ArchiveReader:
    """
    Reads an archive in pieces: L{feed} them, then call L{finish}.

    The three members may be in any order. Each must be there exactly once, and no others.
    """

    def __init__(self, spool: BinaryIO, *, state_bytes_max: int = STATE_BYTES_MAX) -> None:
        """@param spool: the file for the bytes of state.bin. After an error its contents are undefined."""
        self._spool = spool
        self._limits = {META_NAME: META_BYTES_MAX, STATE_NAME: state_bytes_max, SUMS_NAME: SUMS_BYTES_MAX}
        self._unpacker = zlib.decompressobj(_GZIP)
        self._digests: dict[str, str] = {}
        self._small: dict[str, bytes] = {}
        self._pending = bytearray()  # of a header block, or of a small member
        self._name = ""  # of the current member
        self._left = 0  # bytes of it that are missing
        self._filling = 0  # padding bytes after it
        self._digest = hashlib.sha256()
        self._size = 0
        self._zeros = 0  # bytes after the last member; 0 before its end
        self._ended = False

    def feed(self, data: bytes) -> None:
        """
        Add the next bytes.

        @raise Corrupt: the archive is invalid; the message has the reason.
        @raise OSError: the spool cannot be written.
        """
        while data:
            if self._unpacker.eof:  # a gzip file may have several parts, as bgzip and appending make them
                if self._ended and not data.startswith(_GZIP_START):
                    raise Corrupt("snapshot archive: extra data after the end")
                self._unpacker = zlib.decompressobj(_GZIP)
            try:
                plain = self._unpacker.decompress(data, _PIECE_BYTES)
            except zlib.error as error:
                raise Corrupt(f"snapshot archive: not gzip, or damaged: {error}") from None
            self._parse_tar(plain)
            data = self._unpacker.unused_data if self._unpacker.eof else self._unpacker.unconsumed_tail

    def finish(self) -> SnapshotMeta:
        """
        Finish after the last bytes.

        @return: the snapshot's metadata. The spool contains the state and is flushed.
        @raise Corrupt: the archive is incomplete, or a checksum is wrong.
        """
        try:
            while not self._unpacker.eof and (plain := self._unpacker.decompress(b"", _PIECE_BYTES)):
                self._parse_tar(plain)
        except zlib.error as error:
            raise Corrupt(f"snapshot archive: not gzip, or damaged: {error}") from None
        if not self._unpacker.eof or self._name or self._pending:
            raise Corrupt("snapshot archive: truncated")
        for name in _MEMBERS:
            if name not in self._digests:
                raise Corrupt(f"snapshot archive: {name} is missing")
        self._verify()
        meta = decode_meta(self._small[META_NAME])
        if meta.size != self._size:
            raise Corrupt(f"snapshot archive: {STATE_NAME} has {self._size} bytes, {META_NAME} says {meta.size}")
        self._spool.flush()
        return meta

    @property
    def state_checksum(self) -> str:
        """The SHA-256 of the state as hex digits, after L{finish}."""
        return self._digests[STATE_NAME]

    def _verify(self) -> None:
        sums: dict[str, str] = {}
        for line in self._small[SUMS_NAME].decode("utf-8", "replace").splitlines():
            match = _SUM_LINE.fullmatch(line)
            if match is None or match[2] in sums:
                raise Corrupt(f"snapshot archive: invalid line in {SUMS_NAME}: {line[:80]!r}")
            sums[match[2]] = match[1].lower()
        for name in (META_NAME, STATE_NAME):
            if name not in sums:
                raise Corrupt(f"snapshot archive: {SUMS_NAME} has no sum of {name}")
            if sums.pop(name) != self._digests[name]:
                raise Corrupt(f"snapshot archive: wrong checksum of {name}")
        if sums:
            raise Corrupt(f"snapshot archive: {SUMS_NAME} contains an unknown file {min(sums)!r}")

    def _parse_tar(self, plain: bytes) -> None:
        """Parse unpacked bytes: headers, members, padding."""
        at, size = 0, len(plain)
        while at < size:
            if self._name and self._left:
                byte_count = min(self._left, size - at)
                self._add_content(plain[at : at + byte_count])
                self._left -= byte_count
                at += byte_count
                if not self._left:
                    self._end_member()
            elif self._filling:
                byte_count = min(self._filling, size - at)
                self._filling -= byte_count
                at += byte_count
            elif self._ended:
                rest = plain[at:]
                self._zeros += len(rest)
                if self._zeros > _FILLING_BYTES_MAX or rest.strip(b"\0"):
                    raise Corrupt("snapshot archive: extra data after the last member")
                return
            else:
                byte_count = min(_BLOCK - len(self._pending), size - at)
                self._pending += plain[at : at + byte_count]
                at += byte_count
                if len(self._pending) == _BLOCK:
                    block = bytes(self._pending)
                    self._pending.clear()
                    self._parse_header(block)

    def _parse_header(self, block: bytes) -> None:
        if not any(block):
            self._ended = True
            return
        try:
            info = tarfile.TarInfo.frombuf(block, "utf-8", "replace")
        except (tarfile.TarError, ValueError) as error:
            raise Corrupt(f"snapshot archive: invalid tar header: {error}") from None
        if info.name not in _MEMBERS or info.type not in (tarfile.REGTYPE, tarfile.AREGTYPE):
            raise Corrupt(f"snapshot archive: unexpected member {info.name[:80]!r}")
        if info.name in self._digests:
            raise Corrupt(f"snapshot archive: duplicate member {info.name}")
        if not 0 <= info.size <= self._limits[info.name]:
            raise Corrupt(f"snapshot archive: {info.name} has {info.size} bytes, more than {self._limits[info.name]}")
        self._name, self._left, self._filling = info.name, info.size, -info.size % _BLOCK
        self._digest = hashlib.sha256()
        if not self._left:
            self._end_member()

    def _add_content(self, data: bytes) -> None:
        self._digest.update(data)
        if self._name == STATE_NAME:
            self._spool.write(data)
            self._size += len(data)
        else:
            self._pending += data

    def _end_member(self) -> None:
        self._digests[self._name] = self._digest.hexdigest()
        if self._name != STATE_NAME:
            self._small[self._name] = bytes(self._pending)
            self._pending.clear()
        self._name = ""


def open_archive(
    source: BinaryIO, spool: BinaryIO, *, state_bytes_max: int = STATE_BYTES_MAX
) -> tuple[SnapshotMeta, BinaryIO]:
    """
    Read a whole archive from a file, to inspect or restore it.

    @param spool: a file opened for writing and reading, for the state.
    @return: the snapshot's metadata, and the spool, at the start of the state.
    @raise Corrupt: the archive is damaged; the message has the reason.
    """
    reader = ArchiveReader(spool, state_bytes_max=state_bytes_max)
    while piece := source.read(_PIECE_BYTES):
        reader.feed(piece)
    meta = reader.finish()
    spool.seek(0)
    return meta, spool
