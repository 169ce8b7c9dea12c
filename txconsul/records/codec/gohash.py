"""
Computes the same hashes of structures as Consul: the C{Hash} of a config entry, and the C{ContentHash} of an agent's
service.

The algorithm is that of Go's C{hashstructure}: FNV-1 over the names of types and fields and over the values, combined
so that the order of fields and map keys does not matter. Records have the names of Go's types.

Source: the documentation of the Go package hashstructure, version 1, and its hashes of known entries.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from functools import cache, lru_cache
from hashlib import blake2b
from typing import Any, NamedTuple

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.records.base import Record
from txconsul.records.codec.deep_msgpack import DeepPart
from txconsul.records.config_entry.intentions import SourceIntention
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

_BASIS, _PRIME, _MASK = 0xCBF29CE484222325, 0x100000001B3, (1 << 64) - 1
_PAIR = struct.Struct("<QQ")
#: Longer strings from requests must not stay in a cache.
_SHORT = 256

#: List elements hashed in one step.
STEP_ELEMENTS = 100

#: Types with an embedded structure for namespaces and partitions, which is empty outside Consul Enterprise.
_TENANTED = frozenset(
    """
    HTTPService IngressService LinkedService ResourceReference ServiceName SourceIntention TCPService UpstreamConfig
    """.split()  # noqa: SIM905
)
#: Numbers with 32 bits, by type and field.
_NARROW = frozenset(
    (type_, field)
    for type_, fields in (
        ("IngressService", "MaxConnections MaxPendingRequests MaxConcurrentRequests"),
        ("IngressServiceConfig", "MaxConnections MaxPendingRequests MaxConcurrentRequests"),
        ("LeastRequestConfig", "ChoiceCount"),
        ("PassiveHealthCheck", "MaxFailures EnforcingConsecutive5xx MaxEjectionPercent"),
        ("RetryFilter", "NumRetries RetryOnStatusCodes"),
        ("ServiceRouteDestination", "NumRetries RetryOnStatusCodes"),
        ("ServiceSplit", "Weight"),
    )
    for field in fields.split()
)
#: Fields of an entry that are not set by its writer.
_IGNORED = frozenset({"Hash", "CreateIndex", "ModifyIndex"})


class _Part(NamedTuple):
    """
    A field of a record, and its contribution to the hash.

    @ivar name: the hash of its name.
    @ivar usual: the contribution of its default value.
    """

    field: Field
    narrow: bool
    name: int
    usual: int


class GoStruct:
    """A Go structure, with the name of its type and its fields; None stands for a nil pointer."""

    __slots__ = ("fields", "name")

    def __init__(self, name: str, **fields: object) -> None:
        self.name = name
        self.fields = fields


class GoHash(NamedTuple):
    """Stands for a value whose hash is known."""

    digest: int


def go_hash(entry: Record) -> int:
    """The hash of an entry, without its indexes and its own hash."""
    return _hash_record(entry, entry=True)


def hash_in_steps(entry: Record) -> Steps[int]:
    """Compute Consul's hash of an entry in steps. Fields contribute independently; long lists are hashed in parts."""
    large = [part for part in _lists(type(entry)) if len(getattr(entry, part.field.attribute) or ()) > STEP_ELEMENTS]
    digest = go_hash(replace(entry, **{part.field.attribute: part.field.default for part in large}) if large else entry)
    for field, narrow, name, default_hash in large:
        rows, list_hash = getattr(entry, field.attribute), 0
        for at in range(0, len(rows), STEP_ELEMENTS):
            list_hash = _hash_list(_hash_elements(field, field.shape, rows[at : at + STEP_ELEMENTS], narrow), list_hash)
            yield
        digest ^= default_hash ^ _hash_pair(name, list_hash)
    return digest


@cache
def _lists(type_: type[Record]) -> tuple[_Part, ...]:
    """The fields of an entry that are lists."""
    return tuple([part for part in _layout(type_, True)[1] if part.field.shape.kind is Kind.LIST])


def _fnv(data: bytes) -> int:
    digest = _BASIS
    for byte in data:
        digest = digest * _PRIME & _MASK ^ byte
    return digest


@lru_cache(4096)
def _hash_str(text: str) -> int:
    return _fnv(text.encode("utf-8", "surrogateescape"))


def _hash_pair(first: int, second: int) -> int:
    return _fnv(_PAIR.pack(first, second))


@lru_cache(4096)
def _scalar_hash(label: int, value: str | int, narrow: bool) -> int:
    """The contribution of a string or number field, cached because the same few values are frequent."""
    return _hash_pair(
        label, _fnv(value.encode("utf-8", "surrogateescape")) if type(value) is str else value_hash(value, narrow)
    )


#: The hash of nil, which counts as the number 0.
_NOTHING = _fnv(bytes(8))


@cache
def _layout(type_: type[Record], entry: bool) -> tuple[int, tuple[_Part, ...]]:
    """Return the hash of a record whose fields all have their defaults, and a L{_Part} for each hashed field."""
    name = type_.__name__
    digest = _hash_str(name)
    if entry or name in _TENANTED:
        digest ^= _hash_pair(_hash_str("EnterpriseMeta"), _hash_str("EnterpriseMeta"))
    parts = []
    for field in fields_of(type_):
        if not field.hide_wire and not (entry and field.wire in _IGNORED):
            narrow, label = (name, field.wire) in _NARROW, _hash_str(field.wire)
            base_hash = 0 if field.newer else _hash_pair(label, _hash_field(field, field.shape, field.default, narrow))
            digest ^= base_hash
            parts.append(_Part(field, narrow, label, base_hash))
    return digest, tuple(parts)


def _hash_record(record: Record, entry: bool = False) -> int:
    digest, parts = _layout(type(record), entry)
    for field, narrow, name_hash, default_hash in parts:
        value = getattr(record, field.attribute)
        # most fields of most records have their defaults
        if value is not field.default and not (field.newer and field.is_empty(value)):
            if (type(value) is str and len(value) <= _SHORT) or type(value) is int:
                digest ^= default_hash ^ _scalar_hash(name_hash, value, narrow)
            else:
                digest ^= default_hash ^ _hash_pair(name_hash, _hash_field(field, field.shape, value, narrow))
    return digest


#: The hash of one source. An entry may have thousands, and most of them do not change between two writes.
_source = lru_cache(1 << 16)(_hash_record)


def _hash_sources(sources: Iterable[Record | None]) -> list[int]:
    try:
        return [_NOTHING if source is None else _source(source) for source in sources]
    except TypeError:  # written with the legacy API: their metadata is a dict, which is not hashable
        return [_NOTHING if source is None else _hash_record(source) for source in sources]


def _hash_elements(field: Field, shape: Shape, values: Iterable[Any], narrow: bool) -> list[int]:
    if shape.of.of is SourceIntention:
        return _hash_sources(values)
    return [_hash_field(field, shape.of, value, narrow) for value in values]


def _hash_field(field: Field, shape: Shape, value: Any, narrow: bool) -> int:
    if shape.kind is Kind.LIST:
        return _hash_list(_hash_elements(field, shape, value or (), narrow))
    if shape.kind is Kind.MAP:
        items = (value or {}).items()
        return _hash_map({value_hash(key): _hash_field(field, shape.of, item, narrow) for key, item in items})
    if shape.kind is Kind.RECORD:
        return _NOTHING if value is None else _hash_record(value)
    if field.time:
        return _NOTHING if value is None else _hash_str("Time")  # its fields are private in Go
    if shape.kind is Kind.BYTES:
        return _hash_list([_fnv(bytes((byte,))) for byte in value or b""])
    return value_hash(value, narrow)


def _hash_list(hashes: list[int], previous: int = 0) -> int:
    """@param previous: the hash of the previous elements."""
    for element in hashes:
        previous = _hash_pair(previous, element)
    return previous


def _hash_map(hashes: dict[int, int]) -> int:
    digest = 0
    for key, element in hashes.items():
        digest ^= _hash_pair(key, element)
    return digest


def value_hash(value: Any, narrow: bool = False) -> int:
    """The hash of a value without a record class: strings, numbers, lists, maps and L{GoStruct}s."""
    if isinstance(value, str):
        return _hash_str(value) if len(value) <= _SHORT else _hash_str.__wrapped__(value)
    if value is None:
        return _NOTHING
    if isinstance(value, bool):
        return _fnv(bytes((value,)))
    if isinstance(value, int):
        return _fnv((value & _MASK).to_bytes(8, "little")[: 4 if narrow else 8])
    if isinstance(value, float):
        return _fnv(struct.pack("<f" if narrow and abs(value) < 3e38 else "<d", value))
    if isinstance(value, dict):
        return _hash_map({value_hash(str(key)): value_hash(item) for key, item in value.items()})
    if isinstance(value, GoHash):
        return value.digest
    if isinstance(value, GoStruct):
        return _hash_str(value.name) ^ value_hash(value.fields)
    if isinstance(value, DeepPart):  # Go's hash differs, but this one also changes with the content
        return int.from_bytes(blake2b(value.data, digest_size=8).digest())
    return _hash_list([value_hash(item) for item in value])


def field_hash(name: str, value: object) -> int:
    """The contribution of a field to the hash of a structure, which is the exclusive or of all contributions."""
    if type(value) is int or (type(value) is str and len(value) <= _SHORT):
        return _scalar_hash(_hash_str(name), value, False)
    return _hash_pair(_hash_str(name), value_hash(value))
