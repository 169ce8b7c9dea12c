"""
Encodes JSON in pieces, for values that are too long to be encoded at once.

Other requests are processed between two pieces. A sender that generates the pieces on demand needs only some hundred
kilobytes for any value. The pieces together equal the result of L{json.encode<txconsul.records.codec.json.encode>}.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice
from typing import Any

import msgspec

from txconsul.records.base import Record
from txconsul.records.codec.deep_msgpack import DeepPart
from txconsul.records.codec.json import PlainMap, encode, indent, to_fields
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

#: The approximate size of a piece: half a millisecond of work. It is divisible by three because of base64.
PIECE_BYTES = 48 * 1024
#: Longer lists are not estimated, but assumed to be longer than a piece.
_LIST_MAX = 1000
#: The estimate of a list ends early, if it is above a piece after such a number of items.
_WEIGHED_AT_ONCE = 32
#: How many rows are created at once.
_FEW_ROWS = 100
#: The size of a field's name with its quotes and a short value.
_FIELD_BYTES = 20
#: Shorter parts are joined. Longer ones are separate pieces, because many short items take more work than their length
#: suggests.
_JOINED_BYTES_MAX = 6 * 1024
#: The minimum estimate for a list item, which is the cost of an empty one.
_ITEM_BYTES = 40
_INDENT = b"    "
#: The types of values that L{_FIELD_BYTES} includes.
_SHORT = frozenset({int, float, bool, type(None)})


def map_rows[T, U](make: Callable[[T], U], rows: Iterable[T]) -> Iterable[U]:
    """Convert each row: a few rows to a list, many lazily."""
    try:
        if len(rows) <= _FEW_ROWS:  # type: ignore[arg-type]
            return [*map(make, rows)]
    except TypeError:  # the rows are generated themselves
        pass
    return map(make, rows)


class Members:
    """
    A map whose values are created while it is encoded.

    @param items: names and values.
    """

    def __init__(self, items: Iterable[tuple[str, object]]) -> None:
        self._items = items

    def __iter__(self) -> Iterator[tuple[str, object]]:
        return iter(self._items)


def pieces(value: object, pretty: bool = False, end: bytes = b"") -> Iterator[bytes]:
    """
    Encode a value in pieces of about L{PIECE_BYTES}; only longer strings are not split.

    @param value: see L{json.encode<txconsul.records.codec.json.encode>}. Lazy lists need no memory.
    @param pretty: whether to indent, as L{json.indent<txconsul.records.codec.json.indent>}.
    @param end: appended to the value.
    """
    pending_parts: list[bytes] = []
    pending_bytes = 0
    for part in _encode_parts(value, weigh(value), pretty, 0):
        pending_parts.append(part)
        pending_bytes += len(part)
        if pending_bytes >= _JOINED_BYTES_MAX:
            yield b"".join(pending_parts)
            pending_parts, pending_bytes = [], 0
    if pending_parts or end:
        yield b"".join(pending_parts) + end


def _encode_parts(value: object, weight: int, pretty: bool, depth: int) -> Iterator[bytes]:
    """Yield a value's JSON in parts. C{weight} is its estimated size in bytes, and C{depth} its nesting level."""
    if weight <= PIECE_BYTES or type(value) is str or not isinstance(value, (Iterable, Record)):
        data = encode(value)
        yield indent(data).replace(b"\n", b"\n" + _INDENT * depth) if pretty else data
        return
    if type(value) is bytes:
        yield b'"'
        for offset in range(0, len(value), PIECE_BYTES):
            yield encode(value[offset : offset + PIECE_BYTES])[1:-1]  # faster than the module base64
        yield b'"'
        return
    if isinstance(value, Record):
        value = to_fields(type(value))(value)
    is_plain = type(value) is PlainMap
    if isinstance(value, dict):
        value = Members(value.items())
    opening, closing = (b"{", b"}") if isinstance(value, Members) else (b"[", b"]")
    line_break = b"\n" + _INDENT * depth if pretty else b""
    item_line_break = line_break + _INDENT if pretty else b""
    item_prefix = opening + item_line_break
    for group, is_long in _plain_groups(value) if is_plain else groups(value):
        if not is_long:
            data = encode(group)
            if pretty:
                data = indent(data).replace(b"\n", line_break)
            yield item_prefix + data[1 + len(item_line_break) : -1 - len(line_break)]
        elif isinstance(group, dict):
            ((name, content),) = group.items()
            yield item_prefix + encode({name: 0})[1:-2] + b" " * pretty
            yield from _encode_parts(content, PIECE_BYTES + 1, pretty, depth + 1)
        else:
            yield item_prefix
            yield from _encode_parts(group[0], PIECE_BYTES + 1, pretty, depth + 1)
        item_prefix = b"," + item_line_break
    yield (line_break if item_prefix[:1] == b"," else opening) + closing


def groups(value: Any) -> Iterator[tuple[Any, bool]]:
    """
    Split the items of a list or map into lists or maps of about L{PIECE_BYTES}.
    @return: each group, with a flag that is true if the group is a single item above that size.
    """
    container: Callable[..., object] = dict if isinstance(value, Members) else list
    group: list[object] = []
    group_bytes = 0
    for item in value:
        item_bytes = _ITEM_BYTES + (len(item[0]) + weigh(item[1]) if container is dict else weigh(item))
        if group and group_bytes + item_bytes > PIECE_BYTES:
            yield container(group), False
            group, group_bytes = [], 0
        group.append(item)
        group_bytes += item_bytes
        if item_bytes > PIECE_BYTES:
            yield container(group), True
            group, group_bytes = [], 0
    if group:
        yield container(group), False


def _plain_groups(members: Iterable[Any]) -> Iterator[tuple[Any, bool]]:
    """L{groups} for the items of a L{PlainMap}."""
    rest = iter(members)
    while group := PlainMap(islice(rest, _LIST_MAX)):
        yield group, False


def weigh(value: object) -> int:
    """Estimate the size of a value as JSON, in bytes. For a lazy or long one, the result is just above a piece."""
    return _weighers[type(value)](value)


def weigh_whole(value: object) -> int:
    """Estimate the size of a value as L{weigh} does, but that of a long list or map from some of its items."""
    if not isinstance(value, (list, tuple, dict)) or len(value) <= _WEIGHED_AT_ONCE:
        return weigh(value)
    step = len(value) // _WEIGHED_AT_ONCE
    some = [*islice(value.items(), _WEIGHED_AT_ONCE)] if isinstance(value, dict) else value[::step]
    return sum(_ITEM_BYTES + weigh(item) for item in some) * len(value) // len(some)


#: Estimates the values of one type.
_Weigher = Callable[[Any], int]


class _Weighers(dict[type, _Weigher]):
    """By the type of a value, the function that estimates it. New types are added when they occur."""

    def __missing__(self, kind: type) -> _Weigher:
        weigher = (
            _compile_estimator(kind)
            if issubclass(kind, Record)
            else _weigh_lazy
            if issubclass(kind, Iterable)
            else _weigh_scalar
        )
        self[kind] = weigher
        return weigher


def _weigh_scalar(value: object) -> int:
    return _FIELD_BYTES


def _weigh_lazy(value: object) -> int:
    return PIECE_BYTES + 1


def _weigh_map(value: dict[object, object]) -> int:
    if len(value) > _LIST_MAX:
        return PIECE_BYTES + 1
    estimated_bytes = _FIELD_BYTES * len(value)
    for item in value.values():
        if type(item) not in _SHORT:
            estimated_bytes += _weighers[type(item)](item)
    return estimated_bytes


def _weigh_list(values: Collection[object]) -> int:
    if len(values) > _LIST_MAX:
        return PIECE_BYTES + 1
    estimated_bytes = 0
    if len(values) <= _WEIGHED_AT_ONCE:
        for item in values:
            estimated_bytes += _weighers[type(item)](item)
        return estimated_bytes
    item_types = {*map(type, values)}
    item_sizes = map(_weighers[item_types.pop()] if len(item_types) == 1 else weigh, values)
    for _ in range(0, len(values), _WEIGHED_AT_ONCE):
        estimated_bytes += sum(islice(item_sizes, _WEIGHED_AT_ONCE))
        if estimated_bytes > PIECE_BYTES:
            break
    return estimated_bytes


_weighers = _Weighers(
    {
        str: len,
        bytes: len,
        list: _weigh_list,
        tuple: _weigh_list,
        dict: _weigh_map,
        PlainMap: lambda value: _ITEM_BYTES * len(value),
        DeepPart: lambda value: len(value.data),
        msgspec.Raw: lambda value: len(memoryview(value)),
    }
)


def _compile_estimator(record: type[Record]) -> _Weigher:
    """Compile a function that estimates the encoded size of a record of this class, from its declared fields."""
    fields = [field for field in fields_of(record) if not field.hide_json]
    namespace: dict[str, object] = {"_weighers": _weighers} | {f"_{field.attribute}": field.default for field in fields}
    parts = [str(_FIELD_BYTES * len(fields)), *filter(None, map(_size_expression, fields))]
    exec(f"def f(r): return {' + '.join(parts)}", namespace)  # the source is generated only from declarations
    compiled = namespace["f"]
    assert callable(compiled)
    return compiled


def _fixed_size(shape: Shape) -> int:
    """The estimate for a record that has only scalars; 0 for other types."""
    fields = fields_of(shape.of) if shape.kind is Kind.RECORD else ()
    return _FIELD_BYTES * len(fields) if all(field.shape.kind is Kind.SCALAR for field in fields) else 0


def _size_expression(field: Field) -> str:
    """Return Python source that estimates the size of a field of the record C{r}; empty for a usually short field."""
    kind, item_shape, _ = field.shape
    value = f"r.{field.attribute}"
    if kind is Kind.SCALAR:
        return ""
    if kind is Kind.BYTES:
        return f"(len({value}) if {value} else 0)"
    if kind in (Kind.LIST, Kind.MAP) and item_shape.kind is Kind.SCALAR:
        return f"(len({value}) * {_FIELD_BYTES} if {value} else 0)"
    if size := _fixed_size(field.shape):
        return f"(0 if {value} == _{field.attribute} else {size})"
    if kind in (Kind.LIST, Kind.MAP) and (size := _fixed_size(item_shape)):
        return f"(len({value}) * {_FIELD_BYTES + size} if {value} else 0)"
    empty = f"{value} == _{field.attribute}" if kind is Kind.RECORD and field.default is not None else f"not {value}"
    return f"(0 if {empty} else _weighers[type({value})]({value}))"
