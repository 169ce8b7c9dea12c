"""Checks the arguments of public functions against their annotations."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, wraps
from types import UnionType
from typing import Any, Union, get_args, get_origin

#: What is accepted in place of a type.
_ALSO: dict[object, tuple[type, ...]] = {float: (int, float), bytes: (bytes, bytearray, memoryview)}


def checked[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """
    A decorator: an argument of the wrong type raises a C{TypeError} that names it.

    A string is no sequence. None stands for a default that is the empty string, as in C{token=os.environ.get("X")}.
    Annotations other than classes, unions, sequences and mappings are not checked.
    """

    @cache
    def parameters() -> dict[str, tuple[inspect.Parameter, object]]:
        declared = inspect.signature(function).parameters.values()
        named = (one for one in declared if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD))
        return {one.name: (one, _evaluate(one.annotation, inspect.unwrap(function).__globals__)) for one in named}

    def check(name: str, value: object) -> object:
        if name not in parameters():
            return value
        parameter, kind = parameters()[name]
        if value is None and parameter.default == "":
            return ""
        if (wrong := _mismatch(value, kind)) is not None:
            called = function.__qualname__.removesuffix(".__init__").removeprefix("Base")
            raise TypeError(f"{called}(): argument {name!r} must be {parameter.annotation}, not {wrong}")
        return value

    @wraps(function)
    def call(*args: Any, **kwargs: Any) -> T:
        names = [name for name, (one, _) in parameters().items() if one.kind is not one.KEYWORD_ONLY]
        positional: Any = (*map(check, names, args, strict=False), *args[len(names) :])
        named: Any = {name: check(name, value) for name, value in kwargs.items()}
        return function(*positional, **named)

    return call


def _evaluate(annotation: object, namespace: dict[str, object]) -> object:
    if not isinstance(annotation, str):
        return object if annotation is inspect.Parameter.empty else annotation
    try:
        return eval(annotation, namespace)
    except NameError:  # imported only for type checkers
        return object


def _mismatch(value: object, kind: object) -> str | None:
    """Return None if the value has the type C{kind}. Otherwise describe its actual type, such as C{list with int}."""
    origin, type_args, name = get_origin(kind) or kind, get_args(kind), type(value).__name__
    if origin in (Union, UnionType):
        mismatches = [_mismatch(value, member) for member in type_args]
        return None if None in mismatches else max(map(str, mismatches), key=len)
    items_and_types: list[tuple[object, object]] = []
    if origin in (Sequence, Iterable, Collection):
        if isinstance(value, str | bytes) or not isinstance(value, Iterable):
            return name
        if type_args and isinstance(value, Collection):  # an iterator can be read only once
            items_and_types = [(item, type_args[0]) for item in value]
    elif origin is Mapping and type_args and isinstance(value, Mapping):
        items_and_types = [pair for item in value.items() for pair in zip(item, type_args, strict=True)]
    elif isinstance(origin, type) and origin not in (Any, type) and not getattr(origin, "_is_protocol", False):
        return None if isinstance(value, _ALSO.get(origin, origin)) else name
    return next((f"{name} with {wrong}" for part in items_and_types if (wrong := _mismatch(*part))), None)
