"""The validation rules of Envoy's API, which are in its protobuf files."""

import re
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pkgutil import iter_modules
from typing import Any

try:
    _RULES: Any = import_module("validate.validate_pb2")
except ImportError:
    _RULES = None

#: Whether the rules are available.
HAS_RULES = _RULES is not None

#: The characters that a header's name (1) or value (2) must not contain, for strict rules and others.
_FORBIDDEN = {
    (1, True): re.compile(r"[^0-9a-zA-Z!#$%&'*+\-.^_|~`:]"),
    (2, True): re.compile(r"[\x00-\x08\x0a-\x1f\x7f]"),
    (1, False): re.compile(r"[\x00\n\r]"),
    (2, False): re.compile(r"[\x00\n\r]"),
}
_COMPARED = {
    "const": lambda value, limit: value == limit,
    "lt": lambda value, limit: value < limit,
    "lte": lambda value, limit: value <= limit,
    "gt": lambda value, limit: value > limit,
    "gte": lambda value, limit: value >= limit,
}


@cache
def real_descriptor(type_url: str) -> Any:
    """Return Envoy's own definition of a message."""
    from google.protobuf import descriptor_pool

    name = type_url.partition("/")[2]
    package = ".".join(word for word in name.split(".") if word.islower())
    if not package.startswith("google."):
        for module in iter_modules(import_module(package).__path__):
            if module.name.endswith("_pb2"):
                import_module(f"{package}.{module.name}")
    return descriptor_pool.Default().FindMessageTypeByName(name)


def broken_rules(type_url: str, data: bytes) -> list[str]:
    """Return the rules that a message violates, as texts; empty if Envoy accepts it."""
    if not HAS_RULES:
        return []
    from google.protobuf import message_factory, unknown_fields

    described = real_descriptor(type_url)
    message = message_factory.GetMessageClass(described).FromString(data)
    return [*_broken(message, described.full_name, unknown_fields.UnknownFieldSet)]


def _broken(message: Any, path: str, unknown: Any) -> Iterator[str]:
    described = message.DESCRIPTOR
    if described.full_name == "google.protobuf.Any":
        yield from broken_rules(message.type_url, message.value)
        return
    if described.full_name.startswith("google.protobuf."):
        return
    yield from (f"{path}: there is no field {one.field_number}" for one in unknown(message))
    for choice in described.oneofs:
        if choice.GetOptions().Extensions[_RULES.required] and message.WhichOneof(choice.name) is None:
            yield f"{path}: one of {choice.name} is required"
    for field in described.fields:
        yield from _broken_in_field(message, field, f"{path}.{field.name}", unknown)


def _broken_in_field(message: Any, field: Any, path: str, unknown: Any) -> Iterator[str]:
    rules = field.GetOptions().Extensions[_RULES.rules]
    value = getattr(message, field.name)
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        if field.message_type.fields_by_name["value"].message_type is not None:
            for key in value:
                yield from _broken(value[key], f"{path}[{key}]", unknown)
        least = rules.map.min_pairs
        if len(value) < least:
            yield f"{path}: at least {least} are required"
    elif field.is_repeated:
        repeated = rules.repeated
        if len(value) < repeated.min_items:
            yield f"{path}: at least {repeated.min_items} are required"
        if repeated.HasField("max_items") and len(value) > repeated.max_items:
            yield f"{path}: at most {repeated.max_items} are allowed"
        if repeated.unique and len({*value}) < len(value):
            yield f"{path}: one is there twice"
        for one in value:
            yield from _broken_value(one, field, repeated.items, path, unknown)
    elif field.has_presence and not message.HasField(field.name):
        is_required = rules.message.required or rules.any.required or rules.duration.required
        if is_required and field.containing_oneof is None:
            yield f"{path} is required"
    else:
        yield from _broken_value(value, field, rules, path, unknown)


def _broken_value(value: Any, field: Any, rules: Any, path: str, unknown: Any) -> Iterator[str]:
    kind = rules.WhichOneof("type")
    wanted = getattr(rules, kind) if kind else None
    if field.message_type is not None:
        yield from _broken(value, path, unknown)
        if field.message_type.name.endswith("Value") and kind not in (None, "any", "message"):
            yield from _compared(value.value, wanted, path)
        elif kind == "duration":
            yield from _compared(value.ToNanoseconds(), _Nanoseconds(wanted), path)
    elif field.enum_type is not None:
        if wanted is not None and wanted.defined_only and value not in field.enum_type.values_by_number:
            yield f"{path}: {value} is not defined"
    elif kind == "string":
        yield from _broken_text(value, wanted, path)
    elif kind == "bytes":
        if len(value) < wanted.min_len:
            yield f"{path}: {value!r} is too short"
    elif wanted is not None:
        yield from _compared(value, wanted, path)


def _broken_text(value: str, wanted: Any, path: str) -> Iterator[str]:
    if len(value) < wanted.min_len or len(value.encode()) < wanted.min_bytes:
        yield f"{path}: {value!r} is too short"
    if wanted.HasField("max_bytes") and len(value.encode()) > wanted.max_bytes:
        yield f"{path}: {len(value)} characters are too many"
    forbidden = _FORBIDDEN.get((wanted.well_known_regex, wanted.strict))
    if forbidden is not None and forbidden.search(value):
        yield f"{path}: {value!r} has a character that is not allowed"
    if not value.startswith(wanted.prefix):
        yield f"{path}: {value!r} does not begin with {wanted.prefix!r}"


def _compared(value: Any, wanted: Any, path: str) -> Iterator[str]:
    for name, holds in _COMPARED.items():
        if (
            name in wanted.DESCRIPTOR.fields_by_name
            and wanted.HasField(name)
            and not holds(value, getattr(wanted, name))
        ):
            yield f"{path}: {value} is not {name} {getattr(wanted, name)}"


class _Nanoseconds:
    """The rules for a duration, with numbers as limits."""

    def __init__(self, rules: Any) -> None:
        self._rules = rules
        self.DESCRIPTOR = rules.DESCRIPTOR

    def HasField(self, name: str) -> bool:
        """Return whether there is such a limit."""
        return bool(self._rules.HasField(name))

    def __getattr__(self, name: str) -> int:
        return int(getattr(self._rules, name).ToNanoseconds())
