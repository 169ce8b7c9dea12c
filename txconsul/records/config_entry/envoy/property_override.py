"""
Validates the extension C{builtin/property-override}: each patch is checked against the fields of Envoy's resources.

Source: Consul's documentation of the extension.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from txconsul.language.go.quote import quote
from txconsul.records.base import Record
from txconsul.records.config_entry.envoy.fields import RESOURCES, MessageType, message
from txconsul.records.weak_decode import go_kind

#: The number of fields that an error lists, unless C{Debug} is set.
_SHOWN_FIELDS = 10


class PatchedService(Record, frozen=True):
    """The service whose resources are patched."""

    name: str = ""


class ResourceFilter(Record, frozen=True):
    """Which resources are patched."""

    resource_type: str = ""
    traffic_direction: str = ""
    services: tuple[PatchedService, ...] = ()


class Patch(Record, frozen=True):
    """One change."""

    resource_filter: ResourceFilter = ResourceFilter()
    op: str = ""
    path: str = ""
    value: Any = None


class PropertyOverride(Record, frozen=True):
    """The extension's arguments."""

    patches: tuple[Patch, ...] = ()
    debug: bool = False
    proxy_type: str = ""


class _Wrong(Exception):
    """The patch is invalid."""


def override_problems(arguments: PropertyOverride) -> Iterable[str]:
    """Return the problems of the extension's arguments."""
    if not arguments.patches:
        yield "at least one patch is required"
    for at, patch in enumerate(arguments.patches):
        try:
            _check_patch(patch, arguments.debug)
        except _Wrong as error:
            yield f"invalid Patches[{at}]: {error}"
    if arguments.proxy_type not in ("", "connect-proxy"):
        yield f"invalid ProxyType {quote(arguments.proxy_type)}; supported values: connect-proxy"


def _check_patch(patch: Patch, debug: bool) -> None:
    """Validate a patch's resource filter, operation, path and value. @raise _Wrong: the patch is invalid."""
    resource_filter = patch.resource_filter
    if resource_filter == ResourceFilter():
        raise _Wrong("field ResourceFilter is required")
    _check_choice("ResourceType", resource_filter.resource_type, RESOURCES)
    _check_choice("TrafficDirection", resource_filter.traffic_direction, ("inbound", "outbound"))
    if resource_filter.services and resource_filter.traffic_direction != "outbound":
        raise _Wrong(
            'patch contains non-empty ResourceFilter.Services but ResourceFilter.TrafficDirection is not "outbound"'
        )
    if any(not service.name for service in resource_filter.services):
        raise _Wrong("service name is required")
    _check_choice("Op", patch.op, ("add", "remove"))
    if patch.value is not None and patch.op == "remove":
        raise _Wrong("field Value is not supported for remove operation")
    resource = message(RESOURCES[resource_filter.resource_type])
    assert resource is not None
    if patch.path in ("", "/"):
        raise _Wrong(f"non-empty, non-root Path is required;\n{_format_field_names(resource, debug)}")
    type_ = _type_at(resource, patch.path, debug)
    if patch.op == "add":
        _check_value(type_, patch.value, debug)


def _check_choice(field: str, value: str, known: Iterable[str]) -> None:
    if not value:
        raise _Wrong(f"field {field} is required")
    if value not in known:
        raise _Wrong(f"invalid {field} {quote(value)}; supported values: {', '.join(known)}")


def _type_at(resource: MessageType, path: str, debug: bool) -> str:
    """Return the type of the field at a path; it is empty if it is not listed here."""
    *parents, last = path.lstrip("/").split("/")
    parent_type: MessageType | None = resource
    for name in parents:
        type_ = _type_of(parent_type, name, debug)
        if type_.endswith("*"):
            type_ = "repeated"
        if type_ in ("repeated", "map"):
            raise _Wrong(
                f"path contains member of {type_} field '{name}'; {type_} field member access is not supported"
            )
        if type_ in ("string", "enum"):
            raise _Wrong(
                f"path contains member of non-message field '{name}' (type '{type_}'); this type does not support"
                " child fields"
            )
        # Google's wrapper types for numbers and booleans are messages with a value
        parent_type = MessageType(type_, {"value": type_}) if type_ in _SCALARS else message(type_)
    return _type_of(parent_type, last, debug)


_SCALARS = ("string", "number", "bool", "enum")


def _type_of(within: MessageType | None, name: str, debug: bool) -> str:
    if not name:
        raise _Wrong("empty field name in path")
    if within is None:
        return ""
    if name not in within.fields:
        raise _Wrong(f"no match for field '{name}'!\n{_format_field_names(within, debug)}")
    return within.fields[name]


def _format_field_names(holder: MessageType, debug: bool) -> str:
    names = list(holder.fields)
    listed_names = names if debug else names[:_SHOWN_FIELDS]
    is_truncated = len(names) > len(listed_names)
    hint = (
        f"First {_SHOWN_FIELDS} fields for this message included, configure with `Debug = true` to print all."
        if is_truncated
        else ""
    )
    return f"available {holder.name} fields:\n" + "".join(f"{name}\n" for name in listed_names) + hint


def _check_value(type_: str, value: object, debug: bool) -> None:
    """Raise L{_Wrong} if a patch's value does not fit the type of its field."""
    if value is None:
        raise _Wrong(
            "non-nil Value is required; use an empty map to reset all fields on a message or the 'remove' op to unset"
            " fields"
        )
    if isinstance(value, dict) and type_ != "map":
        if type_ in _SCALARS:
            raise _Wrong(f"non-message field type '{type_}' cannot be set via a map")
        message_type = message(type_)
        for name, item in value.items():
            of = _type_of(message_type, name, debug)
            if isinstance(item, dict) and of:
                raise _Wrong(f"unsupported target field type '{of}'")
            _check_scalar(of, item)
        return
    _check_scalar(type_, value)


def _check_scalar(type_: str, value: object) -> None:
    """Check a value that is not a map against a field's type; an empty type accepts any."""
    if not type_:
        return
    if isinstance(value, list) and not type_.endswith("*"):
        raise _Wrong(f"patch value type slice could not be applied to target field type '{type_}'")
    for item in value if isinstance(value, list) else [value]:
        python_types = {"string": str, "*": str, "bool": bool, "number": int | float, "number*": int | float}
        python_types |= {"enum": str | int | float, "enum*": str | int | float}
        expected = python_types.get(type_)
        if expected is None:
            raise _Wrong(f"unsupported target field type '{type_}'")
        if not isinstance(item, expected) or (isinstance(item, bool) and expected is not bool):
            raise _Wrong(f"patch value type {go_kind(item)} could not be applied to target field type '{type_}'")
