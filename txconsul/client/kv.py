"""The key-value store."""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Callable, Mapping
from typing import Any, TypeVar, overload

import msgspec
from msgspec import Struct

from txconsul.client.arguments import checked
from txconsul.client.connection import Connection, is_filtered
from txconsul.client.errors import ClientError, InvalidValue
from txconsul.client.operations import Mode, Part, operation
from txconsul.client.typed_values import field_names, from_string, from_strings
from txconsul.client.watch import Watch
from txconsul.codec.apipath import key_path
from txconsul.net.http.response import Response
from txconsul.watches.plan import Plan

T = TypeVar("T")


class Entry(Struct, frozen=True):
    """
    A key with its value.

    @ivar flags: any number that the writer has chosen.
    @ivar session: the ID of the session that holds the key as a lock; empty for none.
    @ivar modify_index: the Raft index of the last write, for L{KV.put} with C{cas}.
    """

    key: str
    value: bytes
    flags: int = 0
    session: str = ""
    create_index: int = 0
    modify_index: int = 0
    lock_index: int = 0

    @property
    def text(self) -> str:
        """The value as text; U+FFFD stands for what is not UTF-8."""
        return self.value.decode("utf-8", "replace")


class KV(Part[Mode]):
    """Reads and writes keys. A slash at the beginning of a key is left out, as in C{consul kv}."""

    @operation
    async def get(self, key: str) -> Entry | None:
        """@return: the key; None if it does not exist."""
        entries = await self._read(key, {})
        return entries[0] if entries else None

    @operation
    async def get_all(self, prefix: str) -> list[Entry]:
        """@return: all keys that start with C{prefix}, in their order."""
        return await self._read(prefix, {"recurse": ""})

    @operation
    async def put(self, key: str, value: str | bytes, *, flags: int = 0, cas: int | None = None) -> bool:
        """
        Write a key.

        @param cas: write only if this is the key's C{modify_index}; with 0, only if the key does not exist.
        @return: whether it was written.
        """
        params = {**({"flags": str(flags)} if flags else {}), **_cas_params(cas)}
        return await self._write("PUT", key, params, value.encode() if isinstance(value, str) else value)

    @operation
    async def delete(self, key: str, *, cas: int | None = None) -> bool:
        """
        Delete a key.

        @param cas: delete only if this is the key's C{modify_index}.
        @return: False if the index was another one.
        """
        return await self._write("DELETE", key, _cas_params(cas))

    @operation
    async def delete_all(self, prefix: str) -> None:
        """Delete all keys that start with C{prefix}."""
        await self._write("DELETE", prefix, {"recurse": ""})

    @checked
    def watch(self, key: str) -> Watch[Entry | None]:
        """@return: the key, and each new version of it; None while it does not exist."""
        plan = Plan("key", _path(key), {}, lambda entry: entry, absent=True, single=True)
        return Watch(self._connection, plan, lambda fields: None if fields is None else entry_of(fields))

    @overload
    def watch_config(self, name: str) -> Watch[dict[str, str]]: ...
    @overload
    def watch_config(self, name: str, kind: type[T]) -> Watch[T]: ...
    @checked
    def watch_config(self, name: str, kind: object = dict[str, str]) -> Watch[Any]:
        """
        Watch the configuration of a program.

        @param name: a folder, with a slash at its end, or a single key.
        @param kind: for a folder, a dataclass or L{msgspec.Struct} whose fields have the names of the keys, or a
            C{dict}. For a key, also a simple type such as C{int}. Types that are not simple are JSON in the key.
        @return: a value of this type, and a new one after each change. Keys that change together, by a transaction, are
            one change. If the first value is invalid, L{InvalidValue} is raised; a later one is only logged, so that a
            typing error does not stop a program. If the token may not read a key, C{Refused}
            is raised, and the default is not used.
        """
        if name and not name.endswith("/"):
            plan = Plan("key", _path(name), {}, lambda entry: entry_of(entry).text, absent=True, single=True)
            return Watch(self._connection, plan, lambda text: _convert(name, kind, from_string, text))
        start = len(name.removeprefix("/"))

        def strings(entries: list[dict[str, object]]) -> dict[str, str]:
            values = map(entry_of, entries)
            return {entry.key[start:]: entry.text for entry in values if not entry.key.endswith("/")}

        plan = Plan("keyprefix", _path(name), {"recurse": ""}, strings, absent=True)
        missing_keys = _MissingKeys(self._connection, name.removeprefix("/"), field_names(kind))
        return Watch(
            self._connection, plan, lambda values: _convert(name, kind, from_strings, values or {}), missing_keys.verify
        )

    async def _read(self, key: str, params: Mapping[str, str]) -> list[Entry]:
        response = await self._connection.request("GET", _path(key), params, allowed=(404,))
        return entries_of(response.status, response.body)

    async def _write(self, method: str, key: str, params: Mapping[str, str], body: bytes = b"") -> bool:
        response = await self._connection.request(method, _path(key), params, body)
        return response.text.strip() == "true"


class _MissingKeys:
    """
    Tells deleted keys of a folder from those that the token may not read. A list leaves out both, but the request for a
    single key is refused without the permission.
    """

    def __init__(self, connection: Connection, folder: str, fields: list[str]) -> None:
        """@param fields: the names in the folder that the program expects."""
        self._connection = connection
        self._folder = folder
        self._fields = fields
        self._keys: set[str] | None = None

    async def verify(self, response: Response) -> None:
        """@raise Refused: the token may not read a key that is missing in this list."""
        keys = {entry.key for entry in entries_of(response.status, response.body)}
        missing = (self._keys or set()) - keys
        if is_filtered(response) or (self._keys is None and not self._connection.has_token):
            missing |= self._missing_fields(keys)
        for key in sorted(missing):
            await self._connection.request("GET", key_path(key), allowed=(404,))
        self._keys = keys

    def _missing_fields(self, keys: set[str]) -> set[str]:
        if not self._fields:
            return {self._folder} if self._folder and not keys else set()
        present = {key.removeprefix(self._folder).partition("/")[0] for key in keys}
        return {self._folder + field for field in self._fields if field not in present}


def _convert(name: str, kind: object, convert: Callable[[T, object], object], data: T | None) -> object:
    """Convert a watched configuration to the type C{kind}. C{data} is None for a key that does not exist."""
    try:
        return msgspec.convert(None, kind) if data is None else convert(data, kind)
    except msgspec.ValidationError as error:
        cause = "it does not exist" if data is None else str(error)
        raise InvalidValue(f"configuration {name!r}: {cause}") from None


def _cas_params(index: int | None) -> dict[str, str]:
    return {} if index is None else {"cas": str(index)}


def _path(key: str) -> str:
    return key_path(key.removeprefix("/"))


def entries_of(status: int, body: bytes) -> list[Entry]:
    """
    Decode the keys in a response of C{/v1/kv}; none for status 404.

    @raise ClientError: it is not a response of the key-value store.
    """
    try:
        return [] if status == 404 else [entry_of(fields) for fields in json.loads(body)]
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise ClientError(f"the agent's response is not a list of keys: {error!r}") from None


def entry_of(fields: Mapping[str, Any]) -> Entry:
    """A key from its JSON object."""
    return Entry(
        key=fields["Key"],
        value=b64decode(fields["Value"] or ""),
        flags=fields["Flags"],
        session=fields.get("Session") or "",
        create_index=fields["CreateIndex"],
        modify_index=fields["ModifyIndex"],
        lock_index=fields["LockIndex"],
    )
