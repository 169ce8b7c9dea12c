"""Requests for keys, as other agents send them."""

from typing import Any

from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.query import QueryOptions


def put(key: bytes = b"a", value: bytes = b"v", **more: Any) -> KVSRequest:
    """Return a request that writes a key."""
    return KVSRequest(op="set", dir_ent=DirEntry(key=key, value=value), **more)


def get(key: bytes = b"a", datacenter: str = "", **options: Any) -> KeyRequest:
    """Return a request that reads a key."""
    return KeyRequest(key=key, datacenter=datacenter, options=QueryOptions(**options))
