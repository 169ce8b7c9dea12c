"""
Reads the declaration of a record class: names, types and annotations of its fields.

Both codecs compile their functions from this. A L{Shape} describes a type; C{optional} means that nil differs from the
zero value.
"""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping
from enum import Enum
from functools import cache
from typing import Any, NamedTuple

import msgspec

from txconsul.records.base import (
    DURATION_INPUT,
    DURATION_TEXT,
    HIDE_JSON,
    HIDE_WIRE,
    LOWER_JSON,
    NEWER,
    OMIT_JSON,
    OMIT_WIRE,
    TEXT,
    TIME,
    UINT,
    Record,
)


class Kind(Enum):
    """The kinds of types that are encoded differently."""

    SCALAR = "scalar"  # bool, int, float, str: written unchanged
    BYTES = "bytes"
    RECORD = "record"
    LIST = "list"
    MAP = "map"
    ANY = "any"

    __hash__ = object.__hash__  # shapes are keys, and an enum's own hash runs Python code


class Shape(NamedTuple):
    """@ivar of: the record class, the shape of a list's or map's values, or the scalar type."""

    kind: Kind
    of: Any
    optional: bool


class Field(NamedTuple):
    """One field: its attribute, its name on the wire, its shape, its annotations and its default."""

    attribute: str
    wire: str
    shape: Shape
    omit_json: bool
    omit_wire: bool
    text: bool
    time: bool
    unsigned: bool
    hide_json: bool
    hide_wire: bool
    duration_text: bool
    duration_input: bool
    default: Any
    lower_json: bool
    newer: bool

    @property
    def json(self) -> str:
        """The field's name in JSON."""
        return self.wire[0].lower() + self.wire[1:] if self.lower_json else self.wire

    def is_empty(self, value: Any) -> bool:
        """Whether a value sets nothing: it is the default, an empty list or map, or a record with only such values."""
        if value == self.default:
            return True
        if self.shape.kind is Kind.RECORD:
            return all(field.is_empty(getattr(value, field.attribute)) for field in fields_of(self.shape.of))
        return self.shape.kind is not Kind.SCALAR and not value


@cache
def fields_of(record: type[Record]) -> tuple[Field, ...]:
    """
    The fields of a record class in their declared order.

    @raise TypeError: a field has an unsupported type.
    """
    fields = []
    for info in msgspec.structs.fields(record):
        markers: tuple[object, ...] = ()
        hint = info.type
        if typing.get_origin(hint) is typing.Annotated:
            hint, *extra = typing.get_args(hint)
            markers = tuple(extra)
        default = info.default
        if default is msgspec.NODEFAULT and info.default_factory is not msgspec.NODEFAULT:
            default = info.default_factory()  # type: ignore[operator,unused-ignore]
        fields.append(
            Field(
                info.name,
                info.encode_name,
                _shape(hint, f"{record.__name__}.{info.name}"),
                OMIT_JSON in markers or NEWER in markers,
                OMIT_WIRE in markers or NEWER in markers,
                TEXT in markers,
                TIME in markers,
                UINT in markers,
                HIDE_JSON in markers,
                HIDE_WIRE in markers,
                DURATION_TEXT in markers,
                DURATION_INPUT in markers or DURATION_TEXT in markers,
                default,
                LOWER_JSON in markers,
                NEWER in markers,
            )
        )
    return tuple(fields)


def _shape(hint: object, where: str) -> Shape:
    optional = False
    if isinstance(hint, typing.TypeAliasType if hasattr(typing, "TypeAliasType") else ()):
        hint = hint.__value__
    if typing.get_origin(hint) in (typing.Union, types.UnionType):
        non_none_types = [arg for arg in typing.get_args(hint) if arg is not type(None)]
        optional = len(non_none_types) < len(typing.get_args(hint))
        if len(non_none_types) != 1:
            raise TypeError(f"{where}: a union of several types")
        hint = non_none_types[0]
    if typing.get_origin(hint) is typing.Annotated:
        hint = typing.get_args(hint)[0]
    origin = typing.get_origin(hint) or hint
    if origin is Any:
        return Shape(Kind.ANY, None, True)
    if origin is bytes:
        return Shape(Kind.BYTES, bytes, optional)
    if origin in (bool, int, float, str):
        return Shape(Kind.SCALAR, origin, optional)
    if origin is tuple:
        return Shape(Kind.LIST, _shape(typing.get_args(hint)[0], where), optional)
    if origin in (dict, Mapping):
        return Shape(Kind.MAP, _shape(typing.get_args(hint)[1], where), optional)
    if isinstance(origin, type) and issubclass(origin, msgspec.Struct):
        return Shape(Kind.RECORD, origin, optional)
    raise TypeError(f"{where}: unsupported type {hint!r}")
