"""Hypothesis strategies for records, derived from their declarations."""

from functools import cache
from typing import Any

from hypothesis import strategies as st

from txconsul.language.duration import MILLISECOND
from txconsul.language.go.time import pack_time
from txconsul.records.base import Record
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of
from txconsul.records.peering import STATES, Peering

_WORDS = st.text(st.characters(codec="utf-8"), max_size=6)
_BYTES = st.binary(max_size=6)
_SCALARS: dict[type, st.SearchStrategy[Any]] = {
    bool: st.booleans(),
    str: _WORDS,
    float: st.floats(allow_nan=False),
    int: st.integers(-(2**63), 2**63 - 1),
}
#: Values for fields without a declared type. Strings and bytes are the same in msgpack.
_ANY = st.none() | st.booleans() | st.integers(0, 2**32) | _WORDS | st.lists(_WORDS, max_size=2)


@cache
def records(record: type[Record], depth: int = 3) -> st.SearchStrategy[Any]:
    """
    Return a strategy for records of a class.

    @param depth: the depth to which lists and optional records are filled.
    """
    if record is ConfigEntry:  # of any kind
        return st.one_of([records(kind, depth) for kind in KINDS.values()])
    fields = {field.attribute: _field(field, depth) for field in fields_of(record)}
    if record is Peering:  # a number that has a name
        fields["state"] = st.integers(0, len(STATES) - 1)
    return st.builds(record, **fields)


def _field(field: Field, depth: int) -> st.SearchStrategy[Any]:
    default = st.just(field.default)
    if field.hide_wire:
        return default
    values = default | _shape(field.shape, depth, field)
    # the decoder of users' input drops the empty values of such a field
    return values.map(lambda value: field.default if field.is_empty(value) else value) if field.newer else values


def _shape(shape: Shape, depth: int, field: Field) -> st.SearchStrategy[Any]:
    if shape.kind is Kind.RECORD and depth == 0:
        return st.none() if shape.optional else st.just(shape.of())
    found = _plain(shape, depth, field)
    # nil is only kept where it is declared; otherwise it cannot be distinguished from the zero value
    return st.none() | found if shape.optional else found


def _plain(shape: Shape, depth: int, field: Field) -> st.SearchStrategy[Any]:
    if shape.kind is Kind.ANY:
        return _ANY
    if shape.kind is Kind.BYTES:
        return st.integers(0, 2**60).map(pack_time) if field.time else _BYTES
    if field.duration_input:
        # values between 0 and a millisecond are refused
        return st.integers(-(2**63), 0) | st.integers(MILLISECOND, 2**63 - 1)
    if shape.kind is Kind.SCALAR:
        return st.integers(0, 2**64 - 1) if field.unsigned else _SCALARS[shape.of]
    if shape.kind is Kind.RECORD:
        return records(shape.of, depth - 1)
    inner = _shape(shape.of, depth, field)
    if shape.kind is Kind.LIST:
        return st.lists(inner, max_size=2).map(tuple)
    return st.dictionaries(_WORDS, inner, max_size=2)
