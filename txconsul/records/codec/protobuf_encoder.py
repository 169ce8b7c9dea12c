"""
Encodes records as protobuf without creating messages, which takes most of the time of
L{txconsul.records.codec.protobuf}.

An encoded message is its encoded fields, one after the other. The frequent types of fields are encoded here, and all
others by the protobuf library.

Source: the protobuf documentation, "Encoding".
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from operator import attrgetter
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from txconsul.language.recursion import Recursive, run_recursive
from txconsul.records.base import Record
from txconsul.records.codec import deep_msgpack
from txconsul.records.codec.deep_msgpack import DeepPart
from txconsul.records.codec.protobuf import build_message, field_writer
from txconsul.records.codec.varint import VARINTS, varint
from txconsul.records.field_declarations import Field, Kind, fields_of

Encoder = Callable[[Any], bytes]

_INT32_MAX = (1 << 31) - 1
#: The wire types of a number, and of content that follows its length.
_VARINT, _LENGTH = 0, 2


def key_of(message: type[Message], name: str) -> bytes:
    """The bytes with which a field starts: its number and its wire type. Not for floats or lists of numbers."""
    field: Any = message.DESCRIPTOR.fields_by_name[name]
    has_length = field.type in (field.TYPE_STRING, field.TYPE_BYTES, field.TYPE_MESSAGE)
    return varint(field.number << 3 | (_LENGTH if has_length else _VARINT))


def with_length(key: bytes, content: bytes) -> bytes:
    """Encode a field that has text or a message. @param key: see L{key_of}."""
    return key + VARINTS[len(content)] + content


def number_field(key: bytes, number: int) -> bytes:
    """Encode a field that has a boolean or an unsigned number. It is left out if that is 0."""
    return key + varint(number) if number else b""


def text_field(key: bytes, text: str) -> bytes:
    """Encode a field that has text. It is left out if that is empty. @raise ValueError: it is not UTF-8."""
    return with_length(key, text.encode()) if text else b""


def encoder(message: type[Message], record: type[Record]) -> Encoder:
    """
    The function that encodes a record as the message of L{txconsul.records.codec.protobuf.writer}. Equal records have
    equal bytes. It raises C{ValueError} for a value that protobuf cannot represent.

    @raise KeyError: the message has a field that the record does not have.
    """
    record_fields = {field.wire: field for field in fields_of(record)}
    names: dict[str, Any] = {"_indexes": _encode_indexes, "VARINTS": VARINTS}
    parts = []
    fields: list[Any] = sorted(message.DESCRIPTOR.fields, key=attrgetter("number"))
    for field in fields:
        key = key_of(message, field.name)
        if field.name == "RaftIndex":
            parts.append(_with_length_source(key, "_indexes(r.create_index, r.modify_index)"))
        elif field.name == "EnterpriseMeta":
            parts.append(repr(with_length(key, b"")))
        else:
            attribute, shape = record_fields[field.name].attribute, record_fields[field.name].shape
            if field.type == field.TYPE_STRING and shape.kind is not Kind.LIST:
                encoded = _with_length_source(key, f"r.{attribute}.encode()")
            else:
                names[f"_encode_{attribute}"] = _field_encoder(message, field, record_fields[field.name], key)
                encoded = f"_encode_{attribute}(r.{attribute})"
            is_duration = field.message_type is not None and field.message_type.name == "Duration"  # written even if 0
            parts.append(encoded if is_duration else f"{encoded} if r.{attribute} else b''")
    exec(f"def f(r): return b''.join([{', '.join(parts)}])", names)  # the source is generated only from declarations
    encode: Encoder = names["f"]
    return encode


def _with_length_source(key: bytes, content: str) -> str:
    """Return the source of L{with_length} for an expression."""
    return f"{key!r} + VARINTS[len(data := {content})] + data"


def _field_encoder(message: type[Message], field: Any, declared: Field, key: bytes) -> Encoder:
    shape, inner = declared.shape, field.message_type
    if field.type == field.TYPE_STRING:
        return lambda texts: b"".join([with_length(key, text.encode()) for text in texts])
    if shape.kind is Kind.RECORD:
        encode = encoder(GetMessageClass(inner), shape.of)
        zero = shape.of()  # most services are not in a mesh, and most checks have no definition
        zero_bytes = with_length(key, encode(zero))
        return lambda value: zero_bytes if value == zero else with_length(key, encode(value))
    if shape.kind is Kind.LIST and inner is not None:
        encode = encoder(GetMessageClass(inner), shape.of.of)
        return lambda values: b"".join([with_length(key, encode(value)) for value in values])
    if inner is not None and inner.GetOptions().map_entry:
        if inner.fields_by_name["value"].type == field.TYPE_STRING:
            return _map_encoder(key, str.encode)
        if shape.of.kind is Kind.RECORD:
            return _map_encoder(key, encoder(GetMessageClass(inner.fields_by_name["value"].message_type), shape.of.of))
    if inner is not None and inner.name == "Struct":
        return lambda values: with_length(key, run_recursive(_encode_struct(values)))
    convert = field_writer(field, declared) or (lambda value: value)

    def by_library(value: object) -> bytes:
        return build_message(message, **{field.name: convert(value)}).SerializeToString(deterministic=True)

    if field.type == field.TYPE_INT32 and shape.kind is not Kind.LIST:
        return lambda number: key + varint(number) if 0 < number <= _INT32_MAX else by_library(number)
    return by_library


def _map_encoder(key: bytes, encode_value: Encoder) -> Encoder:
    """Return an encoder of maps that sorts entries as protobuf does: by name, with C{ab} before its prefix C{a}."""

    def encode(values: dict[str, object]) -> bytes:
        entries = sorted([(name.encode() + b"\xff", value) for name, value in values.items()])
        return b"".join(
            [
                with_length(key, with_length(b"\x0a", name[:-1]) + with_length(b"\x12", encode_value(value)))
                for name, value in entries
            ]
        )

    return encode


def _encode_struct(values: dict[str, object]) -> Recursive[bytes]:
    """Encode Google's C{Struct}, in the order of L{_map_encoder}. The library cannot do that at any depth."""
    entries = []
    for name in sorted(values, key=lambda name: name.encode() + b"\xff"):
        value = yield _encode_value(values[name])
        entries.append(with_length(b"\x0a", with_length(b"\x0a", name.encode()) + with_length(b"\x12", value)))
    return b"".join(entries)


def _encode_value(value: object) -> Recursive[bytes]:
    """Encode Google's C{Value}."""
    if isinstance(value, DeepPart):
        value = deep_msgpack.unpack(bytes(value.data), raw=False)
    match value:
        case None:
            return b"\x08\x00"
        case bool():
            return b"\x20" + varint(value)
        case int() | float():
            return b"\x11" + struct.pack("<d", value)
        case str():
            return with_length(b"\x1a", value.encode())
        case dict():
            return with_length(b"\x2a", (yield _encode_struct(value)))
        case list() | tuple():
            items = []
            for item in value:
                items.append(with_length(b"\x0a", (yield _encode_value(item))))
            return with_length(b"\x32", b"".join(items))
    raise ValueError(f"protobuf has no value of the type {type(value).__name__}")


def _encode_indexes(created: int, modified: int) -> bytes:
    return (b"\x08" + VARINTS[created] if created else b"") + (b"\x10" + VARINTS[modified] if modified else b"")
