"""
Convert service and check definitions between the format of configuration files and records.

Configuration keys are the attributes of the records, with a few exceptions below. Keys without a field are ignored.

Source: Consul's service and health check configuration references.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from txconsul.language.duration import format_duration, parse_duration
from txconsul.records.base import Record
from txconsul.records.catalog.services import CheckType, Weights
from txconsul.records.field_declarations import Kind, Shape, fields_of

#: The default size of a check's output for definitions in files, whatever C{check_output_max_size} is.
OUTPUT_SIZE_MAX = 4096

#: Keys that differ from the attribute.
_KEYS = {"h2_ping": "h2ping", "h2_ping_use_tls": "h2ping_use_tls", "script_args": "args"}


def key_of(record: type[Record], attribute: str) -> str:
    """Return the key of a field in a file."""
    return "id" if record is CheckType and attribute == "check_id" else _KEYS.get(attribute, attribute)


def from_configuration[R: Record](record: type[R], values: Mapping[str, object]) -> R:
    """Convert the definition of a file, which the configuration parser has validated."""
    fields = {}
    for field in fields_of(record):
        value = values.get(key_of(record, field.attribute))
        if value is not None:
            fields[field.attribute] = (
                parse_duration(value)
                if field.duration_input and isinstance(value, str)
                else _from_file_value(field.shape, value)
            )
    if issubclass(record, CheckType):
        fields.setdefault("output_max_size", OUTPUT_SIZE_MAX)
        fields.setdefault("h2_ping_use_tls", bool(fields.get("h2_ping")))
    if record is Weights:  # if only one of them is given, the other is 1, unlike in the HTTP API
        fields = {"passing": 1, "warning": 1, **fields}
    return record(**fields)


def _from_file_value(shape: Shape, value: Any) -> object:
    if shape.kind is Kind.RECORD:
        return from_configuration(shape.of, value)
    if shape.kind is Kind.LIST:
        return tuple([_from_file_value(shape.of, item) for item in value])
    if shape.kind is Kind.MAP:
        return {name: _from_file_value(shape.of, item) for name, item in value.items()}
    return value


def to_configuration(record: Record) -> dict[str, object]:
    """Convert a record to the format of a file, without empty values."""
    values = {}
    for field in fields_of(type(record)):
        value = getattr(record, field.attribute)
        if value != field.default or type(record) is Weights:
            converted = format_duration(value) if field.duration_input else _to_file_value(value)
            values[key_of(type(record), field.attribute)] = converted
    return values


def _to_file_value(value: object) -> object:
    if isinstance(value, Record):
        return to_configuration(value)
    if isinstance(value, tuple):
        return [_to_file_value(item) for item in value]
    if isinstance(value, Mapping):
        return {name: _to_file_value(item) for name, item in value.items()}
    return value
