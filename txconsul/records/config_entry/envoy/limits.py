"""Lowers the limits and counts of config entries to their 32 bits. Operators write larger ones for "no limit"."""

from __future__ import annotations

from functools import cache

from msgspec.structs import replace

from txconsul.records.base import Record
from txconsul.records.field_declarations import Field, Kind, fields_of

_LIMIT_MAX = 2**32 - 1
#: A lower value would change the meaning of other numbers, such as a status code.
_LIMITS = frozenset(
    {"MaxConnections", "MaxPendingRequests", "MaxConcurrentRequests", "NumRetries", "ChoiceCount"}
    | {"MaxFailures", "Consecutive5xx", "ConsecutiveGatewayFailure"}
)


def lower_limits[R: Record](record: R) -> R:
    """Return the record with each limit or count, at any depth, lowered to at most L{_LIMIT_MAX}."""
    changes: dict[str, object] = {}
    for field in _fields_with_limits(type(record)):
        old = new = getattr(record, field.attribute)
        if isinstance(old, Record):
            new = lower_limits(old)
        elif isinstance(old, int):
            new = min(old, _LIMIT_MAX)
        elif old:
            new = tuple([element and lower_limits(element) for element in old])
        if new is not old:
            changes[field.attribute] = new
    return replace(record, **changes) if changes else record


@cache
def _fields_with_limits(record: type[Record]) -> tuple[Field, ...]:
    """Return the fields that are a limit, or that have one in a record or a list of records."""

    def has_limit(field: Field) -> bool:
        shape = field.shape.of if field.shape.kind is Kind.LIST else field.shape
        if shape.kind is Kind.RECORD:
            return bool(_fields_with_limits(shape.of))
        return field.unsigned and field.wire in _LIMITS

    return tuple(filter(has_limit, fields_of(record)))
