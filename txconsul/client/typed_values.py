"""Typed values from the texts of keys, by the rules of L{msgspec}."""

from __future__ import annotations

import json
from collections.abc import Mapping
from types import UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

import msgspec


def of_text(text: str, kind: object) -> object:
    """
    The value of one key: for most types as text, for others as JSON.

    @raise msgspec.ValidationError: the text is not of this type.

    >>> of_text("8", int), of_text("8", str), of_text("[8]", list[int]), of_text("true", bool)
    (8, '8', [8], True)
    """
    return msgspec.convert(_plain(text, kind), kind, strict=False)


def of_texts(texts: Mapping[str, str], kind: object) -> object:
    """
    The values of several keys, by their names. Slashes in a name lead to inner fields, but not in a C{dict}.

    @raise msgspec.ValidationError: a string is not of its field's type, or a field without a default is missing.

    >>> of_texts({"a": "1", "b/c": "2"}, dict[str, int])
    {'a': 1, 'b/c': 2}
    """
    return msgspec.convert(_object(texts, kind), kind, strict=False)


def field_names(kind: object) -> list[str]:
    """The names of the keys or folders that L{of_texts} reads for this type; none for a C{dict}."""
    kind = _without_none(kind)
    return [] if dict in (kind, get_origin(kind)) else list(_fields(kind))


def _without_none(kind: object) -> object:
    if isinstance(kind, UnionType) or get_origin(kind) is Union:
        return next(item for item in get_args(kind) if item is not type(None))
    return kind


def _plain(text: str, kind: object) -> object:
    """What L{msgspec.convert} can convert: the text itself if it can, else the JSON in it."""
    try:
        msgspec.convert(text, kind, strict=False)
        return text
    except msgspec.ValidationError:
        pass
    try:
        return json.loads(text.removeprefix("\ufeff"))  # editors of some systems write this mark
    except ValueError:
        return text


def _object(texts: Mapping[str, str], kind: object) -> dict[str, object]:
    kind = _without_none(kind)
    if dict in (kind, get_origin(kind)):
        value = arguments[1] if len(arguments := get_args(kind)) > 1 else Any
        return {name: _plain(text, value) for name, text in texts.items()}
    kinds = _fields(kind)
    fields, inner = {}, dict[str, dict[str, str]]()
    for name, text in texts.items():
        first, slash, rest = name.partition("/")
        if slash:
            inner.setdefault(first, {})[rest] = text
        else:
            fields[name] = _plain(text, kinds.get(name, Any))
    return fields | {name: _object(below, kinds.get(name, dict)) for name, below in inner.items()}


def _fields(kind: object) -> dict[str, object]:
    """The types of the fields, by their names in data."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return {field.encode_name: field.type for field in msgspec.structs.fields(kind)}
    return get_type_hints(kind)
