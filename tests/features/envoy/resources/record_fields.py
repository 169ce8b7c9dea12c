"""The fields of records at any depth, and their places in JSON."""

from collections.abc import Iterator
from typing import Any, NamedTuple, get_args, get_origin

from msgspec.structs import fields

from tests.features.envoy.resources.example_entries import Entry
from txconsul.records.base import Record

#: The fields that identify an entry, and those that the servers write.
NOT_SETTINGS = ("Kind", "Name", "CreateIndex", "ModifyIndex", "Hash", "Status")
#: The keys and indexes that lead to an object in an entry.
Place = tuple[str | int, ...]


class Field(NamedTuple):
    """
    A field that contains no others.

    @ivar steps: the names from the entry to it, each with C{tuple} or C{dict} if it has several values.
    @ivar types: those in its annotation.
    """

    steps: tuple[tuple[str, type | None], ...]
    types: tuple[object, ...]

    @property
    def path(self) -> str:
        """Such as C{Routes.Match.HTTP.Methods}."""
        return ".".join(name for name, _ in self.steps)


def types_in(annotation: object) -> Iterator[object]:
    """Yield all parts of an annotation."""
    yield get_origin(annotation) or annotation
    for argument in get_args(annotation):
        yield from types_in(argument)


def fields_of(record: type[Record], steps: tuple[tuple[str, type | None], ...] = ()) -> Iterator[Field]:
    """Yield the fields of a record, at any depth."""
    for field in fields(record):
        types = tuple(types_in(field.type))
        here = (*steps, (field.encode_name, next((one for one in (tuple, dict) if one in types), None)))
        inner = next((one for one in types if isinstance(one, type) and issubclass(one, Record)), None)
        if not steps and field.encode_name in NOT_SETTINGS:
            continue
        if inner is not None and fields(inner):
            yield from fields_of(inner, here)
        else:
            yield Field(here, types)


def places(value: Entry, steps: tuple[tuple[str, type | None], ...]) -> list[Place]:
    """Return the places of the objects that have a field. They may be missing, except in lists and maps."""
    if len(steps) == 1:
        return [()]
    name, container = steps[0]
    inner = value.get(name, {})
    if container is None:
        return [(name, *rest) for rest in places(inner, steps[1:])]
    items = inner.items() if isinstance(inner, dict) else enumerate(inner)
    return [(name, key, *rest) for key, item in items for rest in places(item, steps[1:])]


def object_at(value: Any, place: Place) -> Any:
    """Return an object in an entry, which is added if it is missing."""
    for key in place:
        value = value[key] if isinstance(key, int) else value.setdefault(key, {})
    return value
