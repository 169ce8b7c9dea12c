"""
What the type of a configuration expects: its fields, and simple values as people write them.

pydantic's classes are recognized by their attributes, so that nothing here imports it.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterable, Mapping
from datetime import timedelta
from enum import Enum
from types import NoneType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NotRequired,
    Required,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

import msgspec

from txconsul.language.duration import MICROSECOND, parse_duration

_BOOLEANS = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(("false", "no", "off", "0"), False)


@dataclasses.dataclass(frozen=True)
class RecordField:
    """
    A field of a record, which is a dataclass, a Struct, a pydantic model or the like.

    @ivar names: that a key for it may have; the usual one is first.
    """

    names: tuple[str, ...]
    kind: object


def alternatives(kind: object) -> list[object]:
    """
    The members of a union, or else the type itself; without aliases and annotations.

    >>> alternatives(Annotated[int, "a note"] | None)
    [<class 'int'>, <class 'NoneType'>]
    """
    origin = get_origin(kind)
    if origin is Union:
        return [member for argument in get_args(kind) for member in alternatives(argument)]
    if origin in (Annotated, Final):
        return alternatives(get_args(kind)[0])
    for attribute in ("__supertype__", "__value__"):  # NewType, and the statement "type"
        if origin is None and hasattr(kind, attribute):
            return alternatives(getattr(kind, attribute))
    return [kind]


def data_types(kind: object) -> list[object]:
    """Like L{alternatives}, but a C{RootModel} of pydantic is replaced by the type that it wraps."""
    found: list[object] = []
    for member in alternatives(kind):
        is_root = getattr(member, "__pydantic_root_model__", False)
        found += data_types(_pydantic_fields(member)[0].kind) if is_root else [member]
    return found


def is_subclass(kind: object, base: type | tuple[type, ...]) -> bool:
    """Like C{issubclass}, for any annotation: C{list[int]} counts as C{list}."""
    origin = get_origin(kind) or kind
    return isinstance(origin, type) and issubclass(origin, base)


def is_pydantic(kind: object) -> bool:
    """Whether this is a model, a dataclass or another class of pydantic, such as C{SecretStr}."""
    return hasattr(kind, "__pydantic_validator__") or hasattr(kind, "__get_pydantic_core_schema__")


def is_record(kind: object) -> bool:
    """Whether this type has fields with names."""
    marks = ("__struct_fields__", "__dataclass_fields__", "__pydantic_validator__", "__attrs_attrs__")
    return any(hasattr(get_origin(kind) or kind, mark) for mark in (*marks, "__required_keys__"))


def is_mapping(kind: object) -> bool:
    """Whether this is a C{dict} or the like, which takes any name."""
    return is_subclass(kind, Mapping) and not is_record(kind)


def is_list(kind: object) -> bool:
    """Whether the JSON of this type is an array."""
    return is_subclass(kind, Collection) and not is_subclass(kind, (str, bytes, bytearray, memoryview, Mapping, Enum))


def item_type(kind: object, index: int = 0) -> object:
    """The type of the values of a mapping, or of the item of a list or tuple at C{index}."""
    arguments = [argument for argument in get_args(kind) if argument is not ...]
    if not arguments:
        return Any
    return arguments[-1] if is_mapping(kind) else arguments[min(index, len(arguments) - 1)]


def takes_any_field(kind: object) -> bool:
    """Whether this is a pydantic model that keeps unknown fields."""
    return bool(getattr(kind, "model_config", {}).get("extra") == "allow")


def fields_of(record: Any) -> list[RecordField]:
    """The fields of a type for which L{is_record} is true."""
    if is_pydantic(record):
        return _pydantic_fields(record)
    if is_subclass(record, msgspec.Struct):
        fields = [RecordField((field.encode_name,), field.type) for field in msgspec.structs.fields(record)]
        tag = (get_origin(record) or record).__struct_config__.tag_field
        return [*fields, RecordField((tag,), Any)] if tag else fields
    arguments, record = get_args(record), get_origin(record) or record
    type_vars = dict(zip(getattr(record, "__parameters__", ()), arguments, strict=False))
    hints = {name: _field_type(hint, type_vars) for name, hint in get_type_hints(record, include_extras=True).items()}
    names = [field.name for field in dataclasses.fields(record)] if dataclasses.is_dataclass(record) else hints
    return [RecordField((name,), hints[name]) for name in names]


def _field_type(hint: Any, variables: Mapping[object, object]) -> object:
    """The type that a field's annotation means, with a generic class's arguments in place of its type variables."""
    if get_origin(hint) in (Required, NotRequired):
        hint = get_args(hint)[0]
    if isinstance(hint, TypeVar):
        return variables.get(hint, Any)
    parameters = getattr(hint, "__parameters__", ()) if get_origin(hint) else ()
    return hint[tuple(variables.get(parameter, Any) for parameter in parameters)] if parameters else hint


def _pydantic_fields(model: Any) -> list[RecordField]:
    if hasattr(model, "model_rebuild"):
        model.model_rebuild(raise_errors=False)  # resolves the names of classes that were defined after it
    config = getattr(model, "model_config", None) or getattr(model, "__pydantic_config__", {})
    accepts_field_names = config.get("populate_by_name") or config.get("validate_by_name")
    fields = []
    for name, info in (model.model_fields if hasattr(model, "model_fields") else model.__pydantic_fields__).items():
        alias = (config.get("validate_by_alias", True) and (info.validation_alias or info.alias)) or name
        paths = [getattr(choice, "path", [choice]) for choice in getattr(alias, "choices", [alias])]
        names = [path[0] for path in paths if len(path) == 1] + ([name] if accepts_field_names else [])
        parses_json = any(type(item).__name__ == "Json" for item in info.metadata)
        if names:
            fields.append(RecordField(tuple(names), str if parses_json else info.annotation))
        fields += [
            RecordField((path[0],), list if isinstance(path[1], int) else dict) for path in paths if len(path) > 1
        ]
    return fields


def simple_value(value: object, kind: object) -> object:
    """
    Convert what msgspec and pydantic do not, or not alike: durations, booleans, enums and literals.

    @return: None if C{kind} is another type, or C{value} does not fit.

    >>> simple_value("1m30s", timedelta), simple_value("Off", bool), simple_value("2", Literal[1, 2])
    (datetime.timedelta(seconds=90), False, 2)
    """
    if not isinstance(value, str | int | float):
        return None
    text = str(value).strip()
    if kind is timedelta:
        return _duration(text)
    if kind is bool:
        return _BOOLEANS.get(text.lower())
    choices = _choices(kind)
    exact = (choice for name, choice in choices if name == text)
    in_other_case = (choice for name, choice in choices if name.lower() == text.lower())
    return next(exact, next(in_other_case, None))


def expected_forms(kinds: Iterable[object]) -> str:
    """Describe the text that L{simple_value} accepts for these types. Return "" if it does not convert one of them."""
    forms = []
    for kind in kinds:
        if kind is timedelta:
            forms.append("a duration such as 30s, 1h30m, 90 or PT90S")
        elif kind is bool:
            forms.append("true or false")
        elif choices := _choices(kind):
            forms.append("one of " + ", ".join(dict.fromkeys(name for name, _ in choices)))
        elif kind is not NoneType:
            return ""
    return ", or ".join(forms)


def _choices(kind: object) -> list[tuple[str, object]]:
    """The spellings of an enum's members, values before names, or of a C{Literal}."""
    if isinstance(kind, type) and issubclass(kind, Enum):
        return [*((str(member.value), member) for member in kind), *kind.__members__.items()]
    literals = get_args(kind) if get_origin(kind) is Literal else ()
    return [(str(item.value if isinstance(item, Enum) else item), item) for item in literals]


def _duration(text: str) -> timedelta | None:
    try:
        return timedelta(microseconds=parse_duration(text) // MICROSECOND)
    except ValueError:
        pass
    try:
        return msgspec.convert(text, timedelta, strict=False)  # seconds, or ISO 8601
    except msgspec.ValidationError, UnicodeError:
        return None
