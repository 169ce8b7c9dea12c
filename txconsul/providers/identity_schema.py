"""Converts the fields that an auth method declares and returns to the identity that binding rules use."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import cast, get_origin

import msgspec

from txconsul.door.acl_context import LoginIdentity
from txconsul.records.base import Record
from txconsul.records.filter import LoginFields

#: The types that a field can have, and the types with which a record has them.
_TYPES: Mapping[object, object] = {
    str: str,
    list[str]: tuple[str, ...],
    dict[str, str]: dict[str, str],
    dict[str, list[str]]: dict[str, tuple[str, ...]],
}

_Fields = tuple[tuple[str, object], ...]


class IdentitySchema:
    """
    The C{fields} and C{variables} of an L{IAuthMethod<txconsul.interfaces.IAuthMethod>}.

    @raise ValueError: they are invalid.
    """

    def __init__(self, fields: object, variables: object) -> None:
        if not (isinstance(fields, Mapping) and fields):
            raise ValueError("fields must be a dict that is not empty")
        for name, kind in fields.items():
            if not (isinstance(name, str) and all(name.split("."))):
                raise ValueError(f"{name!r} is not a valid name of a field")
            if kind not in tuple(_TYPES):
                raise ValueError(f"the field {name} has an unsupported type")
            if any(str(other).startswith(f"{name}.") for other in fields):
                raise ValueError(f"the field {name} is also the prefix of another one")
        if not isinstance(variables, list | tuple):
            raise ValueError("variables must be a list")
        self._fields: dict[str, object] = dict(fields)
        self._record = _record_class(tuple(self._fields.items()))
        self._variables = {name: self._locate(name) for name in variables}

    def _locate(self, variable: object) -> tuple[str, str | None]:
        """Return the name of the field that holds a variable's value, and the key within it if the field is a dict."""
        for name, kind in self._fields.items():
            if kind is str and variable == name:
                return name, None
            if kind == dict[str, str] and isinstance(variable, str) and variable.startswith(f"{name}."):
                return name, variable.removeprefix(f"{name}.")
        raise ValueError(f"the variable {variable!r} is not a string among the fields")

    def empty_identity(self) -> LoginIdentity:
        """An identity with all fields and variables, all of them empty."""
        return LoginIdentity(fields=self._record(), variables=dict.fromkeys(self._variables, ""))

    def identity(self, values: object) -> LoginIdentity:
        """@raise ValueError: the values are not exactly the declared fields. The text contains no value."""
        if not isinstance(values, dict):
            raise ValueError(f"expected a dict, got {type(values).__name__}")
        if values.keys() != self._fields.keys():
            raise ValueError(f"expected exactly the fields {', '.join(self._fields)}")
        nested: dict[str, object] = {}
        for name, value in values.items():
            *parents, last = name.split(".")
            holder = nested
            for parent in parents:
                holder = holder.setdefault(parent, {})  # type: ignore[assignment]
            holder[last] = value
        record = msgspec.convert(nested, self._record)
        variables = {
            variable: values[name] if key is None else values[name].get(key, "")
            for variable, (name, key) in self._variables.items()
        }
        return LoginIdentity(fields=record, variables=variables)


@lru_cache(None)  # like the selectable fields of each class
def _record_class(fields: _Fields) -> type[Record]:
    """Create a record class with these fields. Names with dots become nested records."""
    types: dict[str, object] = {name: _TYPES[kind] for name, kind in fields if "." not in name}
    for prefix in dict.fromkeys(name.partition(".")[0] for name, _ in fields if "." in name):
        inner = tuple((name.partition(".")[2], kind) for name, kind in fields if name.startswith(f"{prefix}."))
        types[prefix] = _record_class(inner)
    # A name need not be an identifier, so the attributes are numbered.
    attributes = [
        (f"field{number}", kind, msgspec.field(name=name, default_factory=cast(type, get_origin(kind) or kind)))
        for number, (name, kind) in enumerate(types.items())
    ]
    # It is never stored or sent, so it does not count among txconsul's own records.
    record = msgspec.defstruct("Fields", attributes, bases=(LoginFields,), module="auth_method", frozen=True)  # type: ignore[arg-type]
    return cast(type[Record], record)
