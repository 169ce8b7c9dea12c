"""
Requests for the key-value store.

Keys are strings, with surrogates for bytes that are not UTF-8; values are bytes. Every function may raise L{ApiError}.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from txconsul.cli.api_client import APIClient, ApiError, APIResponse, StatusError
from txconsul.codec.apipath import key_path
from txconsul.language.duration import format_duration

#: The most keys that an agent puts into one page.
_PAGE_KEYS = 1000


class KeyAndValue(NamedTuple):
    """One key with its value."""

    key: str
    value: bytes
    flags: int = 0
    session: str = ""
    create_index: int = 0
    modify_index: int = 0
    lock_index: int = 0
    namespace: str = ""
    partition: str = ""


def strip_slash(key: str) -> str:
    """A key without a leading slash, which many users type; no key has one."""
    return key.removeprefix("/")


def fetch(client: APIClient, key: str, *, consistent: bool = False) -> KeyAndValue | None:
    """One key, or None where there is none."""
    entries = list(_decode_entries(_read(client, key, {"consistent": ""} if consistent else {})))
    return entries[0] if entries else None


def list_entries(client: APIClient, prefix: str) -> Iterator[KeyAndValue]:
    """All keys with a prefix, as they arrive."""
    return _decode_entries(_read(client, prefix, {"recurse": ""}))


def api_entries(client: APIClient, key: str, *, recurse: bool) -> Iterator[dict[str, Any]]:
    """Return one key, or all keys with a prefix, with the fields of the API, as they arrive."""
    return _response_items(_read(client, key, {"recurse": ""} if recurse else {}))


def keys(client: APIClient, prefix: str, separator: str) -> Iterator[str]:
    """The names of keys with a prefix, cut after the first separator behind the prefix, as they arrive."""
    params = {"keys": "", **({"separator": separator} if separator else {})}
    return map(str, _response_items(_read(client, prefix, params)))


def first_expiring_key(client: APIClient, prefix: str) -> str | None:
    """
    Return the first key with a prefix that expires. Agents without pages of keys, such as Consul's, know of none.

    @raise ApiError: a request fails.
    """
    params = {"prefix": prefix, "limit": str(_PAGE_KEYS)}
    while True:
        try:
            response = client.call("GET", "/v1/txconsul/kv", params)
        except StatusError as error:
            if error.status == 404 or "The servers run Consul" in str(error):
                return None
            raise
        page: dict[str, Any] = response.fields()
        for entry in page.get("Keys") or ():
            if entry.get("ExpiresAt"):
                return str(entry["Key"])
        # Unlike the field After, the link also has keys that are not UTF-8.
        query = urlsplit(response.headers.get("link", "").partition(">")[0].lstrip("<")).query
        if not (after := dict(parse_qsl(query, errors="surrogateescape")).get("after")):
            return None
        params["after"] = after


def put(client: APIClient, key: str, value: bytes, params: Mapping[str, str], flags: int = 0, ttl: int = 0) -> bool:
    """
    Write a key.

    @param params: such as C{{"cas": "7"}}.
    @param ttl: the key expires after this time, in ns; 0 for never.
    @return: whether the condition in C{params} held.
    """
    query = {**params, **({"flags": str(flags)} if flags else {})}
    path = key_path(key)
    if ttl:
        path, query["ttl"] = key_path(key, "/v1/txconsul/kv"), format_duration(ttl)
    headers = {"Content-Type": "application/octet-stream"}
    return b"true" in client.call("PUT", path, query, body=value, headers=headers).read()


def set_operation(key: str, value: bytes, flags: int) -> bytes:
    """An operation for L{transact} that writes a key."""
    return json.dumps({"KV": {"Verb": "set", "Key": key, "Value": b64encode(value).decode(), "Flags": flags}}).encode()


def transact(client: APIClient, operations: Sequence[bytes]) -> None:
    """Do all operations in one transaction. If the agent refuses one, none is done."""
    client.call("PUT", "/v1/txn", body=b"[" + b",".join(operations) + b"]").read()


def delete(client: APIClient, key: str, params: Mapping[str, str]) -> bool:
    """
    Delete a key, or with C{recurse} all keys with a prefix.

    @return: whether the condition in C{params} held.
    """
    return b"true" in client.call("DELETE", key_path(key), params).read()


def _decode_entries(response: APIResponse) -> Iterator[KeyAndValue]:
    try:
        yield from map(_decode_entry, _response_items(response))
    except (KeyError, TypeError, ValueError, OverflowError) as error:
        raise ApiError(f"the agent's answer is no list of keys: {error}") from None


def _decode_entry(fields: Mapping[str, Any]) -> KeyAndValue:
    key = fields["Key"]
    if not isinstance(key, str):
        raise TypeError(f"a key is {type(key).__name__}")
    return KeyAndValue(
        key=key,
        value=b64decode(fields.get("Value") or ""),
        flags=int(fields.get("Flags", 0)),
        session=str(fields.get("Session") or ""),
        create_index=int(fields.get("CreateIndex", 0)),
        modify_index=int(fields.get("ModifyIndex", 0)),
        lock_index=int(fields.get("LockIndex", 0)),
        namespace=str(fields.get("Namespace") or ""),
        partition=str(fields.get("Partition") or ""),
    )


def _read(client: APIClient, key: str, params: Mapping[str, str]) -> APIResponse:
    return client.call("GET", key_path(key), params, allowed=(200, 404))


def _response_items(response: APIResponse) -> Iterator[Any]:
    if response.status == 404:
        response.read()
        return iter(())
    return response.elements()
