"""
Protobuf messages that are declared by a table, and conversions between them and records.

A table has one line per message, C{Node: 1 ID, 2 Node, 5 Port int32, 7 RaftIndex RaftIndex}: number, name and type of
each field. The default type is string; C{*} after a type is a list, C{map} before one is a map from strings. C{?} after
a type marks a field that is written even if it is 0 or empty, like the fields of a C{oneof}. A message without fields
is only its name. A line C{enum Op: Register Deregister} numbers its values from 0. C{Struct}, C{Duration}, C{Timestamp}
and C{Any} are Google's.

Source: the protobuf documentation, "Language Guide (proto 3)" and "Well-Known Types".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

from google.protobuf import any_pb2, duration_pb2, struct_pb2, timestamp_pb2
from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.base import Record
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

if TYPE_CHECKING:
    from google._upb import _message
    from google.protobuf.descriptor import Descriptor, FieldDescriptor

    #: The classes depend on the implementation of protobuf.
    _Descriptor = Descriptor | _message.Descriptor
    _FieldDescriptor = FieldDescriptor | _message.FieldDescriptor

_SCALARS = {
    "": FieldDescriptorProto.TYPE_STRING,
    "bool": FieldDescriptorProto.TYPE_BOOL,
    "bytes": FieldDescriptorProto.TYPE_BYTES,
    "double": FieldDescriptorProto.TYPE_DOUBLE,
    "int32": FieldDescriptorProto.TYPE_INT32,
    "uint32": FieldDescriptorProto.TYPE_UINT32,
    "uint64": FieldDescriptorProto.TYPE_UINT64,
}
#: The lowest number of each type of integers, and how many numbers it has.
_RANGES: dict[int, tuple[int, int]] = {
    FieldDescriptorProto.TYPE_INT32: (-(1 << 31), 1 << 32),
    FieldDescriptorProto.TYPE_UINT32: (0, 1 << 32),
    FieldDescriptorProto.TYPE_UINT64: (0, 1 << 64),
}
_GOOGLES = {"Struct": struct_pb2, "Duration": duration_pb2, "Timestamp": timestamp_pb2, "Any": any_pb2}


def declare_messages(package: str, table: str) -> dict[str, type[Message]]:
    """
    Create protobuf message classes from a text with one message or enum per line, and return them by name.
    @param package: Consul's package name of the messages.
    @raise TypeError: the table contains an unknown type.
    """
    file = FileDescriptorProto(name=f"{package}.proto", package=package, syntax="proto3")
    pool = DescriptorPool()
    for google_type in _GOOGLES.values():
        file.dependency.append(google_type.DESCRIPTOR.name)
        pool.AddSerializedFile(google_type.DESCRIPTOR.serialized_pb)
    lines = [line.partition(": ") for line in table.strip().splitlines()]
    enums = {name.removeprefix("enum ") for name, _, _ in lines if name.startswith("enum ")}
    for name, _, members in lines:
        if name.startswith("enum "):
            enum = file.enum_type.add(name=name.removeprefix("enum "))
            for number, value_name in enumerate(members.split()):
                enum.value.add(name=value_name, number=number)
        else:
            _declare_fields(file.message_type.add(name=name), package, members.split(", ") if members else (), enums)
    pool.AddSerializedFile(file.SerializeToString())
    return {
        declared.name: GetMessageClass(pool.FindMessageTypeByName(f"{package}.{declared.name}"))
        for declared in file.message_type
    }


# ---- from plain values ----


#: Converts a value whose type is only known from a descriptor.
Conversion = Callable[[Any], object]


def build_message(message: type[Message], **fields: object) -> Message:
    """
    Create a message from plain values: dicts represent messages, including C{Struct}. Type checkers do not
    know the fields of a declared message, and would refuse a call of its class.

    @raise TypeError: a value has the wrong type; C{ValueError} likewise, or for an unknown field.
    """
    return message(**fields)


# ---- from bytes ----


def parse_message(message: type[Message], data: bytes) -> Any:
    """
    Decode a message.

    @raise BadMessage: the data is invalid.
    """
    try:
        return message.FromString(bytes(data))
    except DecodeError as error:
        raise BadMessage(f"invalid protobuf message: {error}") from None


def _declare_fields(message: DescriptorProto, package: str, parts: Iterable[str], enums: set[str]) -> None:
    for part in parts:
        number, name, *words = part.split()
        is_map = words[:1] == ["map"]
        kind = "".join(words[is_map:])
        field = message.field.add(name=name, number=int(number), label=FieldDescriptorProto.LABEL_OPTIONAL)
        if is_map:
            entry = message.nested_type.add(name=f"{name}Entry")
            entry.options.map_entry = True
            _declare_fields(entry, package, ("1 key", f"2 value {kind}"), enums)
            field.label = FieldDescriptorProto.LABEL_REPEATED
            field.type = FieldDescriptorProto.TYPE_MESSAGE
            field.type_name = f".{package}.{message.name}.{entry.name}"
            continue
        if kind.endswith("*"):
            field.label = FieldDescriptorProto.LABEL_REPEATED
            kind = kind[:-1]
        if kind.endswith("?"):
            kind = kind[:-1]
            field.proto3_optional = True
            field.oneof_index = len(message.oneof_decl)
            message.oneof_decl.add(name=f"_{name}")
        if kind in _SCALARS:
            field.type = _SCALARS[kind]
            continue
        field.type = FieldDescriptorProto.TYPE_ENUM if kind in enums else FieldDescriptorProto.TYPE_MESSAGE
        field.type_name = f".google.protobuf.{kind}" if kind in _GOOGLES else f".{package}.{kind}"


# ---- from records ----

Writer = Callable[[Record], dict[str, object]]


def writer(message: type[Message], record: type[Record]) -> Writer:
    """
    The function that converts a record to the fields of its message, as a dict.

    The fields have the record's wire names. Two fields are special: C{RaftIndex} has the record's two indexes, and
    C{EnterpriseMeta} is always empty.

    @raise TypeError: the message has a field that the record does not have.
    """
    return _writer(message.DESCRIPTOR, record)


def _writer(message: _Descriptor, record: type[Record]) -> Writer:
    record_fields = {field.wire: field for field in fields_of(record)}
    copied_fields: list[tuple[str, str, Conversion | None]] = []
    extra_fields: list[tuple[str, Conversion]] = []
    for field in message.fields:
        if field.name in record_fields:
            record_field = record_fields[field.name]
            copied_fields.append((field.name, record_field.attribute, field_writer(field, record_field)))
        elif field.name == "RaftIndex":
            extra_fields.append((field.name, _raft_index_fields))
        elif field.name == "EnterpriseMeta":
            extra_fields.append((field.name, lambda _: {}))
        else:
            raise TypeError(f"{record.__name__} has no {field.name}")
    return partial(_write_fields, copied_fields, extra_fields)


def _write_fields(
    copies: list[tuple[str, str, Conversion | None]], extra_fields: list[tuple[str, Conversion]], record: object
) -> dict[str, object]:
    fields = {name: make(record) for name, make in extra_fields}
    for name, attribute, make in copies:
        value = getattr(record, attribute)
        if value or make is _duration:  # empty values are not written, except for records and, as in Consul, durations
            fields[name] = value if make is None else make(value)
    return fields


def _raft_index_fields(record: Any) -> dict[str, int]:
    return {"CreateIndex": record.create_index, "ModifyIndex": record.modify_index}


def field_writer(message_field: _FieldDescriptor, record_fields: Field) -> Conversion | None:
    """Return the function that converts a record field's value for protobuf, or None if it needs no conversion."""
    shape, message = record_fields.shape, message_field.message_type
    if message_field.type in _RANGES and shape.kind is not Kind.LIST:
        lowest, range_size = _RANGES[message_field.type]
        return lambda number: (number - lowest) % range_size + lowest  # the low bits, as after a conversion in Go
    if message is None or message.name == "Struct":
        return None
    if message.name == "Duration":
        return _duration
    if message.name == "Timestamp":
        return _timestamp_fields
    if shape.kind is Kind.RECORD:
        write = _writer(message, shape.of)
        if shape.optional:
            return write
        zero = shape.of()  # most services are not in a mesh, and most checks have no definition
        zero_fields = write(zero)
        return lambda value: zero_fields if value == zero else write(value)
    if shape.kind is Kind.LIST:
        write = _writer(message, shape.of.of)
        return lambda values: [write(value) for value in values]
    value_type = message.fields_by_name["value"].message_type
    if value_type is None:
        return None
    if shape.of.kind is Kind.RECORD:
        write = _writer(value_type, shape.of.of)
        return lambda values: {key: write(value) for key, value in values.items()}
    (list_field,) = value_type.fields  # a message that only contains a list, because a map cannot have lists as values
    return lambda values: {key: {list_field.name: value or ()} for key, value in values.items()}


def _duration(nanoseconds: int) -> dict[str, int]:
    seconds, nanos = divmod(abs(nanoseconds), SECOND)
    sign = -1 if nanoseconds < 0 else 1
    return {"seconds": sign * seconds, "nanos": sign * nanos}


def _timestamp_fields(time: bytes) -> dict[str, int]:
    seconds, nanos = divmod(unpack_time(time), SECOND)
    return {"seconds": seconds, "nanos": nanos}


# ---- to records ----


def reader[R: Record](message: type[Message], record: type[R], *, indexes: bool = False) -> Callable[[Message], R]:
    """
    The function that converts a message to a record. Fields that the record does not have are ignored.

    @param indexes: whether C{RaftIndex} is read. The indexes of another cluster have no meaning here.
    """
    return _reader(message.DESCRIPTOR, record, indexes)


def _reader[R: Record](message: _Descriptor, record: type[R], indexes: bool) -> Callable[[Message], R]:
    record_fields = {field.wire: field for field in fields_of(record)}
    # The keys keep the descriptors of the fields. Otherwise protobuf would create them for each message.
    readers = {
        field: (declared.attribute, _field_reader(field.message_type, declared.shape, indexes))
        for field in message.fields
        if (declared := record_fields.get(field.name)) is not None
    }
    raft_index = message.fields_by_name.get("RaftIndex") if indexes else None

    def read(value: Message) -> R:
        fields = {}
        for field, content in value.ListFields():  # only those that are set
            if field in readers:
                attribute, convert = readers[field]
                fields[attribute] = content if convert is None else convert(content)
            elif field is raft_index:
                fields["create_index"], fields["modify_index"] = content.CreateIndex, content.ModifyIndex
        return record(**fields)

    return read


def _field_reader(message: _Descriptor | None, shape: Shape, indexes: bool) -> Conversion | None:
    """Return the function that converts a protobuf field's value for a record, or None if it needs no conversion."""
    if message is None:
        return _items if shape.kind is Kind.LIST else None
    if shape.kind is Kind.LIST:
        read_item = _reader(message, shape.of.of, indexes)
        return lambda items: tuple(map(read_item, items[:]))
    if shape.kind is Kind.MAP and message.name != "Struct":
        read_value = _map_value_reader(message.fields_by_name["value"].message_type, shape.of, indexes)
        if read_value is None:
            return lambda values: {key: values[key] for key in sorted(values)}
        return lambda values: {key: read_value(values[key]) for key in sorted(values)}
    if message.name in _GOOGLE_READERS:
        return _GOOGLE_READERS[message.name]
    read = _reader(message, shape.of, indexes)
    if shape.optional:
        return read
    # Comparing a message with the empty one takes less time than reading it.
    message_class = GetMessageClass(message)  # type: ignore[arg-type]
    empty_message = build_message(message_class, **_writer(message, shape.of)(shape.of()))
    empty_record = read(empty_message)
    return lambda value: empty_record if value == empty_message else read(value)


def _items(values: Any) -> tuple[object, ...]:
    return tuple(values[:])  # without the slice, the iteration would end with an exception


#: The conversions from Google's messages.
_GOOGLE_READERS: dict[str, Conversion] = {
    "Duration": lambda time: time.seconds * SECOND + time.nanos,
    "Struct": MessageToDict,
    "Timestamp": lambda time: pack_time(time.seconds * SECOND + time.nanos),
}


def _map_value_reader(message: _Descriptor | None, record_fields: Shape, indexes: bool) -> Conversion | None:
    """Return the function that converts a protobuf map's value for a record, or None if it needs no conversion."""
    if message is None:
        return None
    if record_fields.kind is Kind.RECORD:
        return _reader(message, record_fields.of, indexes)
    (list_field,) = message.fields  # see L{field_writer}
    return lambda value: tuple(getattr(value, list_field.name))


class Coder[R: Record]:
    """Encodes and decodes the records of one class."""

    def __init__(self, message: type[Message], record: type[R]) -> None:
        """@raise TypeError: the message has a field that the record does not have."""
        self._message = message
        self._write = writer(message, record)
        self._read = reader(message, record)

    def encode(self, record: R) -> bytes:
        """Encode a record."""
        return build_message(self._message, **self._write(record)).SerializeToString(deterministic=True)

    def decode(self, data: bytes) -> R:
        """@raise BadMessage: the data is not a valid message of this type."""
        message = parse_message(self._message, data)
        try:
            decoded: R = self._read(message)
        except (OverflowError, ValueError) as error:
            raise BadMessage(f"invalid protobuf message: {error}") from None
        return decoded
