"""The form in which the fields of files and of stored objects are compared."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from txconsul.cli.objects.differences import as_json
from txconsul.records.acl.requests import HIDDEN
from txconsul.records.base import Record
from txconsul.records.codec.json import encode
from txconsul.records.field_declarations import Kind
from txconsul.records.weak_decode import fields_by_name

#: The fields that servers set.
_OF_SERVERS = frozenset({"CreateIndex", "ModifyIndex", "Hash", "ID", "Status"})


def content_of(record: Record, *without: str) -> dict[str, Any]:
    """
    Return the fields of a record as JSON values, except those that servers set.

    Fields with their default are left out, so that a new field in a later release changes no checksum.
    """
    fields = _given(record, json.loads(encode(record)))
    return {name: value for name, value in fields.items() if name not in _OF_SERVERS and name not in without}


def _given(value: object, encoded: Any) -> Any:
    """Return the JSON form of a value without the fields that have their default, at any depth."""
    if isinstance(value, tuple):
        return [_given(*pair) for pair in zip(value, encoded, strict=True)]
    if isinstance(value, dict):
        return {name: _given(value.get(name), inner) for name, inner in encoded.items()}
    if not isinstance(value, Record):
        return encoded
    fields, given = fields_by_name(type(value)), {}
    for name, inner in encoded.items():
        field = fields[name.lower()]
        if (attribute := getattr(value, field.attribute)) != field.default:
            inner = _given(attribute, inner)
            if inner not in ([], {}) or (field.shape.optional and field.shape.kind is Kind.RECORD):
                given[name] = inner
    return given


def in_order(values: Iterable[Any]) -> list[Any]:
    """Sort JSON values whose order has no meaning."""
    return sorted(values, key=as_json)


def with_hidden_values(stored: Any, wanted: Any) -> Any:
    """Return a stored value with the wanted secrets in place of those that the server hides."""
    if isinstance(stored, dict) and isinstance(wanted, dict):
        return {name: with_hidden_values(value, wanted.get(name)) for name, value in stored.items()}
    if isinstance(stored, list) and isinstance(wanted, list) and len(stored) == len(wanted):
        return list(map(with_hidden_values, stored, wanted, strict=False))
    return wanted if stored == HIDDEN and wanted else stored
