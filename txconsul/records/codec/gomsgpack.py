"""
HashiCorp's msgpack: the encoding of RPC bodies, log commands and snapshot records.

It uses msgpack's old specification, which has one type for both text and bytes. The keys of a map are sorted. Fields
are written even if they are zero, unless marked C{OMIT_WIRE}. Decoding is as tolerant as in Go: an unknown key is
ignored, a missing or nil value gives the field's default, and a value of another type is refused.

A I{record} is an immutable structure with typed fields. A field's C{wire} is its name in msgpack, and its C{attribute}
its name in Python. A I{shape} describes a declared type: C{shape.kind} says whether it is a scalar, list, map and so
on, and C{shape.of} is the scalar's type, the record's class, or the shape of the items. I{Plain values} are the dicts,
lists and scalars that the library C{msgpack} handles.

For each record class, an encoding and a decoding function are compiled from the declaration (like C{__init__} in
dataclasses and attrs). This takes 0.6 us for a KV command, compared with 1.6 us for a generic traversal. The variable
C{names} always holds the globals of such generated code.

Source: docs/internals/wire/rpc.md, section 3.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, NoReturn

import msgpack

from txconsul.errors import Corrupt, error_text
from txconsul.records.base import Record
from txconsul.records.codec import deep_msgpack
from txconsul.records.codec.deep_msgpack import DEEP_PART, DeepPart
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

#: The largest message. Consul's own limit for a Raft entry is far below it. It limits the memory that a wrong length
#: can request.
MESSAGE_BYTES_MAX = 512 * 1024 * 1024
#: The deepest nesting in a value without a declared type that is decoded; far below what Python's stack allows. Deeper
#: levels become a L{DeepPart}. A request must have none, since servers of earlier releases could not apply it.
DEPTH_MAX = 200


class BadMessage(Corrupt):
    """The data is not valid msgpack, or has another structure than expected."""


_strict_packer = msgpack.Packer(use_bin_type=False, autoreset=True)
#: Any other iterable is encoded as a list.
_packer = msgpack.Packer(use_bin_type=False, autoreset=True, unicode_errors="surrogateescape", default=list)
_packer_single = msgpack.Packer(
    use_bin_type=False, autoreset=True, unicode_errors="surrogateescape", use_single_float=True
)
_packer_new_spec = msgpack.Packer(use_bin_type=True, autoreset=True, unicode_errors="surrogateescape")


def pack(value: object) -> bytes:
    """
    Encode plain values in the old msgpack specification, which Consul uses. The keys of maps must be sorted already.
    """
    packed: bytes
    try:
        # The strict packer takes half the time, but refuses text that is not valid UTF-8, and unusual iterables.
        packed = _strict_packer.pack(value)
    except TypeError, ValueError:
        try:
            packed = _packer.pack(value)
        except TypeError, ValueError:  # it has a DeepPart, or too many levels for the library
            packed = deep_msgpack.pack(value, _packer)
    return packed


#: Like L{pack}, with 32-bit floats.
pack_single: Callable[[object], bytes] = _packer_single.pack


Pairs = list[tuple[object, object]]


def _dict_by_name(pairs: Pairs) -> dict[object, object]:
    """
    Return a dict of the decoded pairs of a map. Consul uses records as the keys of some maps. Such a key is decoded as
    a dict, which Python cannot hash, so it is replaced by its field C{Name}.
    """
    return {key.get(b"Name", b"") if type(key) is dict else key: value for key, value in pairs}


class Name(dict[str, str]):
    """
    A map key that is encoded as a record with the field C{Name}, as Consul does in maps whose keys are services. It is
    a dict that can be hashed.
    """

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(self["Name"])


def unpack(
    data: bytes | memoryview,
    make_map: Callable[[Pairs], dict[object, object]] | None = None,
    *,
    any_depth: bool = False,
) -> Any:
    """
    Decode one complete message; text and bytes are both returned as bytes.

    @param make_map: builds a dict from the pairs of a map. Without it, a message with keys that Python cannot hash is
        decoded a second time, with each such key replaced by its C{Name}.
    @param any_depth: for what is committed or comes from a server. Otherwise more than 1,024 levels are refused.
    @raise BadMessage: it is truncated, malformed, or followed by other data.
    """
    try:
        try:
            return msgpack.unpackb(data, raw=True, strict_map_key=False, object_pairs_hook=make_map)
        except msgpack.StackError:
            if not any_depth:
                raise
        return deep_msgpack.unpack(data, make_map or dict)
    except (ValueError, msgpack.UnpackException, TypeError, RecursionError, OverflowError) as error:
        if type(error) is TypeError and make_map is None:
            return unpack(data, _dict_by_name, any_depth=any_depth)
        raise BadMessage(f"malformed msgpack: {error_text(error)}") from None


def unpack_first(data: bytes, make_map: Callable[[Pairs], dict[object, object]] | None = None) -> tuple[object, bytes]:
    """
    Decode the first msgpack message in C{data}, and return it with the remaining bytes. Text and bytes are both
    returned as bytes.

    @param make_map: builds a dict from the pairs of a map. Without it, a message with keys that Python cannot hash is
        decoded a second time, with each such key replaced by its C{Name}.
    @raise BadMessage: it is truncated or malformed.
    """
    unpacker = msgpack.Unpacker(
        raw=True, strict_map_key=False, max_buffer_size=max(1, len(data)), object_pairs_hook=make_map
    )
    unpacker.feed(data)
    try:
        value = unpacker.unpack()
    except (ValueError, msgpack.UnpackException, TypeError, RecursionError, OverflowError) as error:
        if type(error) is TypeError and make_map is None:
            return unpack_first(data, _dict_by_name)
        raise BadMessage(f"malformed msgpack: {error_text(error)}") from None
    return value, data[unpacker.tell() :]


def encode(record: Record) -> bytes:
    """Encode a record."""
    return pack(to_wire(type(record))(record))


def encode_new_spec(record: Record) -> bytes:
    """
    Encode a record by msgpack's current specification, which distinguishes text and bytes. Go's library does that with
    its option C{WriteExt}.
    """
    packed: bytes = _packer_new_spec.pack(to_wire(type(record))(record))
    return packed


def decode[R: Record](record: type[R], data: bytes | memoryview, *, any_depth: bool = False) -> R:
    """
    Decode a message, and return it as an instance of the class C{record}.

    @param any_depth: see L{unpack}.
    @raise BadMessage: the data is malformed, or a value has the wrong type.
    """
    try:
        decoded: R = from_wire(record)(unpack(data, any_depth=any_depth))
    except RecursionError:  # records that contain their own class can nest without limit
        raise BadMessage("malformed msgpack: nested too deeply") from None
    return decoded


# ---- compiling ----


@cache
def to_wire(record: type[Record]) -> Callable[[Record], dict[str, Any]]:
    """
    Compile and return a function that converts a record of this class to a dict of plain values for msgpack.

    The dict's keys are sorted. A field that is marked C{OMIT_WIRE} is left out if it is empty, and one that is
    marked C{HIDE_WIRE} is always left out.
    """
    names: dict[str, object] = {"_any": _encode_untyped}
    wire_fields = sorted([f for f in fields_of(record) if not f.hide_wire], key=lambda field: field.wire.encode())
    # The generated function first builds a dict of the fields that are always written.
    always = ", ".join(
        f"{f.wire!r}: {_encoder_source(f.shape, f'r.{f.attribute}', names)}" for f in wire_fields if not f.omit_wire
    )
    omitted = [f for f in wire_fields if f.omit_wire]
    if not omitted:
        return _compile(f"def f(r): return {{{always}}}", names)
    # It then adds the other fields that are set, and sorts the keys again. Most fields count as set if their
    # value is true. A field that Consul 1.21 lacks (`newer`) is tested with `is_empty` instead, so that an explicit 0
    # in an optional field is written.
    names |= {f"_empty_{f.attribute}": f.is_empty for f in omitted if f.newer}
    is_set = [f"not _empty_{f.attribute}(r.{f.attribute})" if f.newer else f"r.{f.attribute}" for f in omitted]
    any_is_set = " or ".join(is_set)
    lines = ["def f(r):", f"    d = {{{always}}}", f"    if not ({any_is_set}): return d"]
    for f, condition in zip(omitted, is_set, strict=True):
        lines += [f"    if {condition}: d[{f.wire!r}] = {_encoder_source(f.shape, f'r.{f.attribute}', names)}"]
    return _compile("\n".join([*lines, "    return dict(sorted(d.items()))"]), names)


def compile_map_encoder(parts: Mapping[str, tuple[Shape, str]], arguments: str) -> Callable[..., dict[str, object]]:
    """
    Compile and return a function that builds one dict of plain values, with sorted keys, from several records.

    @param parts: for each key of the dict, the shape of its value and a Python expression for it, such as C{"r.name"}.
    @param arguments: the parameter list of the compiled function, such as C{"r, o"}. The expressions use these names.
    """
    names: dict[str, object] = {"_any": _encode_untyped}
    source = ", ".join(f"{key!r}: {_encoder_source(*parts[key], names)}" for key in sorted(parts, key=str.encode))
    return _compile(f"def f({arguments}): return {{{source}}}", names)


@cache
def from_wire[R: Record](record: type[R]) -> Callable[[object], R]:
    """
    Compile and return a function that converts a decoded msgpack map, whose keys and strings are bytes, to a record of
    this class. That function raises L{BadMessage} for a value of a wrong type.
    """
    names = {"_Record": record, **_names_for_decoding()}
    # Each field gives one keyword argument of the record's constructor, which looks up its value with `get`.
    arguments = [_field_decoder_source(field, names) for field in fields_of(record)]
    source = (
        "def f(d):\n"
        "    if type(d) is not dict: _bad('map', d)\n"
        "    get = d.get\n"
        f"    return _Record({', '.join(arguments)})"
    )
    return _compile(source, names)


@cache
def encoder(shape: Shape) -> Callable[[object], object]:
    """Compile and return a function that converts a value of a declared type to plain values for msgpack."""
    names: dict[str, object] = {"_any": _encode_untyped}
    return _compile(f"def f(v): return {_encoder_source(shape, 'v', names)}", names)


@cache
def decoder(shape: Shape) -> Callable[[object], Any]:
    """
    Compile and return a function that converts plain msgpack values to a declared type. Nil becomes None or an empty
    value.
    """
    names = _names_for_decoding()
    zero, decoding = _bind_constant(names, _zero_value(shape)), _decoder_source(shape, "v", names)
    return _compile(f"def f(v): return {zero} if v is None else {decoding}", names)


def _names_for_decoding() -> dict[str, object]:
    """Return the globals that generated decoders start with: the helper functions, by the names that they call."""
    names: dict[str, object] = {"_bad": _raise_wrong_type, "_any": _decode_untyped, "_list": _read_list}
    names |= {"_text": _read_string, "_bytes": _read_bytes, "_map": _read_map}
    return names | {"_number": _read_int, "_float": _read_float, "_flag": _read_bool}


def _compile(source: str, names: dict[str, object]) -> Callable[..., Any]:
    """Execute generated source with C{names} as its globals, and return the function C{f} that it defines."""
    exec(source, names)  # the source is generated only from declarations
    function = names["f"]
    assert callable(function)
    return function


def _bind_constant(names: dict[str, object], value: object) -> str:
    """
    Add a value to C{names}, the globals of generated code, and return the new name by which that code refers to it.
    """
    name = f"_v{len(names)}"
    names[name] = value
    return name


def _bind_converter[T, U](
    names: dict[str, object], compile: Callable[[type[Record]], Callable[[T], U]], record: type[Record]
) -> str:
    """
    Add the converter for a nested record class to C{names}, the globals of generated code, and return its name there.

    The converter starts as a stub, whose first call compiles the real function and replaces the stub with it.

    A record that can contain its own class is decoded through L{LazyConverter}, on purpose: that costs an extra call
    for each level of nesting. Python's stack limits how deeply a command can be nested. Servers of earlier releases
    make this extra call, so without it a leader could accept a command that is too deep for them to decode.

    @param compile: L{to_wire} or L{from_wire}.
    """

    def compile_and_convert(value: T) -> U:
        """Compile the real converter, replace this stub with it, and convert the first value."""
        needs_extra_call = compile == from_wire and _contains(record, record, visited=set())
        convert = LazyConverter(compile, record) if needs_extra_call else compile(record)
        names[name] = convert
        return convert(value)

    name = _bind_constant(names, compile_and_convert)
    return name


def _contains(record: type[Record], wanted: type[Record], visited: set[type[Record]]) -> bool:
    """
    Return whether a record of the class C{record} can contain a record of the class C{wanted}, at any depth.

    @param visited: the classes that the search has entered so far, so that it ends if classes contain each other.
    """
    visited.add(record)
    for field in fields_of(record):
        shape = field.shape
        while shape.kind in (Kind.LIST, Kind.MAP):
            shape = shape.of
        if shape.kind is Kind.RECORD and (
            shape.of is wanted or (shape.of not in visited and _contains(shape.of, wanted, visited))
        ):
            return True
    return False


def _encoder_source(shape: Shape, expression: str, names: dict[str, object]) -> str:
    """
    Return Python source that converts the value of C{expression}, whose declared type is C{shape}, to plain values.
    Functions that the source needs are added to C{names}.
    """
    if shape.kind is Kind.SCALAR or shape.kind is Kind.BYTES:
        return expression
    if shape.kind is Kind.ANY:
        return f"(None if {expression} is None else _any({expression}))"
    if shape.kind is Kind.RECORD:
        inner = _bind_converter(names, to_wire, shape.of)
        source = f"{inner}({expression})"
    elif shape.kind is Kind.LIST:
        if shape.of.kind in (Kind.SCALAR, Kind.BYTES):
            return expression  # the items are plain values already
        source = f"[{_encoder_source(shape.of, 'x', names)} for x in {expression}]"
    else:  # a map
        source = f"{{k: {_encoder_source(shape.of, 'x', names)} for k, x in sorted({expression}.items())}}"
    return f"(None if {expression} is None else {source})" if shape.optional else source


def _field_decoder_source(field: Field, names: dict[str, object]) -> str:
    """
    Return Python source for the keyword argument that decodes one field, or gives its default if it is missing or nil.
    The source is for a call of the record's constructor, where C{get} is the method C{get} of the decoded map.
    """
    default = _bind_constant(names, field.default)
    lookup = f"get({field.wire.encode()!r})"
    decoding = _decoder_source(field.shape, "v", names)
    return f"{field.attribute}=({decoding} if (v := {lookup}) is not None else {default})"


#: For each scalar type: the type of the decoded value, the conversion, and the function for all other types.
_READ = {
    str: ("bytes", "{}.decode('utf-8', 'surrogateescape')", "_text"),
    bytes: ("bytes", "{}", "_bytes"),
    int: ("int", "{}", "_number"),
    float: ("float", "{}", "_float"),
    bool: ("bool", "{}", "_flag"),
}


def _decoder_source(shape: Shape, expression: str, names: dict[str, object]) -> str:
    """
    Return Python source that converts the variable C{expression}, which is not nil, to the declared type C{shape}.
    Functions and constants that the source needs are added to C{names}.
    """
    if shape.kind in (Kind.SCALAR, Kind.BYTES):
        # Almost every value has the expected type; a function call for each would take half of the time.
        # So the source checks the type and converts inline, and calls the fallback only for other types.
        # The fallback raises BadMessage, except that it accepts an integer for a float.
        expected, conversion, fallback = _READ[shape.of if shape.kind is Kind.SCALAR else bytes]
        return f"({conversion.format(expression)} if type({expression}) is {expected} else {fallback}({expression}))"
    if shape.kind is Kind.ANY:
        return f"_any({expression})"
    if shape.kind is Kind.RECORD:
        return f"{_bind_converter(names, from_wire, shape.of)}({expression})"
    # The shape is a list or a map. An item that is nil becomes the zero value of the items' type.
    zero = _bind_constant(names, _zero_value(shape.of))
    inner = f"({_decoder_source(shape.of, 'x', names)} if x is not None else {zero})"
    if shape.kind is Kind.LIST:
        return f"tuple([{inner} for x in _list({expression})])"
    return f"{{_text(k): {inner} for k, x in _map({expression}).items()}}"


def _zero_value(shape: Shape) -> object:
    """Return the value that nil decodes to: None if the type is optional, and otherwise the type's empty value."""
    if shape.optional:
        return None
    if shape.kind is Kind.LIST:
        return ()
    if shape.kind is Kind.MAP:
        return {}
    return shape.of()


class LazyConverter[T, U]:
    """
    Compiles the function for a record when it is first used, because a program does not use all records.

    @param compile: L{to_wire} or L{from_wire}.
    """

    __slots__ = ("compile", "function", "record")

    def __init__(self, compile: Callable[[type[Record]], Callable[[T], U]], record: type[Record]) -> None:
        self.compile = compile
        self.record = record
        self.function: Callable[[T], U] | None = None

    def __call__(self, value: T) -> U:
        if self.function is None:
            self.function = self.compile(self.record)
        return self.function(value)


def _raise_wrong_type(expected: str, value: object) -> NoReturn:
    raise BadMessage(f"expected a {expected}, found {type(value).__name__}")


def _read_string(value: object) -> str:
    """Return a decoded msgpack string as text, keeping invalid UTF-8 as surrogates. Refuse any other type."""
    if type(value) is not bytes:
        _raise_wrong_type("string", value)
    return value.decode("utf-8", "surrogateescape")


def _read_bytes(value: object) -> bytes:
    return value if type(value) is bytes else _raise_wrong_type("string of bytes", value)


def _read_int(value: object) -> int:
    return value if type(value) is int else _raise_wrong_type("number", value)


def _read_float(value: object) -> float:
    return float(value) if type(value) is float or type(value) is int else _raise_wrong_type("float", value)


def _read_bool(value: object) -> bool:
    return value if type(value) is bool else _raise_wrong_type("boolean", value)


def _read_list(value: object) -> list[object]:
    return value if type(value) is list else _raise_wrong_type("list", value)


def _read_map(value: object) -> dict[object, object]:
    return value if type(value) is dict else _raise_wrong_type("map", value)


def _decode_untyped(value: object, room: int = DEPTH_MAX) -> object:
    """
    Convert a decoded msgpack value that has no declared type. Bytes become text if they are valid UTF-8, because the
    old msgpack does not distinguish the two. A value of one of msgpack's extension types raises L{BadMessage}.

    @param room: how many more levels of nesting are decoded. The rest becomes a L{DeepPart}.
    """
    if type(value) is bytes:
        try:
            return value.decode("utf-8")
        except UnicodeDecodeError:
            return value
    if type(value) in (list, dict) and not room:
        return DeepPart(DEEP_PART, deep_msgpack.pack(value, _packer))
    if type(value) is list:
        return [_decode_untyped(item, room - 1) for item in value]
    if type(value) is dict:
        return {_read_string(key): _decode_untyped(item, room - 1) for key, item in value.items()}
    if value is not None and type(value) not in (bool, int, float):
        if not room and isinstance(value, msgpack.ExtType) and value.code == DEEP_PART:  # from a typed reply
            return DeepPart(DEEP_PART, deep_msgpack.pack(unpack(value.data, any_depth=True), _packer))
        _raise_wrong_type("value that is not an extension", value)
    return value


def _encode_untyped(value: object) -> object:
    """Convert a value that has no declared type to plain values: records become dicts, and all keys are sorted."""
    if isinstance(value, Record):
        return to_wire(type(value))(value)
    if isinstance(value, list | tuple):
        return [_encode_untyped(item) for item in value]
    if isinstance(value, dict):
        return {key: _encode_untyped(item) for key, item in sorted(value.items())}
    return value
