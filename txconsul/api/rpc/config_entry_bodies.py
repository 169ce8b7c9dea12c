"""
Configuration entries in RPC bodies. A body is a string that contains several msgpack values, since an entry does not
contain its kind.

Source: docs/internals/wire/rpc.md, section 3.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from itertools import chain, islice
from typing import Any

import msgpack
from msgspec.structs import replace

from txconsul.api.rpc.bodies import RecordReply, RequestForm, UnmarkedReply, refuse_deep_parts
from txconsul.basics.steps import Steps, finish
from txconsul.door.read_responses import ReadResponse
from txconsul.language.duration import SECOND
from txconsul.records.base import Record
from txconsul.records.codec import typed_msgpack
from txconsul.records.codec.config_entry import (
    TYPED_ENTRIES,
    packer_for,
    read_entry,
    read_request,
    request_content,
    typed_list,
    write_entry,
)
from txconsul.records.codec.gomsgpack import BadMessage, pack, unpack
from txconsul.records.codec.msgpack_pieces import StepReader, list_header, map_header
from txconsul.records.codec.msgpack_scanner import split
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.field_declarations import Kind
from txconsul.records.mesh.service_config import ServiceConfigResponse
from txconsul.rpc.call import Body

#: Entries that are encoded in one step.
_STEP_ENTRIES = 20
#: The first byte of a string whose length has four bytes.
_LONG_STRING = b"\xdb"


class _Change(RequestForm):
    """The encoding of requests that change an entry."""

    is_typed = False  # the class of an entry depends on its kind

    def encode(self, request: Record, token: str) -> bytes:
        assert isinstance(request, ConfigEntryRequest)
        return pack(request_content(replace(request, token=token or request.token)))

    def decode(self, body: bytes) -> tuple[ConfigEntryRequest, str]:
        request = read_request(unpack(body))
        refuse_deep_parts(request.entry)
        return request, request.token


def _metadata_fields(response: ReadResponse[object]) -> dict[str, object]:
    """Return the metadata of a response."""
    return {
        "Backend": 0,
        "ConsistencyLevel": "",
        "Index": response.index,
        "KnownLeader": response.known_leader,
        "LastContact": int(response.last_contact * SECOND),
        "NotModified": False,
        "ResultsFilteredByACLs": response.hidden,
    }


def _read_response(value: object, metadata: object) -> ReadResponse:
    fields = metadata if type(metadata) is dict else {}
    index, contact = fields.get(b"Index"), fields.get(b"LastContact")
    if type(index) is not int or type(contact) is not int:
        raise BadMessage("expected the metadata of a response")
    hidden = fields.get(b"ResultsFilteredByACLs") is True
    return ReadResponse(index, value, contact / SECOND, fields.get(b"KnownLeader") is True, hidden=hidden)


def _content(body: bytes) -> bytes:
    """@raise BadMessage: the body is not a string."""
    content = unpack(body)
    if type(content) is not bytes:
        raise BadMessage("expected packed configuration entries")
    return content


def _values(body: bytes) -> Iterator[bytes]:
    """
    Yield the msgpack values that a body's string contains, still encoded.

    @raise BadMessage: a value is malformed, or more are requested than there are.
    """
    content, start = _content(body), 0
    unpacker = msgpack.Unpacker(read_size=len(content) + 1, max_buffer_size=len(content) + 1)
    unpacker.feed(content)
    try:
        while True:
            unpacker.skip()
            yield content[start : (start := unpacker.tell())]
    except ValueError, msgpack.UnpackException:  # the rest is malformed, or too deep for the library
        pass
    yield from split([content[start:]])
    raise BadMessage("malformed msgpack: a value is missing")


def _pack_with_kind(entry: ConfigEntry, typed: bool) -> bytes:
    kind = entry.KIND
    shape = TYPED_ENTRIES.get(kind) if typed else None
    return pack(kind) + (_pack_entry(entry, kind) if shape is None else typed_msgpack.encode(shape, entry))


def _entry_decoder(packed_kind: bytes) -> Callable[[bytes], ConfigEntry]:
    """The function that decodes the entries of a kind, in either format."""
    kind = unpack(packed_kind)
    shape = TYPED_ENTRIES.get(kind.decode("latin-1")) if type(kind) is bytes else None
    if shape is None:
        return lambda data: read_entry(kind, unpack(data, any_depth=True))
    decode = typed_msgpack.decoder_of_both(shape)
    return lambda data: decode(data) or read_entry(kind, None)  # which refuses nil


class _Entry(UnmarkedReply):
    """The encoding of a reply with one config entry, or none."""

    def encode(self, response: ReadResponse[ConfigEntry | None], request: Record) -> bytes:
        return self._encode(response, typed=False)

    def encode_typed(self, response: ReadResponse[ConfigEntry | None]) -> bytes:
        return self._encode(response, typed=True)

    def _encode(self, response: ReadResponse[ConfigEntry | None], *, typed: bool) -> bytes:
        encoded = pack("") if response.value is None else _pack_with_kind(response.value, typed)
        return pack(encoded + pack(_metadata_fields(response)))

    def decode(self, body: bytes, request: Record) -> ReadResponse:
        values = _values(body)
        kind = next(values)
        entry = None if unpack(kind) == b"" else _entry_decoder(kind)(next(values))
        return _read_response(entry, unpack(next(values)))


def _pack_string(parts: Iterable[bytes], count: int) -> Body:
    """
    Encode the concatenation of these parts as one msgpack string.

    @param count: the number of entries among them. With many, the result is an iterator.
    """
    return pack(b"".join(parts)) if count <= _STEP_ENTRIES else _string_pieces(parts)


def _string_pieces(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the parts as one msgpack string. It starts with its length, so yield empty pieces until all are made."""
    remaining_parts = iter(parts)
    pieces = []
    while piece := b"".join(islice(remaining_parts, _STEP_ENTRIES)):
        pieces.append(piece)
        yield b""
    size = sum(map(len, pieces))
    if size < 1 << 16:
        yield pack(b"".join(pieces))
    else:
        yield _LONG_STRING + size.to_bytes(4, "big")
        yield from pieces


def _pack_entry(entry: ConfigEntry, kind: str) -> bytes:
    return packer_for(kind)(write_entry(entry))


def _require_entries(entries: tuple[ConfigEntry | None, ...]) -> object:
    if not all(entries):
        raise BadMessage("expected a configuration entry, found nil")
    return entries


class _Entries(UnmarkedReply):
    """All entries of one kind. Another server cannot read a list with several kinds, as in Consul."""

    def encode(self, response: ReadResponse[list[ConfigEntry]], request: Record) -> Body:
        return _pack_string(self._parts(response, typed=False), len(response.value))

    def encode_typed(self, response: ReadResponse[list[ConfigEntry]]) -> Body:
        return _pack_string(self._parts(response, typed=True), len(response.value))

    def _parts(self, response: ReadResponse, *, typed: bool) -> Iterator[bytes]:
        entries: list[ConfigEntry] = response.value
        kinds = {entry.KIND for entry in entries}
        kind = kinds.pop() if len(kinds) == 1 else ""
        shape = typed_list(kind) if typed else None
        pack_entry = partial(_pack_entry, kind=kind) if shape is None else partial(typed_msgpack.encode, shape.of)
        fields = {"Entries": None, "Kind": kind, **_metadata_fields(response)}
        yield pack(len(entries)) + pack(kind) + map_header(len(fields))
        for name, value in sorted(fields.items()):
            if name == "Entries":
                yield pack(name) + list_header(len(entries))
                yield from map(pack_entry, entries)
            else:
                yield pack(name) + pack(value)

    def decode(self, body: bytes, request: Record) -> ReadResponse:
        try:
            response: ReadResponse = finish(self.decode_in_steps(body))
        except RecursionError:  # a record may contain one of its own class
            raise BadMessage("a configuration entry is nested too deeply") from None
        return response

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        reader = StepReader(_content(body), typed_msgpack.decoder_of_both)
        _, kind = reader.plain(), reader.plain()
        shape = typed_list(kind.decode("latin-1")) if type(kind) is bytes else None

        def read_entries(reader: StepReader) -> Steps[Any]:
            if shape is not None:
                return (yield from reader.items(shape, _require_entries))
            entries = []
            for _ in range(reader.length(Kind.LIST)):
                entries.append(read_entry(kind, reader.plain()))
                yield
            return entries

        fields, decoded = yield from reader.fields({b"Entries": read_entries})
        return _read_response(decoded.get(b"Entries", []), fields)


class _AllEntries(UnmarkedReply):
    """Entries of several kinds."""

    def encode(self, response: ReadResponse[list[ConfigEntry]], request: Record) -> Body:
        return self._encode(response, typed=False)

    def encode_typed(self, response: ReadResponse[list[ConfigEntry]]) -> Body:
        return self._encode(response, typed=True)

    def _encode(self, response: ReadResponse[list[ConfigEntry]], *, typed: bool) -> Body:
        count = len(response.value)
        entries = (_pack_with_kind(entry, typed) for entry in response.value)
        return _pack_string(chain([pack(count)], entries, [pack(_metadata_fields(response))]), count)

    def decode(self, body: bytes, request: Record) -> ReadResponse:
        response: ReadResponse = finish(self.decode_in_steps(body))
        return response

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        values = _values(body)
        count = unpack(next(values))
        if type(count) is not int:
            raise BadMessage("expected the number of configuration entries")
        entries, decoder_for = [], cache(_entry_decoder)
        for _ in range(count):
            entries.append(decoder_for(next(values))(next(values)))
            yield
        return _read_response(entries, unpack(next(values)))


class _ServiceConfig:
    """The resolved configuration of a service: a record that is encoded twice."""

    _form = RecordReply(ServiceConfigResponse)

    def encode(self, response: ReadResponse[ServiceConfigResponse], request: Record) -> bytes:
        body = self._form.encode(response, request)
        return pack(body if isinstance(body, bytes) else b"".join(body))

    def decode(self, body: bytes, request: Record) -> object:
        packed = unpack(body)
        if type(packed) is not bytes:
            raise BadMessage("expected a packed record")
        return self._form.decode(packed, request)


CHANGE = _Change(ConfigEntryRequest)
ENTRY = _Entry()
ENTRIES = _Entries()
ALL_ENTRIES = _AllEntries()
RESOLVED = _ServiceConfig()
