"""Decode messages as Envoy does, to plain values."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from txconsul.xds.envoy_protobuf import pack_any, read

_TYPES = {
    pack_any(name)["type_url"]: name
    for name in (
        "AggregateCluster",
        "Cluster",
        "ClusterLoadAssignment",
        "ConnectionLimit",
        "DownstreamTlsContext",
        "GrpcBridge",
        "GrpcStats",
        "HttpConnectionManager",
        "HttpProtocolOptions",
        "HttpRBAC",
        "Listener",
        "NetworkRBAC",
        "RouteConfiguration",
        "Router",
        "SniCluster",
        "SpiffeValidator",
        "TcpProxy",
        "TlsInspector",
        "UpstreamTlsContext",
    )
}


def envoy_reads(type_url: str, data: bytes) -> Any:
    """Decode a message of a named type, with all its content."""
    return plain(read(_TYPES[type_url], data))


def pieces(response: bytes | None) -> tuple[str, dict[str, Any], list[str], str]:
    """Decode one response: the type, the resources by name, the removed names, and the nonce."""
    assert response is not None
    answer = read("DeltaDiscoveryResponse", response)
    found = {one.name: envoy_reads(one.resource.type_url, one.resource.value) for one in answer.resources}
    return answer.type_url, found, list(answer.removed_resources), answer.nonce


def plain(value: Any) -> Any:
    """Convert messages to dicts of the fields that are set; wrapped values without their wrapper."""
    if isinstance(value, Message):
        kind = value.DESCRIPTOR.name
        if kind == "Any":
            one: Any = value
            return envoy_reads(one.type_url, one.value)
        if kind.endswith("Value") and list(value.DESCRIPTOR.fields_by_name) == ["value"]:
            return value.value  # type: ignore[attr-defined]  # it was just looked at
        return {
            field.name: field.enum_type.values_by_number[one].name if field.enum_type is not None else plain(one)
            for field, one in value.ListFields()
        }
    if isinstance(value, Mapping):
        return {key: plain(value[key]) for key in value}
    return value if isinstance(value, (str, bytes)) or not hasattr(value, "__len__") else [plain(one) for one in value]
