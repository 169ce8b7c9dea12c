"""Requests for keys, as a door gets them."""

from typing import Any

from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.query import QueryOptions


def put(key: bytes, value: bytes = b"v", op: str = "set", **more: Any) -> KVSRequest:
    """A change of a key."""
    return KVSRequest(datacenter="dc1", op=op, dir_ent=DirEntry(key=key, value=value, **more))


def get(key: bytes, **options: Any) -> KeyRequest:
    """A question for a key."""
    return KeyRequest(datacenter="dc1", key=key, options=QueryOptions(**options))
