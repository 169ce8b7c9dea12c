"""
Converts the agent's responses to the data that Consul's client library passes to watch handlers.

It differs slightly from the agent's responses: the order of fields is different, some empty fields are left out, some
missing fields are added with their zero value, and unknown fields are removed.

Source: Consul's documentation of its API, and recorded output of C{consul watch}.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from txconsul.language.duration import format_duration, parse_duration
from txconsul.records.agent import AgentProxy, AgentServiceResponse, AgentUpstream
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import Node
from txconsul.records.field_declarations import fields_of
from txconsul.records.health import HealthCheck, HealthCheckDefinition

Shape = Callable[[Any], object]


def sort_keys(value: object) -> object:
    """Sort the keys of maps at every level, as Go's JSON encoder does."""
    if isinstance(value, dict):
        return {name: sort_keys(item) for name, item in sorted(value.items())}
    return [sort_keys(item) for item in value] if isinstance(value, list) else value


class ResultField(NamedTuple):
    """
    @ivar zero: the value if the field is missing.
    @ivar omitted: whether it is left out when empty.
    """

    name: str
    zero: object = ""
    omitted: bool = False
    shape: Shape = sort_keys


def record(*fields: ResultField, of: type[Record] = Record) -> Shape:
    """
    Return a function that converts a JSON object to one with exactly these fields.

    @param of: its fields that Consul lacks (C{OMIT_WIRE}) follow, unless they are empty.
    """
    listed = {field.name for field in fields}
    fields += _optional(" ".join(extra.json for extra in fields_of(of) if extra.omit_wire and extra.json not in listed))

    def shape(value: object) -> object:
        if not isinstance(value, Mapping):
            return value
        converted = {}
        for field in fields:
            item = value.get(field.name)
            if field.omitted and item in (None, "", 0, [], {}) and not (item == {} and field.zero is None):
                continue
            converted[field.name] = field.zero if item is None else field.shape(item)
        return converted

    return shape


def list_of(of: Shape) -> Shape:
    """Return a function that converts each element of a JSON list. Null stays null."""

    def shape(value: object) -> object:
        return [of(item) for item in value] if isinstance(value, list) else value

    return shape


def _string_fields(names: str) -> tuple[ResultField, ...]:
    return tuple(ResultField(name) for name in names.split())


def _number_fields(names: str) -> tuple[ResultField, ...]:
    return tuple(ResultField(name, 0) for name in names.split())


def _optional(names: str) -> tuple[ResultField, ...]:
    """Fields that are left out when empty."""
    return tuple(ResultField(name, omitted=True) for name in names.split())


def _objects(names: str) -> tuple[ResultField, ...]:
    """Fields that are left out when missing; empty objects are kept."""
    return tuple(ResultField(name, None, omitted=True) for name in names.split())


def _format_duration(value: Any) -> object:
    """Format a duration, from a string or nanoseconds."""
    try:
        return format_duration(parse_duration(value) if isinstance(value, str) and value else int(value or 0))
    except ValueError:
        return value


_INDEXES = _number_fields("CreateIndex ModifyIndex")
_TENANCY = _optional("Namespace Partition")

AS_IS: Shape = sort_keys

KEY = record(
    *_string_fields("Key"),
    *_number_fields("CreateIndex ModifyIndex LockIndex Flags"),
    ResultField("Value", None),
    *_string_fields("Session"),
    *_TENANCY,
)
KEYS = list_of(KEY)

_NODE = record(
    *_string_fields("ID Node Address Datacenter"),
    ResultField("TaggedAddresses", None),
    ResultField("Meta", None),
    *_INDEXES,
    *_optional("Partition PeerName"),
    *_objects("Locality"),
    of=Node,
)
NODES = list_of(_NODE)

_DEFINITION = record(
    ResultField("Interval", "0s", shape=_format_duration),
    ResultField("Timeout", "0s", shape=_format_duration),
    ResultField("DeregisterCriticalServiceAfter", "0s", shape=_format_duration),
    *_string_fields("HTTP"),
    ResultField("Header", None),
    *_string_fields("Method Body TLSServerName"),
    ResultField("TLSSkipVerify", False),
    *_string_fields("TCP"),
    ResultField("TCPUseTLS", False),
    *_string_fields("UDP GRPC OSService"),
    ResultField("GRPCUseTLS", False),
    *_optional("SessionName"),
    of=HealthCheckDefinition,
)


def _convert_definition(value: object) -> object:
    """A check's definition. The agent may use the longer names for durations."""
    if not isinstance(value, Mapping):
        return value
    longer = {name.removesuffix("Duration"): item for name, item in value.items() if name.endswith("Duration")}
    return _DEFINITION({**value, **longer})


_CHECK = record(
    *_string_fields("Node CheckID Name Status Notes Output ServiceID ServiceName"),
    ResultField("ServiceTags", None),
    *_string_fields("Type"),
    *_TENANCY,
    *_number_fields("ExposedPort"),
    *_optional("PeerName"),
    ResultField("Definition", _convert_definition({}), shape=_convert_definition),
    *_INDEXES,
    of=HealthCheck,
)
CHECKS = list_of(_CHECK)

_UPSTREAM = record(
    *_optional("DestinationType DestinationPartition DestinationNamespace DestinationPeer"),
    *_string_fields("DestinationName"),
    *_optional("Datacenter LocalBindAddress LocalBindPort LocalBindSocketPath LocalBindSocketMode Config"),
    ResultField("MeshGateway", {}),
    *_optional("CentrallyConfigured"),
    of=AgentUpstream,
)
_PROXY = record(
    *_optional("EnvoyExtensions DestinationServiceName DestinationServiceID LocalServiceAddress LocalServicePort"),
    *_optional("LocalServiceSocketPath Mode"),
    *_objects("TransparentProxy"),
    *_optional("Config"),
    ResultField("Upstreams", omitted=True, shape=list_of(_UPSTREAM)),
    ResultField("MeshGateway", {}),
    ResultField("Expose", {}),
    *_objects("AccessLogs"),
    of=AgentProxy,
)
AGENT_SERVICE = record(
    *_optional("Kind"),
    *_string_fields("ID Service"),
    ResultField("Tags", None),
    ResultField("Meta", None),
    *_number_fields("Port"),
    *_optional("Ports"),
    *_string_fields("Address"),
    *_optional("SocketPath TaggedAddresses"),
    ResultField("Weights", {"Passing": 0, "Warning": 0}, shape=record(*_number_fields("Passing Warning"))),
    ResultField("EnableTagOverride", False),
    *_optional("CreateIndex ModifyIndex ContentHash"),
    ResultField("Proxy", None, omitted=True, shape=_PROXY),
    *_objects("Connect"),
    *_optional("PeerName"),
    *_TENANCY,
    *_optional("Datacenter"),
    *_objects("Locality"),
    of=AgentServiceResponse,
)
SERVICE = list_of(
    record(
        ResultField("Node", None, shape=_NODE),
        ResultField("Service", None, shape=AGENT_SERVICE),
        ResultField("Checks", None, shape=CHECKS),
    )
)

EVENTS = list_of(
    record(
        *_string_fields("ID Name"),
        ResultField("Payload", None),
        *_string_fields("NodeFilter ServiceFilter TagFilter"),
        *_number_fields("Version LTime"),
    )
)

_ROOT = record(*_string_fields("ID Name RootCert"), ResultField("Active", False), *_INDEXES)
ROOTS = record(*_string_fields("ActiveRootID TrustDomain"), ResultField("Roots", None, shape=list_of(_ROOT)))
LEAF = record(
    *_string_fields("SerialNumber"),
    *_optional("CertPEM PrivateKeyPEM"),
    *_string_fields("Service ServiceURI ValidAfter ValidBefore"),
    *_INDEXES,
)
