"""
Encodes and decodes JSON like Go's clients and Consul's handlers.

Encoding: a function for each record class is compiled from its declaration. nil is C{null}, an empty list is C{[]},
bytes are base64, and empty fields marked C{OMIT_JSON} are left out.

Decoding follows Go's encoding/json: names are case-insensitive, unknown ones are ignored, C{null} does not change a
field, a value of the wrong type is refused, and data after the first value is ignored.
"""

from __future__ import annotations

import binascii
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from functools import cache
from math import copysign, isfinite
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET
from msgspec.structs import astuple

from txconsul.errors import BadRequest
from txconsul.language.duration import BadDuration, check_nanoseconds, format_duration, parse_duration
from txconsul.language.go.time import BadTime, format_time, parse_time
from txconsul.language.jsontext import json_kind
from txconsul.language.nesting import DEPTH_MAX, TOO_DEEP, is_deep
from txconsul.language.recursion import Recursive, run_recursive
from txconsul.language.text_file_decoding import to_text
from txconsul.records.base import Record
from txconsul.records.codec import deep_msgpack
from txconsul.records.codec.deep_msgpack import DeepPart
from txconsul.records.codec.limits import VALUES_MAX
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder()

_UINT_MAX = 2**64 - 1
_INT_MIN, _INT_MAX = -(2**63), 2**63 - 1
#: The characters of a key in the path for errors, which is copied for each value below the key.
_PATH_KEY_MAX = 200


class BadJSON(BadRequest):
    """The data is not valid JSON, or a value has the wrong type."""


# ---- encoding ----


class PlainMap(dict[str, Any]):
    """A map that is encoded without looking at each value first. Values are strings, or results of L{to_plain}."""


def encode(value: object) -> bytes:
    """Encode a record, lists and maps of records, or plain values. Other iterables are lists."""
    plain = _writers[type(value)](value)
    try:
        return _encoder.encode(plain)
    except UnicodeEncodeError, UnicodeDecodeError:  # text that is not UTF-8: Go writes U+FFFD
        return _encoder.encode(_replace_invalid_utf8(_without_objects(plain)))


def indent(data: bytes) -> bytes:
    """Indent JSON by four spaces per level, for C{?pretty}."""
    return msgspec.json.format(data, indent=4)


class _Object(msgspec.Struct, gc=False):
    """
    The base of records in the form for the encoder, which leaves out fields that are C{UNSET}. This takes half the time
    of a dict.
    """


@cache
def to_json(record: type[Record]) -> Callable[[Record], dict[str, Any]]:
    """The function that converts a record of this class to plain values for the encoder."""
    convert = _compile_encoder(record, _writers)
    return lambda value: {name: _without_objects(item) for name, item in _members(convert(value)).items()}


@cache
def to_fields(record: type[Record]) -> Callable[[Record], dict[str, object]]:
    """The function that converts a record of this class to a dict by JSON names, without converting nested values."""
    convert = _compile_encoder(record, defaultdict(lambda: _identity))
    return lambda value: _members(convert(value))


def _members(value: _Object) -> dict[str, object]:
    members = zip(value.__struct_encode_fields__, astuple(value), strict=True)
    return {name: item for name, item in members if item is not UNSET}


def _without_objects(value: object) -> object:
    """Replace each L{_Object} by a dict."""
    if isinstance(value, _Object):
        value = _members(value)
    if type(value) is dict:
        return {name: _without_objects(item) for name, item in value.items()}
    return [*map(_without_objects, value)] if type(value) is list else value


def _compile_encoder(record: type[Record], writers: Mapping[type, _Writer]) -> Callable[[Record], _Object]:
    """Compile a function that converts a record for the JSON encoder. C{writers} convert nested values by type."""
    fields = sorted([f for f in fields_of(record) if not f.hide_json], key=lambda f: f.omit_json)
    json_names = {f.attribute: f.json for f in fields}
    names: dict[str, object] = {
        "_object": msgspec.defstruct(record.__name__, json_names, bases=(_Object,), rename=json_names),
        "_unset": UNSET,
        "_writers": writers,
        "_text": _to_string,
        "_time": lambda value: None if value is None else format_time(value),
        "_duration": format_duration,
        "_float": _encode_float,
    }
    values = []
    for f in fields:
        is_present = f"r.{f.attribute}"
        if f.shape.kind is Kind.RECORD and not f.shape.optional:
            names |= {f"_zero_{f.attribute}": f.default, f"_shown_{f.attribute}": writers[type(f.default)](f.default)}
            is_present += f" != _zero_{f.attribute}"
        elif f.shape.kind is Kind.SCALAR and f.shape.optional:
            is_present += " is not None"  # Go omits a nil pointer, not a pointer to a zero value
        if f.newer:
            names[f"_empty_{f.attribute}"] = f.is_empty
            is_present = f"not _empty_{f.attribute}(r.{f.attribute})"
        value = _field_expression(f, names)
        values.append(f"{value} if {is_present} else _unset" if f.omit_json else value)
    exec(f"def f(r): return _object({', '.join(values)})", names)  # the source is generated only from declarations
    compiled = names["f"]
    assert callable(compiled)
    return compiled


def _field_expression(field: Field, names: dict[str, object]) -> str:
    expression = f"r.{field.attribute}"
    if field.text:
        return f"_text({expression})" if field.shape.optional else f"{expression}.decode('utf-8', 'replace')"
    if field.time:
        return f"_time({expression})"
    if field.duration_text:
        return f"_duration({expression})"
    converted = _shape_expression(field.shape, expression)
    if f"_zero_{field.attribute}" in names:  # most services are not in a mesh, and most checks have no definition
        return f"(_shown_{field.attribute} if {expression} == _zero_{field.attribute} else {converted})"
    return converted


def _shape_expression(shape: Shape, expression: str) -> str:
    if shape.kind is Kind.SCALAR and shape.of is float:
        return f"_float({expression})"
    if shape.kind in (Kind.SCALAR, Kind.BYTES):
        return expression
    if shape.kind in (Kind.LIST, Kind.MAP) and shape.of.kind is Kind.SCALAR and shape.of.of is not float:
        return expression
    return f"(None if {expression} is None else _writers[type({expression})]({expression}))"


#: Converts the values of one type.
_Writer = Callable[[Any], object]


class _Writers(dict[type, _Writer]):
    """By the type of a value, the function that converts it for the encoder. New types are added when they occur."""

    def __missing__(self, kind: type) -> _Writer:
        write: _Writer
        if issubclass(kind, Record):
            write = _compile_encoder(kind, self)
        elif issubclass(kind, dict):
            write = _encode_map
        elif issubclass(kind, float):
            write = _encode_float
        elif issubclass(kind, Iterable) and not issubclass(kind, (str, bytes)):
            write = _encode_list
        else:
            write = _identity
        self[kind] = write
        return write


def _identity(value: object) -> object:
    return value


#: The encoder takes values of these types as they are.
_UNCONVERTED = frozenset({str, bytes, int, bool, type(None), msgspec.Raw})


def _encode_list(values: Iterable[object]) -> list[object]:
    converted = []
    for value in values:  # most lists and maps are so short that a comprehension takes longer
        converted.append(value if type(value) in _UNCONVERTED else _writers[type(value)](value))
    return converted


def _encode_map(values: dict[object, object]) -> dict[object, object]:
    converted = {}
    for key, value in values.items():
        name = _to_string(key) if type(key) is bytes else key
        converted[name] = value if type(value) in _UNCONVERTED else _writers[type(value)](value)
    return converted


def _encode_deep_part(part: DeepPart) -> msgspec.Raw:
    """Encode the levels of a value that are too deep for the encoder."""
    pieces = []

    def write(value: object) -> Recursive[None]:
        if not isinstance(value, dict | list):
            pieces.append(encode(value))
            return
        is_map = isinstance(value, dict)
        pieces.append(b"{" if is_map else b"[")
        for number, item in enumerate(value):
            pieces.append((b"," if number else b"") + (encode(str(item)) + b":" if is_map else b""))
            yield write(value[item] if is_map else item)
        pieces.append(b"}" if is_map else b"]")

    run_recursive(write(deep_msgpack.unpack(bytes(part.data), raw=False)))
    return msgspec.Raw(b"".join(pieces))


_writers = _Writers({PlainMap: _identity, DeepPart: _encode_deep_part})


def to_plain(value: object) -> object:
    """Convert a value to what the encoder takes, for a L{PlainMap}."""
    return _writers[type(value)](value)


#: Below this, whole numbers and floats have the same digits; above it, the shortest digits of a float differ from those
#: of the whole number.
_WHOLE_END = 2.0**53
#: From here up to that, the encoder writes other numbers as Go does.
_SAME_MIN = 1e-5
#: Go writes numbers in this range without an exponent.
_POINT_MIN, _POINT_END = 1e-6, 1e21


def _encode_float(value: float | None) -> object:
    """Format a float like Go: C{1} for 1.0, C{0.00001} for 1e-05. The shortest digits are the same in Python and Go."""
    if value is None:
        return None
    if _SAME_MIN <= abs(value) < _WHOLE_END:
        return int(value) if value.is_integer() else value
    if not isfinite(value):
        return None
    if not value and copysign(1.0, value) > 0:
        return 0
    digits = Decimal(repr(value))
    if not value or _POINT_MIN <= abs(value) < _POINT_END:
        text = format(digits, "f")
        return msgspec.Raw((text.removesuffix(".0")).encode())
    mantissa, _, exponent = repr(value).partition("e")
    sign, number = exponent[0] if exponent[0] == "-" else "+", exponent.lstrip("+-0")
    return msgspec.Raw(f"{mantissa}e{sign}{number}".encode())


def _to_string(value: bytes | None) -> str | None:
    return None if value is None else value.decode("utf-8", "replace")


def _replace_invalid_utf8(value: object) -> object:
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape").decode("utf-8", "replace")
    if isinstance(value, list | tuple):
        return [_replace_invalid_utf8(item) for item in value]
    if isinstance(value, dict):
        return {_replace_invalid_utf8(key): _replace_invalid_utf8(item) for key, item in value.items()}
    return value


# ---- decoding ----


_NO_SIGNS = bytes(set(range(256)) - set(b',{["'))


class Size(NamedTuple):
    """The numbers of all values in a document, and of the objects among them."""

    values: int
    objects: int

    def __str__(self) -> str:
        return f"{self.values} JSON values, {self.objects} objects"


def fits(data: bytes, limit: Size) -> bool:
    """Whether a document is within a limit, without parsing it. An empty list or object counts as two values."""
    if b"\\" in data:
        data = data.replace(b"\\\\", b"  ").replace(b'\\"', b"  ")
    punctuation = data.translate(None, _NO_SIGNS)
    if punctuation.count(b'"') > 4 * limit.values:  # a member has up to two strings
        return False
    punctuation = b"".join(punctuation.replace(b'""', b"").split(b'"')[::2])
    return len(punctuation) <= limit.values and punctuation.count(b"{") <= limit.objects


def parse(data: bytes) -> Any:
    """
    Parse the first JSON value of a document; data after it is ignored.

    @raise BadJSON: it is invalid, has more than L{VALUES_MAX} values, or is nested deeper than L{DEPTH_MAX}, because
        recursive functions process and log it.
    """
    if len(data) > VALUES_MAX and not fits(data, Size(VALUES_MAX, VALUES_MAX)):
        raise BadJSON(f"invalid JSON: more than {VALUES_MAX} values")
    value = _parse(data)
    if data.count(b"{") + data.count(b"[") > DEPTH_MAX and is_deep(value):
        raise BadJSON(f"invalid JSON: {TOO_DEEP}")
    return value


#: Invalid Unicode is refused in a longer document, since replacing it takes long.
REPAIRED_BYTES_MAX = 1 << 20


def _parse(data: bytes, is_converted: bool = False) -> object:
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        # A file from a Windows program, which Consul refuses.
        if not is_converted and (converted := _as_utf8(data)) != data:
            return _parse(converted, is_converted=True)
        repaired = _repair_unicode(data) if len(data) <= REPAIRED_BYTES_MAX else data
        if repaired != data:
            return _parse(repaired, is_converted=True)
        first = _first_value(data)
        if first is not None:
            return first[0]
        if not data.strip(b" \t\r\n"):
            raise BadJSON("EOF") from None
        if str(error) == "Input data was truncated":
            raise BadJSON("unexpected EOF") from None
        raise BadJSON(f"invalid JSON: {error}") from None


def _as_utf8(data: bytes) -> bytes:
    """Return a document in UTF-8, without a byte order mark. Invalid bytes are kept if that is possible."""
    try:
        return to_text(data, "surrogateescape").encode("utf-8", "surrogateescape")
    except UnicodeError:
        return to_text(data).encode()


_HIGH, _LOW = rb"\\u[dD][89abAB][0-9a-fA-F]{2}", rb"\\u[dD][c-fC-F][0-9a-fA-F]{2}"
#: Half of a surrogate pair, in a text without escaped backslashes.
_HALF = re.compile(rb"%b(?!%b)|%b(?<!%b%b)" % (_HIGH, _LOW, _LOW, _HIGH, _LOW))
_REPLACEMENT = "\ufffd".encode()


def _repair_unicode(data: bytes) -> bytes:
    """Replace bytes that are not UTF-8 and halves of surrogate pairs with U+FFFD, as Go does."""
    # The encoder writes a question mark for each such byte. Real ones wait as zeros, which are invalid like b"\1".
    text = data.replace(b"\0", b"\1").replace(b"?", b"\0").decode("utf-8", "surrogateescape")
    data = text.encode("utf-8", "replace").replace(b"?", _REPLACEMENT).replace(b"\0", b"?")
    return _HALF.sub(_REPLACEMENT, data.replace(b"\\\\", b"\0\0")).replace(b"\0", b"\\")


def _first_value(data: bytes) -> tuple[object] | None:
    """The first value of a document with data after it, in a tuple; None if there is none."""
    import json  # rarely needed: msgspec only parses complete strings

    try:
        text = data.decode("utf-8").lstrip(" \t\r\n")
        end = json.JSONDecoder().raw_decode(text)[1]
        # Python's parser only finds the end: it accepts NaN and half surrogate pairs, which cannot be stored
        return (_decoder.decode(text[:end]),) if text[end:].strip() else None
    except ValueError, msgspec.DecodeError, RecursionError:
        return None


def decode[R: Record](record: type[R], data: bytes, strict: bool = False) -> R:
    """
    Decode a record.

    @param strict: refuse unknown fields at any level.
    @raise BadJSON: invalid JSON, or a value of the wrong type.
    """
    return from_json(record, parse(data), strict=strict)


def decode_stored[R: Record](record: type[R], data: bytes) -> R:
    """
    Decode a record that this program wrote. It may have values that are refused in requests today.

    @raise BadJSON: invalid JSON, or a value of the wrong type.
    """
    return _decode_record(record, _parse(data), "", _DecodeOptions(strict=False, stored=True))


class _DecodeOptions(NamedTuple):
    """
    @ivar strict: refuse unknown fields.
    @ivar stored: accept any number as a duration.
    """

    strict: bool
    stored: bool


_STRICT, _LENIENT = _DecodeOptions(strict=True, stored=False), _DecodeOptions(strict=False, stored=False)


def from_json[R: Record](record: type[R], value: object, strict: bool = False) -> R:
    """
    Convert parsed JSON to a record; C{null} gives a record with defaults.

    @param strict: refuse unknown fields at any level.
    @raise BadJSON: a value has the wrong type; the message contains the field.
    """
    return _decode_record(record, value, "", _STRICT if strict else _LENIENT)


def _decode_record[R: Record](record: type[R], value: object, where: str, options: _DecodeOptions) -> R:
    if value is None:
        return record()
    if not isinstance(value, dict):
        raise _wrong_type_error(value, where or record.__name__, record.__name__)
    fields_by_name = _fields_by_json_name(record)
    values: dict[str, object] = {}
    for name, item in value.items():
        field_and_type = fields_by_name.get(name) or fields_by_name.get(name.lower())
        if field_and_type is None:
            if options.strict:
                raise BadJSON(f'json: unknown field "{name}"')
            continue
        field, plain_type = field_and_type
        if type(item) is plain_type:
            values[field.attribute] = item
        elif item is not None:
            field_path = f"{where}.{field.wire}" if where else field.wire
            values[field.attribute] = _decode_value(field, field.shape, item, field_path, options)
    return record(**values)


@cache
def _fields_by_json_name(record: type[Record]) -> dict[str, tuple[Field, type | None]]:
    """The fields by their JSON names, and for each the type whose values need no conversion."""
    table: dict[str, tuple[Field, type | None]] = {}
    for field in fields_of(record):
        if field.hide_json:
            continue
        is_plain = field.shape.kind is Kind.SCALAR and field.shape.of in (str, bool) and not field.duration_input
        table.setdefault(field.wire.lower(), (field, field.shape.of if is_plain else None))
        table[field.wire] = (field, field.shape.of if is_plain else None)
    return table


# Looking up a member in its class takes longer than comparing it.
_ANY, _SCALAR, _BYTES, _RECORD, _LIST = Kind.ANY, Kind.SCALAR, Kind.BYTES, Kind.RECORD, Kind.LIST


def _decode_value(field: Field, shape: Shape, value: object, where: str, options: _DecodeOptions) -> object:
    kind = shape.kind
    if kind is _ANY:
        return _decode_untyped(value, where)
    if value is None:
        return None if shape.optional else shape.of() if kind in (_SCALAR, _BYTES, _RECORD) else None
    if kind is _SCALAR:
        return _decode_scalar(field, shape.of, value, where, options)
    if kind is _RECORD:
        return _decode_record(shape.of, value, where, options)
    if kind is _BYTES:
        return _decode_bytes(field, value, where)
    if kind is _LIST:
        if not isinstance(value, list):
            raise _wrong_type_error(value, where, "list")
        return tuple([_decode_value(field, shape.of, item, where, options) for item in value])
    if not isinstance(value, dict):
        raise _wrong_type_error(value, where, "map")
    return {
        name: _decode_value(field, shape.of, item, f"{where}.{name[:_PATH_KEY_MAX]}", options)
        for name, item in value.items()
    }


def _decode_untyped(value: object, where: str) -> object:
    """
    A value without a declared type. Numbers that do not fit into an integer on the wire become floats, like all numbers
    in Go.
    """
    if type(value) is int and not _INT_MIN <= value <= _UINT_MAX:
        return _decode_float(value, where)
    if type(value) is list:
        return [_decode_untyped(item, where) for item in value]
    if type(value) is dict:
        return {name: _decode_untyped(item, f"{where}.{name[:_PATH_KEY_MAX]}") for name, item in value.items()}
    return value


def _decode_float(value: float, where: str) -> float:
    try:
        return float(value)
    except OverflowError:
        raise BadJSON(f"json: cannot unmarshal number into field {where} of type float64") from None


def _decode_scalar(field: Field, expected: type, value: object, where: str, options: _DecodeOptions) -> object:
    if expected is float and (type(value) is int or type(value) is float):
        return _decode_float(value, where)
    if field.duration_input:
        try:
            if isinstance(value, str):
                return parse_duration(value)
            if type(value) is int and not options.stored:
                check_nanoseconds(value)
        except BadDuration as error:
            raise BadJSON(str(error)) from None
    if type(value) is not expected:
        raise _wrong_type_error(value, where, expected.__name__)
    if isinstance(value, int) and expected is int:
        low, high = (0, _UINT_MAX) if field.unsigned else (_INT_MIN, _INT_MAX)
        if not low <= value <= high:
            raise BadJSON(f"json: cannot unmarshal number {value} into field {where}")
    return value


def _decode_bytes(field: Field, value: object, where: str) -> bytes:
    if not isinstance(value, str):
        raise _wrong_type_error(value, where, "string")
    if field.text:
        return value.encode("utf-8", "surrogateescape")
    if field.time:
        try:
            return parse_time(value)
        except BadTime as error:
            raise BadJSON(f"json: field {where}: {error}") from None
    try:
        return binascii.a2b_base64(value.replace("\r", "").replace("\n", ""), strict_mode=True)
    except binascii.Error, ValueError:
        raise BadJSON(f"illegal base64 data in field {where}") from None


def _wrong_type_error(value: object, where: str, expected: str) -> BadJSON:
    return BadJSON(f"json: cannot unmarshal {json_kind(value)} into field {where} of type {expected}")
