"""Typed values from the string values of keys, by the rules of L{msgspec}."""

from __future__ import annotations

import json
from collections.abc import Mapping
from types import UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

import msgspec


def from_string(text: str, kind: object) -> object:
    """
    Convert one key's value to the type C{kind}. Values of types that are not simple are JSON.

    @raise msgspec.ValidationError: the string is not of this type.

    >>> from_string("8", int), from_string("8", str), from_string("[8]", list[int]), from_string("true", bool)
    (8, '8', [8], True)
    """
    return msgspec.convert(_string_or_json(text, kind), kind, strict=False)


def from_strings(strings: Mapping[str, str], kind: object) -> object:
    """
    Convert keys, by their names, to the type C{kind}. Slashes in a name lead to inner fields, but not in a C{dict}.

    @raise msgspec.ValidationError: a string is not of its field's type, or a field without a default is missing.

    >>> from_strings({"a": "1", "b/c": "2"}, dict[str, int])
    {'a': 1, 'b/c': 2}
    """
    return msgspec.convert(_nest(strings, kind), kind, strict=False)


def field_names(kind: object) -> list[str]:
    """The names of the keys or folders that L{from_strings} reads for this type; none for a C{dict}."""
    kind = _without_none(kind)
    return [] if dict in (kind, get_origin(kind)) else list(_fields(kind))


def _without_none(kind: object) -> object:
    if isinstance(kind, UnionType) or get_origin(kind) is Union:
        return next(item for item in get_args(kind) if item is not type(None))
    return kind


def _string_or_json(text: str, kind: object) -> object:
    """What L{msgspec.convert} can convert: the string itself if it can, else the JSON in it."""
    try:
        msgspec.convert(text, kind, strict=False)
        return text
    except msgspec.ValidationError:
        pass
    try:
        return json.loads(text.removeprefix("\ufeff"))  # editors of some systems write this mark
    except ValueError:
        return text


def _nest(strings: Mapping[str, str], kind: object) -> dict[str, object]:
    kind = _without_none(kind)
    if dict in (kind, get_origin(kind)):
        value = arguments[1] if len(arguments := get_args(kind)) > 1 else Any
        return {name: _string_or_json(text, value) for name, text in strings.items()}
    kinds = _fields(kind)
    fields, inner = {}, dict[str, dict[str, str]]()
    for name, text in strings.items():
        first, slash, rest = name.partition("/")
        if slash:
            inner.setdefault(first, {})[rest] = text
        else:
            fields[name] = _string_or_json(text, kinds.get(name, Any))
    return fields | {name: _nest(below, kinds.get(name, dict)) for name, below in inner.items()}


def _fields(kind: object) -> dict[str, object]:
    """The types of the fields, by their names in data."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return {field.encode_name: field.type for field in msgspec.structs.fields(kind)}
    return get_type_hints(kind)
