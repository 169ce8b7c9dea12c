"""Validates integers and times in records from msgpack, whose decoders accept any integer and any bytes for them."""

from __future__ import annotations

from functools import cache

from txconsul.errors import InvalidRequest
from txconsul.language.go.time import is_time
from txconsul.records.base import Record
from txconsul.records.field_declarations import Field, Kind, fields_of


def check_integers_and_times(record: Record) -> None:
    """Raise L{InvalidRequest} if an integer or a time, at any depth, does not fit its type in Go."""
    for field in _fields_to_check(type(record)):
        value = getattr(record, field.attribute)
        if field.time:
            if value is not None and not is_time(value):
                raise InvalidRequest(f"{field.wire} is not a valid time")
            continue
        if not value or value is field.default:
            continue
        if isinstance(value, int):
            if value < 0 if field.unsigned else value >= 2**63:
                raise InvalidRequest(f"{field.wire} is out of range")
        elif isinstance(value, Record):
            check_integers_and_times(value)
        elif field.shape.kind is not Kind.SCALAR:
            for element in filter(None, value.values() if field.shape.kind is Kind.MAP else value):
                check_integers_and_times(element)


@cache
def _fields_to_check(record: type[Record]) -> tuple[Field, ...]:
    """Return the fields that have an integer, a time, a record, or a list or map of records."""
    return tuple(
        field
        for field in fields_of(record)
        if field.shape.of is int
        or field.time
        or (field.shape.of if field.shape.kind in (Kind.LIST, Kind.MAP) else field.shape).kind is Kind.RECORD
    )
