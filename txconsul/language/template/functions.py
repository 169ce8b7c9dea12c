"""
Go's predefined template functions.

Source: the documentation of Go's package text/template.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from txconsul.language.go.printf import plain, sprint, sprintf


class BadTemplate(ValueError):
    """The template is invalid, or a function has invalid arguments."""


def is_true(value: object) -> bool:
    """Return whether a value is not empty. C{false}, 0, nil, and empty strings and lists are empty."""
    return bool(value) if value is None or isinstance(value, bool | int | float | str | list) else True


def arguments(name: str, number: int, more: bool = False) -> Callable[[Callable[..., object]], Callable[..., object]]:
    """Decorate a template function: check that it gets this number of arguments, or C{more}."""

    def decorate(function: Callable[..., object]) -> Callable[..., object]:
        def call(*args: object) -> object:
            if len(args) < number or (len(args) > number and not more):
                least = "at least " if more else ""
                raise BadTemplate(f"wrong number of args for {name}: want {least}{number} got {len(args)}")
            return function(*args)

        return call

    return decorate


def _equal(first: object, *others: object) -> bool:
    if not others:
        raise BadTemplate("missing argument for comparison")
    for other in others:
        _require_comparable(first, other)
    return first in others


def _require_comparable(first: object, second: object) -> bool:
    """@raise BadTemplate: the values have different types, or their type has no order."""
    kinds = [bool if isinstance(value, bool) else type(value) for value in (first, second)]
    if kinds[0] is not kinds[1] or kinds[0] not in (bool, int, float, str):
        raise BadTemplate("incompatible types for comparison")
    return True


def _less(first: Any, second: object) -> bool:
    if isinstance(first, bool):
        raise BadTemplate("invalid type for comparison")
    return _require_comparable(first, second) and bool(first < second)


def _length(value: object) -> int:
    if isinstance(value, str):
        return len(value.encode("utf-8", "surrogateescape"))
    if isinstance(value, list):
        return len(value)
    raise BadTemplate(f"len of {plain(value)}")


def _index(value: object, *places: object) -> object:
    for place in places:
        if not isinstance(value, list):
            raise BadTemplate("can't index item that is not a list")
        if type(place) is not int or not 0 <= place < len(value):
            raise BadTemplate(f"index out of range: {plain(place)}")
        value = value[place]
    return value


def _slice(value: object, *places: object) -> object:
    if not isinstance(value, str | list) or len(places) > 2:
        raise BadTemplate("can't slice this")
    start = places[0] if places else 0
    end = places[1] if len(places) > 1 else len(value)
    if type(start) is not int or type(end) is not int or not 0 <= start <= end <= len(value):
        raise BadTemplate(f"index out of range: {plain(start)}:{plain(end)}")
    return value[start:end]


def _printf(form: object, *values: object) -> str:
    if not isinstance(form, str):
        raise BadTemplate("printf needs a format")
    return sprintf(form, values)


def _println(*values: object) -> str:
    return " ".join(map(plain, values)) + "\n"


BUILTINS: Mapping[str, Callable[..., object]] = {
    "eq": arguments("eq", 1, more=True)(_equal),
    "ne": arguments("ne", 2)(lambda first, second: not _equal(first, second)),
    "lt": arguments("lt", 2)(_less),
    "le": arguments("le", 2)(lambda first, second: _less(first, second) or first == second),
    "gt": arguments("gt", 2)(lambda first, second: not _less(first, second) and first != second),
    "ge": arguments("ge", 2)(lambda first, second: not _less(first, second)),
    "not": arguments("not", 1)(lambda value: not is_true(value)),
    "len": arguments("len", 1)(_length),
    "index": arguments("index", 1, more=True)(_index),
    "slice": arguments("slice", 1, more=True)(_slice),
    "print": lambda *values: sprint(values),
    "printf": arguments("printf", 1, more=True)(_printf),
    "println": _println,
}
