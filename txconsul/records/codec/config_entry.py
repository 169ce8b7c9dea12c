"""
Encodes and decodes config entries: in the log, in snapshots, in RPC bodies, and from users' input.

The encoded entry does not contain its type, so its kind precedes it. Only C{proxy-defaults} is encoded twice.

Source: docs/internals/wire/rpc.md, section 3; docs/internals/wire/raft.md, section 2.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from txconsul.basics.steps import Steps
from txconsul.errors import BadRequest, InvalidRequest, several
from txconsul.records.codec.gomsgpack import (
    BadMessage,
    Name,
    from_wire,
    pack,
    pack_single,
    to_wire,
    unpack,
    unpack_first,
)
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.kinds import KINDS, record_of
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.field_declarations import Kind, Shape
from txconsul.records.weak_decode import BadValue, from_mapping, go_kind, mapping_steps

#: Entries of this kind are a byte string that contains the encoded map.
PACKED_TWICE = "proxy-defaults"
#: This kind has a map whose keys are records.
_BY_SERVICE = "bound-api-gateway"
#: JSON values that are visited in one step.
_STEP_VALUES = 2000
#: The only kind with floats; they have 32 bits.
_SINGLE = "service-splitter"

#: The type of an entry or nil, by kind. Kinds with an encoding of their own have none.
TYPED_ENTRIES = {
    kind: Shape(Kind.RECORD, record, True)
    for kind, record in KINDS.items()
    if kind not in (PACKED_TWICE, _BY_SERVICE, _SINGLE)
}


def typed_list(kind: str) -> Shape | None:
    """The type of a list of a kind's entries; None if the kind is unknown, or has an encoding of its own."""
    return Shape(Kind.LIST, TYPED_ENTRIES[kind], False) if kind in TYPED_ENTRIES else None


def packer_for(kind: str) -> Callable[[object], bytes]:
    """The function that encodes the plain values of a kind's entries."""
    return pack_single if kind == _SINGLE else pack


def write_entry(entry: ConfigEntry) -> object:
    """The plain value of an entry, without its kind."""
    value = to_wire(type(entry))(entry)
    if entry.KIND == _BY_SERVICE and value["Services"]:
        value["Services"] = {Name(Name=name): routes for name, routes in value["Services"].items()}
    return pack(value) if entry.KIND == PACKED_TWICE else value


def read_entry(kind: object, value: object) -> ConfigEntry:
    """
    Decode an entry from its kind, as bytes, and the plain value.

    @raise BadMessage: unknown kind or invalid value.
    """
    if type(kind) is not bytes:
        raise BadMessage("expected the kind of a configuration entry")
    try:
        record = record_of(kind.decode("utf-8", "surrogateescape"))
    except InvalidRequest as error:
        raise BadMessage(f"{error!s:.80}") from None
    if record.KIND == PACKED_TWICE and type(value) is bytes:
        value = unpack(value, any_depth=True)
    try:
        entry: ConfigEntry = from_wire(record)(value)
        return entry
    except RecursionError:  # a record may contain one of its own class
        raise BadMessage("a configuration entry is nested too deeply") from None


def request_content(request: ConfigEntryRequest) -> bytes:
    """Encode the kind and the request, which are inside one byte string."""
    fields = {"Datacenter": request.datacenter, "Entry": write_entry(request.entry)}
    kind = request.entry.KIND
    return pack(kind) + packer_for(kind)(fields | {"Op": request.op, "Token": request.token})


def read_request(content: object) -> ConfigEntryRequest:
    """
    Decode a request to change a config entry: a byte string with the kind, then the request.

    @raise BadMessage: it is invalid.
    """
    kind, rest = _split_kind(content)
    fields = unpack(rest, any_depth=True)
    if type(fields) is not dict:
        raise BadMessage("expected the change of a configuration entry")
    strings = [fields.get(name) or b"" for name in (b"Datacenter", b"Op", b"Token")]
    if not all(type(string) is bytes for string in strings):
        raise BadMessage("expected strings beside a configuration entry")
    datacenter, op, token = (string.decode("utf-8", "surrogateescape") for string in strings)
    entry = read_entry(kind, fields.get(b"Entry") or {})
    return ConfigEntryRequest(entry=entry, datacenter=datacenter, op=op, token=token)


def kind_of(content: object) -> str:
    """
    The kind of the entry in a request, known or not.

    @raise BadMessage: the byte string is invalid.
    """
    return _split_kind(content)[0].decode("utf-8", "surrogateescape")


def _split_kind(content: object) -> tuple[bytes, bytes]:
    kind, rest = unpack_first(content) if type(content) is bytes else (None, b"")
    if type(kind) is not bytes:
        raise BadMessage("expected the packed change of a configuration entry")
    return kind, rest


def entry_from(raw: object) -> ConfigEntry:
    """
    Convert an entry from users' JSON or HCL, after parsing. Field names may have either spelling, in any letter case.

    @raise BadValue: the kind is missing or unknown, a field is unknown, or a value is invalid.
    """
    return _reject_unknown(*from_mapping(*_kind_and_fields(raw)))


def entry_steps(raw: object) -> Steps[ConfigEntry]:
    """Convert an entry like L{entry_from}, but in small steps, for entries that may be large."""
    return _reject_unknown(*(yield from mapping_steps(*_kind_and_fields(raw))))


def all_as_floats(parsed: object) -> Steps[object]:
    """Replace all integers in parsed JSON by floats, which Consul stores where no type is declared."""
    root_holder, count = [parsed], 0
    containers: list[Any] = [root_holder]
    while containers:
        container = containers.pop()
        for key, value in container.items() if type(container) is dict else enumerate(container):
            if type(value) is int:
                try:
                    container[key] = float(value)
                except OverflowError:
                    raise BadRequest("json: cannot unmarshal number into Go value of type float64") from None
            elif type(value) is dict or type(value) is list:
                containers.append(value)
            count += 1
            if not count % _STEP_VALUES:
                yield
    return root_holder[0]


def _kind_and_fields(raw: object) -> tuple[type[ConfigEntry], dict[str, object]]:
    if raw is None:
        raw = {}
    if not isinstance(raw, dict):
        raise BadValue(f"'' expected a map, got '{go_kind(raw)}'")
    kind = raw.get("Kind", raw.get("kind", raw))
    if kind is raw:
        raise BadValue("Payload does not contain a kind/Kind key at the top level")
    if not isinstance(kind, str):
        raise BadValue("Kind value in payload is not a string")
    try:
        record = record_of(kind)
    except InvalidRequest as error:
        raise BadValue(str(error)) from None
    return record, {name: value for name, value in raw.items() if name not in _IGNORED}


def _reject_unknown(entry: ConfigEntry, unknown: list[str]) -> ConfigEntry:
    """@raise BadValue: there are unknown fields."""
    if unknown:
        raise BadValue(several([f'invalid config key "{name}"{_enterprise_hint(name.lower())}' for name in unknown]))
    return entry


#: Fields that are ignored, because users write back entries that they have read.
_IGNORED = frozenset({"CreateIndex", "ModifyIndex"})


def _enterprise_hint(name: str) -> str:
    if name.endswith("namespace"):
        return ", namespaces are a consul enterprise feature"
    return ", api-gateway jwt validation is a consul enterprise feature" if "jwt" in name else ""
