"""Validates the metadata of nodes and services."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from txconsul.errors import InvalidRequest

#: Consul's documented limits.
PAIRS_MAX = 64
KEY_CHARACTERS_MAX = 128
VALUE_CHARACTERS_MAX = 512
#: Keys with this prefix are reserved for Consul.
RESERVED_PREFIX = "consul-"
#: Reserved keys that users may set for mesh gateways.
_MESH_GATEWAY_KEYS = frozenset({"consul-wan-federation"})
_KEY = re.compile(r"[a-zA-Z0-9_-]+")


def node_metadata_problem(metadata: Mapping[str, str]) -> str:
    """Return the error in a node's metadata, or an empty text. Its values are limited in characters, not in bytes."""
    return _problem(metadata, frozenset(), len)


def service_metadata_problem(kind: str, metadata: Mapping[str, str] | None) -> str:
    """Return the error in the metadata of a service of this kind, or an empty text."""
    return _problem(metadata, _MESH_GATEWAY_KEYS if kind == "mesh-gateway" else frozenset(), _byte_length)


def check_service_metadata(kind: str, metadata: Mapping[str, str] | None) -> None:
    """Raise L{InvalidRequest} if the metadata of a service of this kind is invalid."""
    if metadata and (problem := service_metadata_problem(kind, metadata)):
        raise InvalidRequest(problem)


def check_metadata_filter(metadata: Mapping[str, str] | None) -> None:
    """Raise L{InvalidRequest} if a filter for the metadata of nodes is invalid. It may have reserved keys."""
    if problem := _problem(metadata, None, _byte_length):
        raise InvalidRequest(problem)


def _byte_length(value: str) -> int:
    return len(value.encode("utf-8", "replace"))


def _problem(metadata: Mapping[str, str] | None, allowed: frozenset[str] | None, length: Callable[[str], int]) -> str:
    """
    Return the first error in some metadata, or an empty text.

    @param allowed: reserved keys that may be used; None for all.
    @param length: measures a value.
    """
    if not metadata:
        return ""
    if len(metadata) > PAIRS_MAX:
        return f"Node metadata cannot contain more than {PAIRS_MAX} key/value pairs"
    for key in sorted(metadata):
        if problem := _pair_problem(key, length(metadata[key]), allowed):
            return f"Couldn't load metadata pair ('{key}', '{metadata[key]}'): {problem}"
    return ""


def _pair_problem(key: str, value_length: int, allowed: frozenset[str] | None) -> str:
    if not key:
        return "Key cannot be blank"
    if not _KEY.fullmatch(key):
        return "Key contains invalid characters"
    if len(key) > KEY_CHARACTERS_MAX:
        return f"Key is too long (limit: {KEY_CHARACTERS_MAX} characters)"
    if key.startswith(RESERVED_PREFIX) and allowed is not None and key not in allowed:
        return f"Key prefix '{RESERVED_PREFIX}' is reserved for internal use"
    if value_length > VALUE_CHARACTERS_MAX:
        return f"Value is too long (limit: {VALUE_CHARACTERS_MAX} characters)"
    return ""
