"""Decode messages as Envoy does, to the shape of its JSON. Fields that no table declares keep their numbers."""

from base64 import b64encode
from collections.abc import Iterator
from struct import unpack
from typing import Any

from google.protobuf.json_format import MessageToDict
from google.protobuf.struct_pb2 import Struct

from txconsul.connect.proxies.envoy_protobuf import ENUMS, INTEGERS, MESSAGES, NAMES, WRAPPERS, duration
from txconsul.features.envoy.resources.resource import Resource


def envoy_reads(type_url: str, data: bytes) -> Any:
    """Decode a message of a named type, with all its content."""
    return decode(NAMES.get(type_url, ""), data)


def content(resource: Resource) -> bytes:
    """Return the message of a resource, without its wrappers."""
    return bytes(_raw(_raw(_raw(resource.data)[2])[2]).get(2, b""))


def pieces(response: bytes | None) -> tuple[str, dict[str, Any], list[str], str]:
    """Decode one response: the type, the resources by name, the removed names, and the nonce."""
    assert response is not None
    answer = decode("DeltaDiscoveryResponse", response)
    found = {one["name"]: one["resource"] for one in answer.get("resources", ())}
    for resource in found.values():
        assert resource.pop("@type") == answer["type_url"]
    return answer["type_url"], found, answer.get("removed_resources", []), answer["nonce"]


def versions(response: bytes | None) -> dict[str, str]:
    """Return the versions of the resources in a response, by name."""
    return {one["name"]: one["version"] for one in decode("DeltaDiscoveryResponse", response or b"")["resources"]}


def decode(message: str, data: bytes) -> dict[str, Any]:
    """Decode a message, given its name in the table."""
    by_number = {field.number: (name, field) for name, field in MESSAGES.get(message, {}).items()}
    found: dict[str, Any] = {}
    for number, raw in _fields(data):
        if number not in by_number:
            found[str(number)] = raw
            continue
        name, field = by_number[number]
        if field.is_map:
            entry = _raw(raw)
            found.setdefault(name, {})[entry[1].decode()] = _value(field.type, entry.get(2, b""))
        elif field.is_list:
            found.setdefault(name, []).append(_value(field.type, raw))
        else:
            found[name] = _value(field.type, raw)
    return found


def _value(kind: str, raw: Any) -> Any:
    if kind in WRAPPERS:
        return _value(WRAPPERS[kind], _raw(raw).get(1, {"StringValue": b"", "DoubleValue": bytes(8)}.get(kind, 0)))
    if kind in INTEGERS:
        return bool(raw) if kind == "bool" else raw - 2**64 if raw >= INTEGERS[kind].stop else raw
    if kind in ENUMS:
        return next((name for name, number in ENUMS[kind].items() if number == raw), raw)
    return _READERS[kind](raw) if kind in _READERS else decode(kind, raw)


def _any(raw: bytes) -> Any:
    url = _raw(raw)[1].decode()
    return {"@type": url, **envoy_reads(url, _raw(raw).get(2, b""))}


_READERS: dict[str, Any] = {
    "string": bytes.decode,
    "bytes": lambda raw: b64encode(raw).decode(),
    "double": lambda raw: unpack("<d", raw)[0],
    "Any": _any,
    "Duration": lambda raw: duration(_raw(raw).get(1, 0) * 10**9 + _raw(raw).get(2, 0)),
    "Struct": lambda raw: MessageToDict(Struct.FromString(raw)),
}


def _raw(data: bytes) -> dict[int, Any]:
    return dict(_fields(data))


def _fields(data: bytes) -> Iterator[tuple[int, Any]]:
    at = 0
    while at < len(data):
        tag, at = _varint(data, at)
        if tag & 7 == 0:
            number, at = _varint(data, at)
            yield tag >> 3, number
        else:
            size, at = _varint(data, at) if tag & 7 == 2 else (8 if tag & 7 == 1 else 4, at)
            yield tag >> 3, data[at : at + size]
            at += size


def _varint(data: bytes, at: int) -> tuple[int, int]:
    number = shift = 0
    while True:
        number |= (data[at] & 0x7F) << shift
        shift, at = shift + 7, at + 1
        if data[at - 1] < 0x80:
            return number, at
