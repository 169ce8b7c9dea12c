"""Converts a record of any size to the values of its JSON, in short steps."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import batched
from typing import Any

import msgspec

from txconsul.basics.steps import Steps
from txconsul.records.base import Record
from txconsul.records.codec import json
from txconsul.records.codec.deep_msgpack import DeepPart

#: A longer value is converted in parts.
STEP_BYTES = 32 << 10
#: Into how many parts a long list or map is divided. Those that are still long are divided again.
_PARTS = 16

_pack = msgspec.msgpack.Encoder().encode


def size_of(value: object) -> int:
    """Return about how many bytes a value has. That takes a small part of the time of its conversion."""
    try:
        return len(_pack(value))
    except UnicodeEncodeError:  # it has a text that is not UTF-8; taking it for long is safe
        return STEP_BYTES + 1


def plain_value(value: Any) -> Steps[Any]:
    """Return what decoding a value's JSON would. @raise RecursionError: it is nested too deeply."""
    if isinstance(value, DeepPart):
        raise RecursionError
    if not isinstance(value, (Record, dict, list, tuple)) or size_of(value) <= STEP_BYTES:
        return msgspec.json.decode(json.encode(value))
    yield
    if isinstance(value, Record):
        value = json.to_fields(type(value))(value)
    return (yield from _plain_map(value) if isinstance(value, dict) else _plain_list(value))


def _plain_map(value: dict[Any, Any]) -> Steps[dict[str, Any]]:
    if len(value) == 1:
        (name,) = msgspec.json.decode(json.encode(dict.fromkeys(value)))
        return {name: (yield from plain_value(*value.values()))}
    fields: dict[str, Any] = {}
    for members in batched(value.items(), len(value) // _PARTS or 1, strict=False):
        fields |= yield from plain_value(dict(members))
        yield
    return fields


def _plain_list(value: Sequence[Any]) -> Steps[list[Any]]:
    if len(value) == 1:
        return [(yield from plain_value(value[0]))]
    items: list[Any] = []
    for part in batched(value, len(value) // _PARTS or 1, strict=False):
        items += yield from plain_value(part)
        yield
    return items
