"""Finds what a config entry sets that Consul 1.21 does not know."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache

from txconsul.records.base import Record
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of


def newer_settings(entry: ConfigEntry) -> Iterator[str]:
    """Yield a name for each: the kind, the path of a field with the mark C{NEWER} that is not empty, or a value."""
    if entry.IS_NEWER:
        yield f"The kind {entry.KIND}"
    yield from _newer_fields(entry, "")
    yield from entry.newer_values()


def _newer_fields(value: object, path: str) -> Iterator[str]:
    if isinstance(value, Record):
        for field in _fields_to_search(type(value)):
            field_value = getattr(value, field.attribute)
            if not field.newer:
                yield from _newer_fields(field_value, f"{path}{field.wire}.")
            elif not field.is_empty(field_value):
                yield path + field.wire
    elif isinstance(value, tuple | dict):
        for element in value.values() if isinstance(value, dict) else value:
            yield from _newer_fields(element, path)


@cache
def _fields_to_search(record: type[Record]) -> tuple[Field, ...]:
    """The newer fields, and those that may contain one. Others are skipped, since they may be long lists."""
    return tuple(field for field in fields_of(record) if field.newer or _has_newer_field(field.shape, frozenset()))


def _has_newer_field(shape: Shape, outer: frozenset[type[Record]]) -> bool:
    """@param outer: the records that contain this shape. A record may contain one of its own class."""
    if shape.kind in (Kind.LIST, Kind.MAP):
        return _has_newer_field(shape.of, outer)
    if shape.kind is not Kind.RECORD or shape.of in outer:
        return False
    return any(field.newer or _has_newer_field(field.shape, outer | {shape.of}) for field in fields_of(shape.of))
