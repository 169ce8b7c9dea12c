"""Targets for what agents read from a disk: snapshots, the Raft log and the stored cache."""

import gzip
import struct
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from io import BytesIO
from itertools import pairwise
from zlib import crc32

import msgpack
import msgspec

from tests.fuzz.samples import responses, server
from tests.fuzz.target import SEPARATOR, Target, choice_and_rest, in_pieces
from txconsul.agent.stored import files, response_format
from txconsul.basics.steps import finish
from txconsul.errors import Corrupt
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration, Entry, Server
from txconsul.state.machine import StateMachine
from txconsul.storage import log_segment_format as segment_format
from txconsul.storage import snapshot_archive, stable
from txconsul.storage.disk_thread import Inline
from txconsul.storage.recovery import segment_name
from txconsul.storage.segments import SegmentLog
from txconsul.storage.snapshot_archive import META_NAME, STATE_NAME, SUMS_NAME, encode_meta
from txconsul.testing.fake_disk import FakeDisk, FileBytes

_TAR_BLOCK = 512


@contextmanager
def _own_output() -> Iterator[None]:
    """Do not allow the declared error for what an encoder of ours has written."""
    try:
        yield
    except Corrupt as error:
        raise AssertionError("what was written cannot be read") from error


# ---- snapshots ----


def _with_tar_checksums(tar: bytes) -> bytes:
    blocks = [tar[at : at + _TAR_BLOCK] for at in range(0, len(tar), _TAR_BLOCK)]
    return b"".join(
        block[:148] + b"%06o\0 " % (sum(block[:148] + block[156:]) + 256) + block[156:] if b"ustar" in block else block
        for block in blocks
    )


def _tar(meta: bytes, state: bytes = b"", more_sums: bytes = b"") -> bytes:
    members = {META_NAME: meta, STATE_NAME: state}
    sums = "".join([f"{sha256(content).hexdigest()}  {name}\n" for name, content in members.items()])
    members[SUMS_NAME] = sums.encode() + more_sums
    return b"".join(
        snapshot_archive._tar_header(name, len(content), 0) + snapshot_archive._pad_to_block(content)
        for name, content in members.items()
    )


def _unpacked(pieces: list[bytes]) -> tuple[SnapshotMeta, bytes]:
    state = BytesIO()
    reader = snapshot_archive.ArchiveReader(state)
    for piece in pieces:
        reader.feed(piece)
    return msgspec.structs.replace(reader.finish(), crc=None), state.getvalue()


def _read_archive(data: bytes) -> None:
    """Read an archive. Or add the missing layers to a tar, or to the contents of its members."""
    layers, data = choice_and_rest(data, 3)
    if layers:
        tar = _with_tar_checksums(data) if layers == 1 else _tar(*data.split(SEPARATOR, 2))
        data = gzip.compress(tar, 1, mtime=0)
    meta, state = _unpacked(in_pieces(data))
    with _own_output():
        again = _unpacked(list(snapshot_archive.write_archive(meta, BytesIO(state), 0)))
    assert again == (meta, state), "the round trip changes a snapshot"


def _archive_seeds() -> list[bytes]:
    servers = Configuration(servers=(Server(id="a", address="10.0.0.1:8300"),))
    meta = SnapshotMeta(version=1, id="2-3-4", index=3, term=2, configuration=servers, peers=b"\x90", size=5)
    archive = b"".join(snapshot_archive.write_archive(meta, BytesIO(b"state"), 0))
    return [b"\0" + archive, b"\1" + gzip.decompress(archive), b"\2" + encode_meta(meta) + SEPARATOR + b"state"]


def _restored_and_frozen(snapshot: bytes) -> bytes:
    machine = StateMachine()
    finish(machine.restore(BytesIO(snapshot)))
    return b"".join(machine.freeze())


def _read_state(data: bytes) -> None:
    """Restore a state. The server must then be able to take a snapshot, and to start from it."""
    frozen = _restored_and_frozen(data)
    with _own_output():
        _restored_and_frozen(frozen)


def _state_seeds() -> Iterator[bytes]:
    """Yield snapshots with up to three records of one type, and one with the smallest record of each."""
    frozen = b"".join(server().served.machine.freeze())
    reader = msgpack.Unpacker(BytesIO(frozen), raw=True, strict_map_key=False)
    ends = [reader.tell() for _ in reader][::2]
    header, by_type = frozen[: ends[0]], {}
    for start, end in pairwise(ends):
        by_type.setdefault(frozen[start], []).append(frozen[start:end])
    for records in by_type.values():
        yield from (header + b"".join(records[at : at + 3]) for at in range(0, min(len(records), 18), 3))
    yield header + b"".join([min(records, key=len) for records in by_type.values()])


# ---- the Raft log ----

_SEGMENT, _BATCH, _FRAME = segment_format._SEGMENT, segment_format._BATCH, segment_format._FRAME


def _with_crc(data: bytes) -> bytes:
    return data + crc32(data).to_bytes(4, "little")


def _segment_file(data: bytes, add_checksums: bool) -> bytes:
    """Return a segment for data that has its header, and its batches without the zeros before them."""
    header, batches = data[: _SEGMENT.size], data[_SEGMENT.size :]
    file = bytearray(_with_crc(header).ljust(segment_format.BATCHES_FROM, b"\0") + batches)
    at, salt = segment_format.BATCHES_FROM, header[20:28]
    with suppress(struct.error):
        while add_checksums:
            *fields, _ = _BATCH.unpack_from(file, at)
            start = at + segment_format.BATCH_HEADER_BYTES
            frame, end = start + 4 * fields[1], start + fields[2]
            while frame < min(end, len(file)):
                frame_end = frame + _FRAME.size + _FRAME.unpack_from(file, frame)[0]
                if frame_end + 4 <= len(file):
                    file[frame : frame_end + 4] = _with_crc(file[frame:frame_end])
                frame = frame_end + 4
            head = _BATCH.pack(*fields, crc32(file[start:end]))
            file[at:start] = head + segment_format._header_crc(head, salt, at).to_bytes(4, "little")
            at = end
    return bytes(file)


def _open_log(disk: FakeDisk) -> SegmentLog:
    return SegmentLog("/log", Inline(), segment_bytes=4400, files=disk, salt=bytes)


def _entries(log: SegmentLog) -> list[tuple[int, Entry]]:
    entries = log.entries(log.first, log.last + 1, 1 << 30) if log.last else []
    return [(log.term(entry.index), entry) for entry in entries]


def _read_log(data: bytes) -> None:
    """Open a log with these segments, or read a vote. The entries must stay the same if one is added."""
    choice, data = choice_and_rest(data, 3)
    if choice == 2:
        copy = _with_crc(data.ljust(stable.COPY_BYTES, b"\0")[: stable.COPY_BYTES - stable._TAIL.size])
        if (vote := stable.decode_copy(copy + data[: stable._TAIL.size - 4])) is not None:
            assert stable.decode_copy(stable.encode_copy(vote)) == vote, "the round trip changes a vote"
        return
    disk = FakeDisk("/log")
    for number, segment in enumerate(data.split(SEPARATOR, 3), 1):
        disk.names[f"/log/{segment_name(number)}"] = FileBytes(_segment_file(segment, add_checksums=choice == 1))
    log = _open_log(disk)
    entries = _entries(log)
    if max(log.last, log._number) < 1 << 63:
        added = Entry(index=log.last + 1, term=entries[-1][0] if entries else 1, data=b"new")
        with _own_output():
            log.append([added])
            log.sync()
            log.close()
            assert _entries(_open_log(disk)) == [*entries, (added.term, added)], "the entries have changed"


def _log_seeds() -> Iterator[bytes]:
    yield b"\2" + stable.encode_copy(stable.Vote(1, 2, "server"))[:60]
    disk = FakeDisk("/log")
    log = _open_log(disk)
    unusual = Entry(index=3, term=2, data=None, extensions=b"e", appended_at=b"t")
    for change in (
        lambda: log.append([Entry(index=1, term=1, data=b"a")]),
        lambda: log.append([Entry(index=2, term=1, data=b"b"), unusual]),
        lambda: log.truncate_after(2),
        lambda: log.append([Entry(index=3, term=3, data=b"c"), Entry(index=4, term=3, data=b"")]),
        lambda: log.reset(9),
        lambda: log.append([Entry(index=10, term=4, data=b"d")]),
    ):
        change()
        log.sync()
        written = [bytes(disk.names[name].shown) for name in sorted(disk.names) if name.endswith(".log")]
        segments = [file[: _SEGMENT.size] + file[segment_format.BATCHES_FROM :] for file in written]
        yield from (choice + SEPARATOR.join(segments) for choice in (b"\0", b"\1"))


# ---- the stored cache ----

_CACHED_BYTES_MAX = 100_000


def _read_cache(data: bytes) -> None:
    """Read a file, one to which the checksum is added, or the response in a file."""
    choice, data = choice_and_rest(data, 3)
    if choice == 2:
        number, data = choice_and_rest(data, len(responses()))
        method, request, _ = responses()[number]
        finish(response_format.decode_response(method, request, data))
        return
    if choice == 1:
        data = files.MAGIC + bytes([files.VERSION]) + sha256(data).digest() + data
    try:
        content = files.decode_file(data, _CACHED_BYTES_MAX)
    except ValueError:
        return
    files.file_name(content.kind, content.key)
    assert len(content.data) <= _CACHED_BYTES_MAX, "the data exceeds the limit"
    again = files.decode_file(files.encode_file(content), _CACHED_BYTES_MAX)
    assert repr(again) == repr(content), "the round trip changes a file"


def _cache_seeds() -> Iterator[bytes]:
    for data, is_compressed in (
        (b"data", False),
        (zlib.compress(bytes(5000)), True),
        (zlib.compress(bytes(200_000)), True),
    ):
        content = files.FileContent("dns", "key", data, ("owner",), "dc1", 1.5, is_compressed, 2.5, b"version", "id")
        yield b"\0" + files.encode_file(content)
        yield b"\1" + msgspec.msgpack.encode(content)
    for number, response in enumerate(responses()):
        yield bytes([2, number]) + finish(response_format.encode_response(*response))


TARGETS = {
    "snapshot-archive": Target(
        _read_archive,
        _archive_seeds,
        ("storage/snapshot_archive.py", "records/codec/json.py"),
        (Corrupt,),
        (b"null", b"1e999"),
    ),
    "snapshot-state": Target(
        _read_state,
        _state_seeds,
        (
            "state/snapshot_restore.py",
            "state/snapshot.py",
            "records/codec/gomsgpack.py",
            "records/codec/config_entry.py",
        ),
        (Corrupt,),
    ),
    "raft-log": Target(
        _read_log,
        _log_seeds,
        ("storage/log_segment_format.py", "storage/recovery.py", "storage/log_index.py", "storage/segment_files.py"),
        (Corrupt,),
    ),
    "stored-cache": Target(
        _read_cache,
        _cache_seeds,
        (
            "agent/stored/files.py",
            "agent/stored/response_format.py",
            "records/codec/msgpack_pieces.py",
            "api/rpc/replies.py",
        ),
        (Corrupt,),
    ),
}
