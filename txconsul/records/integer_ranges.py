"""Validates the integers in records from msgpack, whose decoders do not distinguish Go's int64 from its uint64."""

from __future__ import annotations

from functools import cache

from txconsul.errors import InvalidRequest
from txconsul.records.base import Record
from txconsul.records.field_declarations import Field, Kind, fields_of


def check_integers(record: Record) -> None:
    """Raise L{InvalidRequest} if an integer field, at any depth, does not fit its type in Go."""
    for field in _fields_to_check(type(record)):
        value = getattr(record, field.attribute)
        if not value or value is field.default:
            continue
        if isinstance(value, int):
            if value < 0 if field.unsigned else value >= 2**63:
                raise InvalidRequest(f"{field.wire} is out of range")
        elif isinstance(value, Record):
            check_integers(value)
        elif field.shape.kind is not Kind.SCALAR:
            for element in filter(None, value.values() if field.shape.kind is Kind.MAP else value):
                check_integers(element)


@cache
def _fields_to_check(record: type[Record]) -> tuple[Field, ...]:
    """Return the fields that have an integer, a record, or a list or map of records."""
    return tuple(
        field
        for field in fields_of(record)
        if field.shape.of is int
        or (field.shape.of if field.shape.kind in (Kind.LIST, Kind.MAP) else field.shape).kind is Kind.RECORD
    )
