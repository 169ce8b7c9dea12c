"""Copies the fields of records to a record of another class, by their declarations, so that none is forgotten."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from txconsul.records.base import Record


class FieldsOf(NamedTuple):
    """
    A record to copy from.

    @ivar prefix: one of the two records has it before some names, as in C{node_meta} for C{meta}.
    @ivar without: the fields that are not copied, separated by spaces.
    """

    record: type[Record]
    prefix: str = ""
    without: str = ""


def copier[R: Record](target: type[R], *sources: FieldsOf, given: str = "") -> Callable[..., R]:
    """
    Compile a function that takes one record of each source, and returns a C{target} with their fields.

    @param given: fields of the target that the function takes as keywords instead, separated by spaces.
    @raise TypeError: a field has no place in the target, or the same one as another field.
    """
    places = target.__struct_fields__
    expressions: dict[str, str] = {}
    for number, (record, prefix, without) in enumerate(sources):
        for name in sorted(set(record.__struct_fields__) ^ set(without.split())):
            place = next((one for one in (prefix + name, name, name.removeprefix(prefix)) if one in places), None)
            if place is None or place in expressions or name not in record.__struct_fields__:
                raise TypeError(f"{record.__name__}.{name} has no place in {target.__name__}")
            expressions[place] = f"_{number}.{name}"
    expressions |= {name: name for name in given.split()}
    # Positional arguments are faster.
    positional: tuple[str, ...] = target.__match_args__ if expressions.keys() == set(target.__match_args__) else ()
    arguments = [expressions[name] for name in positional] or [f"{name}={value}" for name, value in expressions.items()]
    parameters = [f"_{number}" for number in range(len(sources))] + (["*", *given.split()] if given else [])
    namespace: dict[str, Any] = {"_target": target}
    exec(f"def copy({', '.join(parameters)}): return _target({', '.join(arguments)})", namespace)
    copy: Callable[..., R] = namespace["copy"]
    return copy
