"""
The reply to a read of a list or a map, without the parts that the calling agent still has.

The rows are split into I{chunks}, each named by a digest of its content. The I{manifest} lists the chunks of a result.
An agent sends the manifest of its last result as the request's validator. The server authorizes and reads as always,
and replies with fresh metadata, and with the new manifest and the missing chunks only if the result differs.

Digests depend on nothing but the rows that this token gets. So a server keeps no state for an agent, and a restore,
another server, or changed permissions need no special care.

Source: docs/internals/caching.md.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from hashlib import sha256
from itertools import chain, islice
from struct import Struct
from typing import Any
from zlib import crc32

from txconsul.api.rpc.bodies import IndexedReply
from txconsul.door.read_responses import ReadResponse, Rendering
from txconsul.records.codec import typed_msgpack
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.field_declarations import Kind, Shape
from txconsul.rpc.call import Body

#: The first byte of such a reply, and of a manifest. Other replies start differently.
CHUNKS_MARK = b"\x01"
#: The validator of an agent that has no result. It is the manifest of an empty one.
NO_CHUNKS = CHUNKS_MARK

#: The start of a reply: the mark, index, last contact, known leader, and filtered by ACLs. Unless the result is
#: unchanged, the manifest and then each missing chunk follow, each after its length.
HEADER = Struct(">cQd??")
_LENGTH = Struct(">I")
#: A chunk in a manifest: its digest and its number of rows.
_ENTRY = Struct(">16sI")
#: A manifest of this length has one chunk, so that its result is handled in one step.
SHORT_MANIFEST_BYTES = len(CHUNKS_MARK) + _ENTRY.size

#: A chunk ends after a row that is chosen by its content, so that an added or removed row does not move the ends of
#: other chunks. These are the least, about the mean, and the most bytes, not counting the last row.
_CHUNK_BYTES_MIN, _CHUNK_BYTES_MEAN, _CHUNK_BYTES_MAX = 1 << 12, 1 << 13, 1 << 15
#: A result with at most this many rows is encoded in one call, and is one chunk if that is not too long.
_FEW_ROWS = 10
#: Chunks that are skipped in one step.
_SKIPPED_AT_ONCE = 64

_ANY = Shape(Kind.ANY, object, False)


def encode_changes(form: IndexedReply, response: ReadResponse, validator: bytes) -> Body:
    """
    Encode a reply for an agent that has the chunks of a manifest.

    @param form: its value has chunks; see L{IndexedReply.has_chunks}.
    """
    header = HEADER.pack(CHUNKS_MARK, response.index, response.last_contact, response.known_leader, response.hidden)
    view, value = response.view, response.value
    manifest: bytes | Iterable[bytes] | None = None if view is None else view.derived.get(_manifest)
    chunk = b""
    if manifest is None and (type(value) is list or type(value) is dict) and len(value) <= _FEW_ROWS:
        chunk = typed_msgpack.encode(form.shape, value) if value else b""
        if len(chunk) <= _CHUNK_BYTES_MAX:
            manifest = CHUNKS_MARK + _entry(chunk, len(value)) if value else NO_CHUNKS
            if view is not None:
                view.keep(_manifest, manifest, len(manifest))
    if manifest is None:
        manifest = _manifest(value) if view is None else view.rendering(_manifest, _manifest)
    if type(manifest) is Rendering:
        manifest = manifest.whole() or manifest
    if manifest == validator:
        return header
    if not isinstance(manifest, bytes) or len(manifest) > SHORT_MANIFEST_BYTES:
        return _encode_in_pieces(header, form, value, manifest, validator)
    start = header + _LENGTH.pack(len(manifest)) + manifest
    return start if manifest == NO_CHUNKS else start + _with_length(chunk or typed_msgpack.encode(form.shape, value))


def _with_length(part: bytes) -> bytes:
    return _LENGTH.pack(len(part)) + part


def _encode_in_pieces(
    header: bytes, form: IndexedReply, value: object, parts: bytes | Iterable[bytes], validator: bytes
) -> Iterator[bytes]:
    manifest = bytearray()
    for part in (parts,) if isinstance(parts, bytes) else parts:
        manifest += part
        yield b""  # it may have taken time
    yield header
    if manifest != validator:
        yield from _changes(form, value, bytes(manifest), validator)


def _changes(form: IndexedReply, value: object, manifest: bytes, validator: bytes) -> Iterator[bytes]:
    """Yield the manifest, and then each of its chunks that the caller's C{validator} does not list."""
    yield _with_length(manifest)
    caller_digests = {digest for digest, _ in entries(validator)} if is_manifest(validator) else set()
    rows, container = _rows(value), dict if form.shape.kind is Kind.MAP else list
    for number, (digest, row_count) in enumerate(entries(manifest), 1):
        if digest not in caller_digests:
            caller_digests.add(digest)
            yield _with_length(typed_msgpack.encode(form.shape, container(islice(rows, row_count))))
        else:
            deque(islice(rows, row_count), 0)
            if number % _SKIPPED_AT_ONCE == 0:
                yield b""


def _rows(value: Any) -> Iterator[Any]:
    """The rows of a method's value; the items, if it is a map."""
    return iter(value.items() if isinstance(value, Mapping) else value or ())


def _manifest(value: object) -> bytes | Iterator[bytes]:
    """The manifest of a value; in pieces if it has several chunks."""
    chunks = _split(_rows(value))
    first, second = next(chunks, b""), next(chunks, None)
    return CHUNKS_MARK + first if second is None else chain((CHUNKS_MARK + first + second,), chunks)


def _split(rows: Iterator[object]) -> Iterator[bytes]:
    """Split rows into chunks, and yield the manifest's entry for each."""
    chunk: list[bytes] = []
    size = 0
    for row in rows:
        try:
            data = typed_msgpack.encode_strictly(row)
        except UnicodeEncodeError:
            data = typed_msgpack.encode(_ANY, row)
        chunk.append(data)
        size += len(data)
        if size >= _CHUNK_BYTES_MIN and (crc32(data) % _CHUNK_BYTES_MEAN < len(data) or size >= _CHUNK_BYTES_MAX):
            yield _entry(b"".join(chunk), len(chunk))
            chunk, size = [], 0
    if chunk:
        yield _entry(b"".join(chunk), len(chunk))


def _entry(data: bytes, rows: int) -> bytes:
    return _ENTRY.pack(sha256(data).digest(), rows)


def is_manifest(data: bytes) -> bool:
    """Whether some bytes have the form of a manifest."""
    return data[:1] == CHUNKS_MARK and len(data) % _ENTRY.size == len(CHUNKS_MARK)


def entries(manifest: bytes) -> Iterator[tuple[bytes, int]]:
    """The digest and the number of rows of each chunk of a manifest."""
    return _ENTRY.iter_unpack(manifest[len(CHUNKS_MARK) :])


def part_at(body: bytes, start: int) -> tuple[memoryview, int]:
    """
    Return the manifest or a chunk of a reply, and the start of the next part. The first one follows the header.

    @raise BadMessage: the reply ends before.
    """
    content_start = start + _LENGTH.size
    end = content_start + int.from_bytes(body[start:content_start])
    if end > len(body):
        raise BadMessage("a part of the result is missing")
    return memoryview(body)[content_start:end], end
