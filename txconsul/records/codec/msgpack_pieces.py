"""
Encodes and decodes msgpack piece by piece, for values that are too long to be handled at once.

Both follow the declared shape of the value, so a long list may be at any depth. The results equal those of
L{txconsul.records.codec.gomsgpack} or L{txconsul.records.codec.typed_msgpack}, which handles each piece.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

import msgpack
from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.errors import error_text
from txconsul.records.base import Record
from txconsul.records.codec import deep_msgpack
from txconsul.records.codec.gomsgpack import BadMessage, decoder, encode, encoder, from_wire, pack, to_wire, unpack
from txconsul.records.codec.json_pieces import PIECE_BYTES, Members, groups, weigh
from txconsul.records.field_declarations import Kind, Shape, fields_of

#: Bytes that are encoded or decoded in one step: about half a millisecond of work.
STEP_BYTES = 1 << 14

_CONTAINERS = (Kind.LIST, Kind.MAP, Kind.RECORD)
_TEXT = Shape(Kind.SCALAR, str, False)
_NIL = 0xC0

_packer = msgpack.Packer(autoreset=True)
#: The first bytes of a list, and of a map, with this many items.
list_header: Callable[[int], bytes] = _packer.pack_array_header
map_header: Callable[[int], bytes] = _packer.pack_map_header

#: Converts some items of a list to a list, or some of a map to a map.
Convert = Callable[[Any], object]
#: Encodes a short value of a declared type.
Encode = Callable[[Shape, object], bytes]
#: Returns the function that decodes short values of a declared type.
DecoderFor = Callable[[Shape], Callable[[bytes | memoryview], Any]]


def _encode_as_consul(shape: Shape, value: object) -> bytes:
    return pack(encoder(shape)(value))


def _consul_decoder(shape: Shape) -> Callable[[bytes | memoryview], Any]:
    return lambda data: decoder(shape)(unpack(data, any_depth=True))


# ---- encoding ----


def encode_record(record: Record) -> bytes | Iterator[bytes]:
    """Encode a record; in pieces if it is long."""
    return encode(record) if weigh(record) <= PIECE_BYTES else pieces(Shape(Kind.RECORD, type(record), False), record)


def pieces(shape: Shape, value: object, encode_short: Encode = _encode_as_consul) -> Iterator[bytes]:
    """
    Encode a value in pieces. Only strings and values without a declared type are not split.

    @param value: for a list, any iterable with a length.
    """
    pending_parts: list[bytes] = []
    pending_bytes = 0
    for part in _encode_parts(shape, value, encode_short):
        pending_parts.append(part)
        pending_bytes += len(part)
        if pending_bytes >= STEP_BYTES:
            yield b"".join(pending_parts)
            pending_parts, pending_bytes = [], 0
    yield b"".join(pending_parts)


def _encode_parts(shape: Shape, value: Any, encode_short: Encode) -> Iterator[bytes]:
    if value is None or shape.kind not in _CONTAINERS:
        yield encode_short(shape, value)
        return
    if shape.kind is Kind.RECORD:
        yield from _encode_record_parts(shape.of, value, encode_short)
        return
    is_map = shape.kind is Kind.MAP
    header = map_header if is_map else list_header
    yield header(len(value))
    for group, is_long in groups(Members((key, value[key]) for key in sorted(value)) if is_map else value):
        if not is_long:
            yield encode_short(shape, group)[len(header(len(group))) :]
        elif is_map:
            ((key, item),) = group.items()
            yield pack(key)
            yield from _encode_parts(shape.of, item, encode_short)
        else:
            yield from _encode_parts(shape.of, group[0], encode_short)


def _encode_record_parts(kind: type[Record], record: Record, encode_short: Encode) -> Iterator[bytes]:
    long = {
        field.wire: field
        for field in fields_of(kind)
        if field.shape.kind in _CONTAINERS
        and not field.hide_wire
        and weigh(getattr(record, field.attribute)) > PIECE_BYTES
    }
    short_values = to_wire(kind)(replace(record, **{field.attribute: field.default for field in long.values()}))
    names = sorted({*short_values, *long})
    yield map_header(len(names))
    for name in names:
        yield pack(name)
        if name in long:
            yield from _encode_parts(long[name].shape, getattr(record, long[name].attribute), encode_short)
        else:
            yield pack(short_values[name])


# ---- decoding ----


class StepReader:
    """Decodes the values of some data, one after the other. All methods and their steps may raise L{BadMessage}."""

    def __init__(self, data: bytes | memoryview, decoder_for: DecoderFor = _consul_decoder) -> None:
        self._decoder_for = decoder_for
        self._data = memoryview(data)
        self._at = 0

    def end(self) -> None:
        """Verify that all data was read."""
        if self._at != len(self._data):
            raise BadMessage("something follows the message")

    def plain(self) -> Any:
        """Decode the next value in one step, to plain values with bytes for strings."""
        size = STEP_BYTES
        while True:
            count, data = self._take(1, 1, size)
            if count:
                return unpack(data, any_depth=True)
            if self._at + size >= len(self._data):
                raise BadMessage("malformed msgpack: incomplete input")
            size *= 4

    def value(self, shape: Shape) -> Steps[Any]:
        """Decode the next value to its declared type, in steps."""
        if shape.kind not in _CONTAINERS or self._is_short():
            return decoder(shape)(self.plain())
        if shape.kind is Kind.LIST:
            return tuple((yield from self.items(shape, list)))
        if shape.kind is Kind.MAP:
            return (yield from self.items(shape, dict))
        declared = {field.wire.encode(): field for field in fields_of(shape.of)}
        plain, decoded = yield from self.fields(
            {name: _reader_for(field.shape) for name, field in declared.items() if field.shape.kind in _CONTAINERS}
        )
        return replace(from_wire(shape.of)(plain), **{declared[name].attribute: item for name, item in decoded.items()})

    def items(self, shape: Shape, convert: Convert) -> Steps[Any]:
        """Decode the next list or map in batches. Pass each batch through C{convert}, and yield after it."""
        is_map = shape.kind is Kind.MAP
        result: Any = {} if is_map else []
        add, header = (result.update, map_header) if is_map else (result.extend, list_header)
        remaining_items = self.length(shape.kind)
        while remaining_items:
            count, data = self._take(remaining_items, 2 if is_map else 1, STEP_BYTES)
            if count:
                batch = self._decoder_for(shape)(header(count) + data)
            elif is_map:
                key = decoder(_TEXT)(self.plain())
                batch = {key: (yield from self.value(shape.of))}
            else:
                batch = ((yield from self.value(shape.of)),)
            add(convert(batch))
            remaining_items -= count or 1
            yield
        return result

    def fields(self, readers: Mapping[bytes, Callable[[StepReader], Steps[Any]]]) -> Steps[Any]:
        """
        Decode the next map, whose keys are the names of fields, and yield after each field.
        @param readers: by field name, the functions that decode a value that is not nil.
        @return: two maps by field name: the plain values, and the values that C{readers} decoded.
        """
        plain: dict[bytes, object] = {}
        decoded: dict[bytes, object] = {}
        for _ in range(self.length(Kind.MAP)):
            name = self.plain()
            if type(name) is not bytes:
                self.plain()
            elif name in readers and not self._is_nil():
                decoded[name] = yield from readers[name](self)
            else:
                plain[name] = self.plain()
            yield
        return plain, decoded

    def length(self, kind: Kind) -> int:
        """
        Read the header of a list or a map.

        @return: the number of its items.
        """
        unpacker = self._unpacker(5)
        try:
            count: int = unpacker.read_map_header() if kind is Kind.MAP else unpacker.read_array_header()
        except ValueError, msgpack.UnpackException:
            raise BadMessage(f"expected a {'map' if kind is Kind.MAP else 'list'}") from None
        self._at += unpacker.tell()
        return count

    def _is_nil(self) -> bool:
        return self._at < len(self._data) and self._data[self._at] == _NIL

    def _is_short(self) -> bool:
        start = self._at
        count, _ = self._take(1, 1, STEP_BYTES)
        self._at = start
        return bool(count)

    def _take(self, most: int, values: int, size: int) -> tuple[int, memoryview]:
        """
        Consume the complete items within the next C{size} bytes.
        @param most: the maximum number of items.
        @param values: the number of values in an item: 2 in a map, 1 in a list.
        @return: the number of consumed items, and their bytes.
        """
        unpacker = self._unpacker(size)
        skip, tell = unpacker.skip, unpacker.tell
        count = byte_count = 0
        try:
            try:
                while count < most:
                    skip()
                    if values == 2:
                        skip()
                    count, byte_count = count + 1, tell()
            except msgpack.StackError:  # a deep item is taken alone
                if not count:
                    end, missing = deep_msgpack.skip(self._data[self._at : self._at + size], 0, values)
                    count, byte_count = (0, 0) if missing else (1, end)
        except msgpack.OutOfData:
            pass
        except (ValueError, msgpack.UnpackException) as error:
            raise BadMessage(f"malformed msgpack: {error_text(error)}") from None
        self._at += byte_count
        return count, self._data[self._at - byte_count : self._at]

    def _unpacker(self, size: int) -> msgpack.Unpacker:
        unpacker = msgpack.Unpacker(read_size=size, max_buffer_size=max(size, len(self._data)))
        unpacker.feed(self._data[self._at : self._at + size])
        return unpacker


def _reader_for(shape: Shape) -> Callable[[StepReader], Steps[Any]]:
    return lambda reader: reader.value(shape)
