"""
The C{ContentHash} of a service, equal to that of Consul's agents: clients may keep one while the agent is replaced.

It is the hash of the structure that Go clients read the response into (C{api.AgentService}), without its locality.
A field that Consul 1.21 lacks is declared with C{OMIT_WIRE}, and counts only if it is set.

Source: the declaration of that structure in Consul's Go client.
"""

from __future__ import annotations

from functools import cache
from typing import Any

from txconsul.records.agent import AgentExpose, AgentExposePath, AgentProxy, AgentServiceResponse, AgentUpstream
from txconsul.records.base import Record
from txconsul.records.catalog.services import ServiceConnect, Weights
from txconsul.records.codec.gohash import GoHash, GoStruct, field_hash, value_hash
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

#: Where Go's structure differs from a record: its name, the fields that it lacks, and those with a fixed value.
_GO_STRUCTS: dict[type[Record], tuple[str, tuple[str, ...], dict[str, object]]] = {
    AgentServiceResponse: (
        "AgentService",
        ("Datacenter", "Locality"),
        {"CreateIndex": 0, "ModifyIndex": 0, "ContentHash": "", "PeerName": ""},
    ),
    AgentProxy: ("AgentServiceConnectProxyConfig", ("MutualTLSMode",), {"EnvoyExtensions": []}),
    AgentUpstream: ("Upstream", ("IngressHosts",), {"CentrallyConfigured": False}),
    AgentExpose: ("ExposeConfig", (), {}),
    AgentExposePath: ("ExposePath", (), {}),
    ServiceConnect: ("AgentServiceConnect", ("PeerMeta",), {"Native": True, "SidecarService": None}),
    Weights: ("AgentWeights", (), {}),
}


def content_hash(service: AgentServiceResponse) -> str:
    """Return the hash of a service in the form of C{/v1/agent/service}."""
    return format(_record_hash(service), "x")


@cache
def _layout(record: type[Record]) -> tuple[int, list[tuple[Field, int]]]:
    """Return the hash of a record with default values, and each variable field with its default's contribution."""
    name, omitted_fields, fixed_fields = _GO_STRUCTS.get(record, (record.__name__, (), {}))
    digest = value_hash(GoStruct(name, **fixed_fields))
    field_hashes = []
    for field in fields_of(record):
        if field.wire not in omitted_fields and field.wire not in fixed_fields:
            default_hash = _contribution(field, field.default)
            digest ^= default_hash
            field_hashes.append((field, default_hash))
    return digest, field_hashes


def _record_hash(record: Record) -> int:
    digest, field_hashes = _layout(type(record))
    for field, default_hash in field_hashes:
        value = getattr(record, field.attribute)
        if value is not field.default:  # most fields have their defaults
            digest ^= default_hash ^ _contribution(field, value)
    return digest


def _contribution(field: Field, value: object) -> int:
    if field.omit_wire and not value:
        return 0
    if type(value) not in (str, int, bool):
        is_nil = field.omit_json and value == field.default and field.shape.kind is Kind.RECORD
        value = None if is_nil else _go_value(field.shape, value)
    return field_hash(field.wire, value)


def _go_value(shape: Shape, value: Any) -> object:
    if shape.kind is Kind.RECORD and value is not None:
        return GoHash(_record_hash(value))
    if shape.kind is Kind.LIST:
        return [_go_value(shape.of, item) for item in value or ()]
    if shape.kind is Kind.MAP:
        return {name: _go_value(shape.of, item) for name, item in (value or {}).items()}
    return _with_floats(value) if shape.kind is Kind.ANY else value


def _with_floats(value: object) -> object:
    """Convert all integers in a JSON value to floats, as Go does when it decodes JSON without a type."""
    if isinstance(value, dict):
        return {name: _with_floats(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_with_floats(item) for item in value]
    return float(value) if type(value) is int else value
