"""
Encodes Envoy's messages as protobuf.

A message is a dict in the shape of Envoy's JSON: real field names, enums by name, durations as C{"1.5s"}, bytes in
base64, wrapped numbers as plain ones, and C{"@type"} in a typed config. A field whose value is None is not set.
A name with C{#} before it has the bytes of a whole field, which the table need not have.

>>> encode_message("Cluster", name="local_app", type="STATIC")[:11]
b'\\n\\tlocal_app'

Source: the protobuf documentation, "Encoding" and "ProtoJSON Format"; Envoy's API reference, v3.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from functools import partial
from struct import pack
from typing import Any, NamedTuple

from txconsul.connect.proxies.envoy_messages import TABLE
from txconsul.connect.proxies.errors import BadSetting, parsed
from txconsul.language.duration import SECOND
from txconsul.records.codec.varint import read_varint, varint

#: One of Envoy's messages. The table has the types of its values.
Message = dict[str, Any]
#: Encodes one value of a field.
_Writer = Callable[[Any], bytes]

#: The longest duration, in ns: about 146 years. Envoy rejects those that come near the limit of 64 bits.
DURATION_MAX = 2**62
#: Google's messages for optional values, with the types of these.
WRAPPERS = {
    "BoolValue": "bool",
    "DoubleValue": "double",
    "StringValue": "string",
    "UInt32Value": "uint32",
    "UInt64Value": "uint64",
}
INTEGERS = {
    "bool": range(2),
    "int32": range(-(2**31), 2**31),
    "int64": range(-(2**63), 2**63),
    "uint32": range(2**32),
    "uint64": range(2**64),
}
_URL_PREFIX = "type.googleapis.com/"
#: Protobuf's wire types.
_VARINT, _FIXED64, _DELIMITED, _FIXED32 = 0, 1, 2, 5


class Prebuilt(Message):
    """
    A message that is encoded already, so that it costs nothing in the messages that contain it. It may have any field
    of Envoy's API, if another library has encoded it. Do not change it: C{deepcopy} gives an ordinary message.

    @ivar data: its fields in protobuf; for a typed config, without the type.
    """

    __slots__ = ("data",)

    def __init__(self, fields: Mapping[str, object], data: bytes) -> None:
        super().__init__(fields)
        self.data = data

    def __deepcopy__(self, memo: dict[int, object]) -> Message:
        return {name: deepcopy(value, memo) for name, value in self.items()}


# ---- the table ----


class EnvoyField(NamedTuple):
    """A field of a message. C{type} is that of the items, if it is a list or a map."""

    number: int
    type: str
    is_list: bool
    is_map: bool


#: The declared messages and enums, by their names in the table.
MESSAGES: dict[str, dict[str, EnvoyField]] = {}
ENUMS: dict[str, dict[str, int]] = {}
#: The type URLs of messages by their names, and the reverse.
URLS: dict[str, str] = {}
NAMES: dict[str, str] = {}


def declare(table: str) -> None:
    """
    Declare messages, or further fields of declared ones. A test compares all tables with Envoy's own definitions.

    A line is C{Name: 1 name, 2 port uint32, 3 routes Route*, 4 policies map Policy}: number, name and type of each
    field. The default type is string; C{*} is a list, C{map} a map from strings. C{Any}, C{Duration}, C{Struct} and the
    L{WRAPPERS} are Google's. Resources and typed configs need their full name: C{Name = envoy.config.x.v3.Name: ...}.
    C{enum Name: A B D=3} numbers its values from 0. An indented line continues the previous one.

    @raise TypeError: it contradicts an earlier table.
    """
    for line in filter(None, re.sub(r"\n +", " ", table).splitlines()):
        header, _, items = line.partition(": ")
        name, _, full_name = header.partition(" = ")
        if name.startswith("enum "):
            values, number = ENUMS.setdefault(name.removeprefix("enum "), {}), -1
            for value, _, given in (item.partition("=") for item in items.split()):
                number = int(given) if given else number + 1
                _declare_once(values, value, number)
            continue
        if full_name:
            _declare_once(URLS, name, _URL_PREFIX + full_name)
            _declare_once(NAMES, _URL_PREFIX + full_name, name)
        fields = MESSAGES.setdefault(name, {})
        for digits, field, *words in (item.split() for item in items.split(", ") if item):
            is_map = words[:1] == ["map"]
            kind = "".join(words[is_map:])
            _declare_once(
                fields, field, EnvoyField(int(digits), kind.rstrip("*") or "string", kind.endswith("*"), is_map)
            )


def _declare_once(declared: dict[str, Any], name: str, value: object) -> None:
    if declared.setdefault(name, value) != value:
        raise TypeError(f"{name} is declared as {declared[name]} and as {value}")


declare(TABLE)

#: The type URLs of the resources.
CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE, SECRET = (
    URLS[name]
    for name in ("Cluster", "ClusterLoadAssignment", "FilterConfig", "Listener", "RouteConfiguration", "Secret")
)


# ---- building messages ----


def typed(message: str, /, **fields: object) -> Message:
    """A message for a field of the type C{Any}, such as C{typed_config}."""
    return {"@type": URLS[message], **fields}


def duration(time: int) -> str:
    """
    A duration in a message.

    @param time: in ns; negative values become 0.
    """
    seconds, nanos = divmod(min(max(time, 0), DURATION_MAX), SECOND)
    return f"{seconds}.{nanos:09}s" if nanos else f"{seconds}s"


def prebuilt(message: str, fields: Message) -> Prebuilt:
    """Encode a message now: to use it many times, or to encode a long list in steps. Raises as L{encode} does."""
    return Prebuilt(fields, encode(message, fields))


def encode_message(message: str, /, **fields: object) -> bytes:
    """Like L{encode}, with the fields as keywords."""
    return encode(message, fields)


def encode(message: str, fields: Message) -> bytes:
    """
    Encode a message, given its name in the table.

    @raise BadSetting: a number is out of range, a text is not Unicode, or an enum has no such value.
    @raise TypeError: a field or a type is not declared.
    """
    if type(fields) is Prebuilt:
        return fields.data
    writers = _WRITERS.get(message) or _WRITERS.setdefault(message, _Writers(message))
    try:
        return b"".join([writers[name](value) for name, value in fields.items() if value is not None])
    except UnicodeEncodeError as error:
        raise BadSetting(str(error)) from None


# ---- the wire format ----


class _Writers(dict[str, _Writer]):
    """The writers for the fields of one message. Each is made at its first use."""

    def __init__(self, message: str) -> None:
        super().__init__({"@type": lambda url: b""})
        self._message = message

    def __missing__(self, name: str) -> _Writer:
        if name.startswith("#"):
            return bytes
        field = MESSAGES.get(self._message, {}).get(name)
        if field is None:
            raise TypeError(f"{self._message}.{name} is not declared")
        if field.is_map:
            writer: _Writer = partial(_write_map, field.number, _writer(2, field.type))
        elif field.is_list:
            writer = partial(_write_list, _writer(field.number, field.type))
        else:
            writer = _writer(field.number, field.type)
        self[name] = writer
        return writer


_WRITERS: dict[str, _Writers] = {}


def _writer(number: int, kind: str) -> _Writer:
    if kind in INTEGERS:
        return partial(_write_integer, varint(number << 3 | _VARINT), INTEGERS[kind])
    if kind in ENUMS:
        return partial(_write_enum, varint(number << 3 | _VARINT), kind)
    if kind == "double":
        return lambda value: varint(number << 3 | _FIXED64) + pack("<d", value)
    content = _writer(1, WRAPPERS[kind]) if kind in WRAPPERS else _CONTENTS.get(kind) or partial(encode, kind)
    tag = varint(number << 3 | _DELIMITED)

    def write(value: object) -> bytes:
        data = content(value)
        return tag + varint(len(data)) + data

    return write


def delimited(number: int, data: bytes) -> bytes:
    """A field with an encoded message. Protobuf reads concatenated fields as one message."""
    return varint(number << 3 | _DELIMITED) + varint(len(data)) + data


def split_fields(message: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """For each field of a valid encoded message: its number, its content (empty for a varint), and all its bytes."""
    end = 0
    while end < len(message):
        start = end
        tag, content_start = read_varint(message, start)
        if tag & 7 in (_VARINT, _DELIMITED):
            number, content_start = read_varint(message, content_start)
            end = content_start + number if tag & 7 == _DELIMITED else content_start
        else:
            end = content_start + (4 if tag & 7 == _FIXED32 else 8)
        yield tag >> 3, message[content_start:end], message[start:end]


def integer_field(number: int, value: int) -> bytes:
    """A field with a number that is not negative."""
    return varint(number << 3 | _VARINT) + varint(value)


def _write_integer(tag: bytes, limits: range, value: int) -> bytes:
    if not limits.start <= value < limits.stop:
        raise BadSetting(f"{value} is out of range")
    return tag + varint(value & 0xFFFF_FFFF_FFFF_FFFF)


def _write_enum(tag: bytes, enum: str, value: str) -> bytes:
    if value not in ENUMS[enum]:
        raise BadSetting(f"{value!r} is no {enum}")
    return tag + varint(ENUMS[enum][value])


def _write_list(write: _Writer, values: list[object]) -> bytes:
    return b"".join(map(write, values))


def _write_map(number: int, write: _Writer, values: Mapping[str, object]) -> bytes:
    return b"".join([delimited(number, delimited(1, key.encode()) + write(values[key])) for key in sorted(values)])


def _any(fields: Message) -> bytes:
    url: str = fields["@type"]
    return delimited(1, url.encode()) + delimited(2, encode(NAMES.get(url, url), fields))


def _duration(text: str) -> bytes:
    seconds, _, fraction = text.removesuffix("s").partition(".")
    positive = INTEGERS["uint64"]
    return _write_integer(b"\x08", positive, int(seconds)) + _write_integer(b"\x10", positive, int(f"{fraction:0<9}"))


def _struct(fields: Mapping[str, object]) -> bytes:
    return _write_map(1, lambda value: delimited(2, _json_value(value)), fields)


def _json_value(value: object) -> bytes:
    """Google's C{Value}."""
    if value is None:
        return b"\x08\x00"
    if isinstance(value, bool):
        return b"\x20" + varint(value)
    if isinstance(value, str):
        return delimited(3, value.encode())
    if isinstance(value, Mapping):
        return delimited(5, _struct(value))
    if isinstance(value, list | tuple):
        return delimited(6, b"".join([delimited(1, _json_value(item)) for item in value]))
    return b"\x11" + pack("<d", parsed(float, value) if isinstance(value, int) else value)


_CONTENTS: dict[str, _Writer] = {
    "string": str.encode,
    "bytes": b64decode,
    "Any": _any,
    "Duration": _duration,
    "Struct": _struct,
}
