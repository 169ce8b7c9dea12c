"""Makes JSON schemas from records and type hints, by the rules of L{txconsul.records.codec.json}."""

import inspect
import re
from collections.abc import Mapping
from types import NoneType, UnionType
from typing import Any, TypeAliasType, Union, get_args, get_origin, get_type_hints, is_typeddict

from txconsul.records.base import Record
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

JSON = dict[str, Any]

_SCALARS: dict[object, JSON] = {
    Any: {},
    object: {},
    NoneType: {"type": "null"},
    bool: {"type": "boolean"},
    int: {"type": "integer", "format": "int64"},
    float: {"type": "number"},
    str: {"type": "string"},
    bytes: {"type": "string", "contentEncoding": "base64"},
}


def _or_null(schema: JSON) -> JSON:
    if isinstance(schema.get("type"), str):
        return {**schema, "type": [schema["type"], "null"]}
    return schema and {"anyOf": [schema, {"type": "null"}]}


def _descriptions(record: type[Record]) -> dict[str, str]:
    """Return a record's docstring as Markdown, by attributes. The text about the whole record has an empty key."""
    names = {field.attribute: field.json for field in fields_of(record)}
    namespace: dict[str, object] = {}

    def code(match: re.Match[str]) -> str:
        constant = namespace.get(match[1])
        return f"`{constant if isinstance(constant, int | str) else names.get(match[1], match[1])}`"

    texts = {}
    for base in reversed(record.__mro__[: record.__mro__.index(Record)]):
        namespace = vars(inspect.getmodule(base))
        docstring = re.sub(r"[CL]\{([^}]*)\}", code, " ".join((base.__doc__ or "").split()))
        parts = re.split(r" ?@[ic]var ([\w, ]+): ", re.sub(r"\bNone\b", "null", docstring))
        for attributes, text in zip(["", *parts[1::2]], parts[::2], strict=True):
            texts |= dict.fromkeys(attributes.split(", "), text)
    return texts


class Schemas:
    """@ivar named: the schemas of all records that were referred to."""

    def __init__(self) -> None:
        self.named: dict[str, JSON] = {}
        self._records: dict[str, type[Record]] = {}

    def of(self, hint: Any) -> JSON:
        """
        Return the schema of a type hint. A dict of hints is an object with these fields, and a tuple has alternatives.

        @raise TypeError: the type has no form in JSON.
        """
        origin, arguments = get_origin(hint), get_args(hint)
        if isinstance(hint, TypeAliasType):
            return self.of(hint.__value__)
        if isinstance(hint, dict):
            return {"type": "object", "properties": {name: self.of(value) for name, value in hint.items()}}
        if isinstance(hint, tuple) or origin in (Union, UnionType):
            return {"anyOf": [self.of(each) for each in arguments or hint]}
        if origin is list:
            return {"type": "array", "items": self.of(arguments[0])}
        if origin in (dict, Mapping):
            return {"type": "object", "additionalProperties": self.of(arguments[1])}
        if hint in _SCALARS:
            return dict(_SCALARS[hint])
        if not (is_typeddict(hint) or (isinstance(hint, type) and Record in hint.__mro__[1:])):
            raise TypeError(f"{hint!r} has no JSON schema")
        name = hint.__name__.lstrip("_")
        if name not in self._records:
            self._records[name] = hint
            self.named[name] = self.of(tuple(KINDS.values())) if hint is ConfigEntry else self._record(hint)
        if self._records[name] is not hint:
            raise TypeError(f"two records are named {name}")
        return {"$ref": f"#/components/schemas/{name}"}

    def _record(self, record: type[Record]) -> JSON:
        if is_typeddict(record):
            return self.of(get_type_hints(record))
        texts = {name: {"description": text} for name, text in _descriptions(record).items() if text}
        fields = [field for field in fields_of(record) if not field.hide_json]
        properties = {field.json: self._shape(field, field.shape) | texts.get(field.attribute, {}) for field in fields}
        schema: JSON = {"type": "object", **texts.get("", {}), "properties": properties}
        if issubclass(record, ConfigEntry):
            properties["Kind"] = {"type": "string", "enum": [record.KIND]}
            schema["required"] = ["Kind"]
        return schema

    def _shape(self, field: Field, shape: Shape) -> JSON:
        schema: JSON
        if shape.kind is Kind.ANY:
            schema = {}
        elif shape.kind is Kind.LIST:
            schema = {"type": "array", "items": self._shape(field, shape.of)}
        elif shape.kind is Kind.MAP:
            schema = {"type": "object", "additionalProperties": self._shape(field, shape.of)}
        elif field.duration_input:
            schema = {"type": ["string", "integer"], "format": "go-duration"}
        elif field.time:
            schema = {"type": "string", "format": "date-time"}
        elif field.unsigned:
            schema = {"type": "integer", "format": "uint64", "minimum": 0}
        else:
            schema = self.of(str if field.text else shape.of)
        return _or_null(schema) if shape.optional else schema
