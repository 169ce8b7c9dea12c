"""The key-value store."""

from __future__ import annotations

import json
import math
from base64 import b64decode
from collections.abc import Mapping
from typing import Any, overload

from txconsul.client.arguments import checked
from txconsul.client.connection import Connection, is_filtered
from txconsul.client.errors import ClientError, Refused
from txconsul.client.keys import transactions
from txconsul.client.keys.entries import Entry, entries_of, entry_of
from txconsul.client.keys.events import Events, present_position
from txconsul.client.keys.extensions import KV_PATH, needs_txconsul
from txconsul.client.keys.pages import Scan
from txconsul.client.keys.transactions import OperationResult, Transaction
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import (
    KeptConsistency,
    KeyConsistency,
    ReadOptions,
    ResultList,
    age_of,
    cas_params,
    datacenter_params,
    with_age,
)
from txconsul.client.watch import Watch
from txconsul.net.http_client.response import Response
from txconsul.records.codec.apipath import key_path
from txconsul.records.watches.plan import Plan
lazy from txconsul.client.typed_values import ConfigDecoder

_ANONYMOUS_ACCESSOR = "00000000-0000-0000-0000-000000000002"


class KV[Mode = Asynchronous](Part[Mode]):
    """
    Reads and writes keys. A slash at the beginning of a key is left out, as in C{consul kv}.

    C{datacenter} replaces that of the client. C{consistency} says who responds to a read: the leader (C{default}), the
    leader after a majority has confirmed it (C{consistent}), or any server (C{stale}). If a stale result is older than
    C{max_age} seconds, the leader is asked. C{kept} is like C{stale}, but a client agent also stores the keys, and
    serves them in an outage of the servers.
    """

    @operation
    async def get(
        self, key: str, *, consistency: KeptConsistency = "default", max_age: float | None = None, datacenter: str = ""
    ) -> Entry | None:
        """@return: the key; None if it does not exist."""
        entries = await self._read(key, {}, ReadOptions(consistency, max_age, datacenter, can_keep=True))
        return entries[0] if entries else None

    @operation
    async def get_all(
        self,
        prefix: str,
        *,
        consistency: KeptConsistency = "default",
        max_age: float | None = None,
        datacenter: str = "",
    ) -> ResultList[Entry]:
        """@return: all keys that start with C{prefix}, in their order."""
        return await self._read(prefix, {"recurse": ""}, ReadOptions(consistency, max_age, datacenter, can_keep=True))

    @operation
    async def put(
        self,
        key: str,
        value: str | bytes,
        *,
        flags: int = 0,
        cas: int | None = None,
        ttl: float | None = None,
        datacenter: str = "",
    ) -> bool:
        """
        Write a key.

        @param cas: write only if this is the key's C{modify_index}; with 0, only if the key does not exist.
        @param ttl: seconds after which the key is deleted, unless it is written again.
        @return: whether it was written.
        @raise Unsupported: there is a C{ttl}, and the agent or a server runs Consul. Nothing was written.
        """
        params = {**({"flags": str(flags)} if flags else {}), **cas_params(cas), **datacenter_params(datacenter)}
        data = value.encode() if isinstance(value, str) else value
        if ttl is None:
            return await self._write("PUT", _path(key), params, data)
        if not 0 < ttl < math.inf:
            raise ValueError(f"ttl must be a number of seconds above 0, or None, not {ttl}")
        params["ttl"] = f"{math.ceil(ttl * 1000)}ms"
        with needs_txconsul("keys that expire"):  # at its own path, Consul would ignore the time and keep the key
            return await self._write("PUT", key_path(key.removeprefix("/"), KV_PATH), params, data)

    @operation
    async def delete(self, key: str, *, cas: int | None = None, datacenter: str = "") -> bool:
        """
        Delete a key.

        @param cas: delete only if this is the key's C{modify_index}.
        @return: False if the index was another one.
        """
        return await self._write("DELETE", _path(key), cas_params(cas) | datacenter_params(datacenter))

    @operation
    async def delete_all(self, prefix: str, *, datacenter: str = "") -> None:
        """Delete all keys that start with C{prefix}."""
        await self._write("DELETE", _path(prefix), {"recurse": "", **datacenter_params(datacenter)})

    @operation
    async def transact(
        self,
        transaction: Transaction,
        *,
        consistency: KeyConsistency = "default",
        max_age: float | None = None,
        datacenter: str = "",
    ) -> ResultList[OperationResult]:
        """
        Apply all operations of a transaction, or none.

        @param consistency: cannot be C{stale} with a write or C{check_lock}.
        @return: one result for each operation.
        @raise TransactionFailed: none was applied.
        @raise Refused: the token may not read the key of a C{get}.
        @raise Unreachable: there is no response, so it may have been applied.
        """
        request = transactions.TransactionRequest(transaction)
        options = ReadOptions(consistency, max_age, datacenter)
        if consistency == "stale" and (request.checks_lock or not request.only_reads):
            raise ValueError("a transaction that writes or checks a lock cannot be stale")
        if (check := request.permission_check()) is not None:
            await self._transact(check, options)
        return await self._transact(request, options)

    async def _transact(
        self, request: transactions.TransactionRequest, options: ReadOptions
    ) -> ResultList[OperationResult]:
        path, allowed = transactions.PATH, (transactions.CONFLICT,)
        if request.only_reads:
            response = await options.read(self._connection, path, {}, allowed, request.body)
        else:
            response = await self._connection.request("PUT", path, options.params, request.body, allowed=allowed)
        return with_age(ResultList(request.results(response.body)), age_of(response))

    @checked
    def scan(
        self,
        prefix: str,
        *,
        page_size: int = 100,
        after: str = "",
        reverse: bool = False,
        consistency: KeyConsistency = "default",
        max_age: float | None = None,
        datacenter: str = "",
    ) -> Scan:
        """
        Iterate over the keys with a prefix, in their order, and read them in pages. This needs txconsul.

        @param page_size: keys for each request, 1,000 at most.
        @param after: start with the key that follows this one.
        @param reverse: the last key comes first.
        """
        options = ReadOptions(consistency, max_age, datacenter)
        return Scan(self._connection, prefix.removeprefix("/"), page_size, after.removeprefix("/"), reverse, options)

    @checked
    def events(self, prefix: str, *, after: int | None = None, datacenter: str = "") -> Events:
        """
        Iterate over the changes of the keys with a prefix. This needs txconsul with C{kv_events}.

        @param after: the C{position} of an event, or one from L{event_position}. By default, the events start when the
            first one is awaited.
        """
        return Events(self._connection, prefix.removeprefix("/"), after, datacenter)

    @operation
    async def event_position(self, prefix: str, *, datacenter: str = "") -> int:
        """@return: the present position, for L{events}. To keep a copy of keys, get it before you read them."""
        return await present_position(self._connection, prefix.removeprefix("/"), datacenter)

    @checked
    def watch(
        self, key: str, *, consistency: KeptConsistency = "default", max_age: float | None = None, datacenter: str = ""
    ) -> Watch[Entry | None]:
        """@return: the key, and each new version of it; None while it does not exist."""
        plan = Plan("key", _path(key), {}, lambda entry: entry, absent=True, single=True)
        options = ReadOptions(consistency, max_age, datacenter, can_keep=True)
        return Watch(self._connection, plan, lambda one: None if one is None else entry_of(one), options=options)

    @overload
    def watch_config(
        self, name: str, *, consistency: KeptConsistency = "default", max_age: float | None = None, datacenter: str = ""
    ) -> Watch[dict[str, str]]: ...
    @overload
    def watch_config[T](
        self,
        name: str,
        kind: type[T],
        *,
        consistency: KeptConsistency = "default",
        max_age: float | None = None,
        datacenter: str = "",
    ) -> Watch[T]: ...
    @checked
    def watch_config(
        self,
        name: str,
        kind: object = dict[str, str],
        *,
        consistency: KeptConsistency = "default",
        max_age: float | None = None,
        datacenter: str = "",
    ) -> Watch[Any]:
        """
        Watch the configuration of a program.

        @param name: a folder, with a slash at its end, or a single key.
        @param kind: for a folder, a dataclass, L{msgspec.Struct} or pydantic model whose fields have the names of the
            keys, or a C{dict}. For a key, also a simple type such as C{int}. Lists and objects are JSON in their key.
        @return: a value of this type, and a new one after each change. Keys that change together, by a transaction, are
            one change. If the first value is invalid, L{InvalidValue} is raised; a later one is only logged, so that a
            typing error does not stop a program. If the token may not read a key, C{Refused}
            is raised, and the default is not used.
        """
        decoder = ConfigDecoder(name, kind)
        options = ReadOptions(consistency, max_age, datacenter, can_keep=True)
        # The values stay in base64 while changes are detected, which needs JSON.
        if name and not name.endswith("/"):
            plan = Plan("key", _path(name), {}, lambda entry: entry["Value"] or "", absent=True, single=True)
            return Watch(
                self._connection,
                plan,
                lambda text: decoder.decode(None if text is None else b64decode(text)),
                options=options,
            )
        folder = name.removeprefix("/")

        def encoded(entries: list[dict[str, str]]) -> dict[str, str]:
            keys = (entry for entry in entries if not entry["Key"].endswith("/"))
            return {entry["Key"].removeprefix(folder): entry["Value"] or "" for entry in keys}

        def decode(values: dict[str, str] | None) -> object:
            return decoder.decode({key: b64decode(text) for key, text in (values or {}).items()})

        plan = Plan("keyprefix", _path(name), {"recurse": ""}, encoded, absent=True)
        unkept = ReadOptions("stale", datacenter=datacenter) if options.is_kept else options
        missing = _MissingKeys(self._connection, folder, decoder.field_names, options, unkept)
        return Watch(self._connection, plan, decode, missing.verify, options)

    async def _read(self, key: str, params: Mapping[str, str], options: ReadOptions) -> ResultList[Entry]:
        response = await options.read(self._connection, _path(key), params, allowed=(404,))
        return with_age(ResultList(entries_of(response.status, response.body)), age_of(response))

    async def _write(self, method: str, path: str, params: Mapping[str, str], body: bytes = b"") -> bool:
        text = (await self._connection.request(method, path, params, body)).text.strip()
        if text not in ("true", "false"):
            raise ClientError(f"{method} {path}: the agent's response is neither true nor false: {text[:80]!r}")
        return text == "true"


class _MissingKeys:
    """
    Tells deleted keys of a folder from those that the token may not read. A list leaves out both, but the request for a
    single key is refused without the permission.
    """

    def __init__(
        self, connection: Connection, folder: str, fields: list[str], options: ReadOptions, unkept: ReadOptions
    ) -> None:
        """
        Begin without a listing.

        @param fields: the names in the folder that the program expects.
        @param unkept: for the reads that a start in an outage does not need, so that the agent does not store them.
        """
        self._connection = connection
        self._folder = folder
        self._fields = fields
        self._options = options
        self._unkept = unkept
        self._keys: set[str] | None = None

    async def verify(self, response: Response) -> None:
        """Read each key that a folder's listing lacks. @raise Refused: the token may not read one of those keys."""
        keys = {entry.key for entry in entries_of(response.status, response.body)}
        lost_keys, is_kept = (self._keys or set()) - keys, self._options.is_kept
        await self._read_each(lost_keys, self._unkept)
        # The next start needs the kept reads of all missing fields, and a restarted agent has deleted earlier ones.
        if is_filtered(response) or ((self._keys is None or is_kept) and not self._connection.has_token):
            try:
                await self._read_each(self._missing_fields(keys) - (set() if is_kept else lost_keys), self._options)
            except Refused as error:
                if error.status != 403 or is_filtered(response) or not await self._is_told_of_hidden_keys():
                    raise
        self._keys = keys

    async def _read_each(self, keys: set[str], options: ReadOptions) -> None:
        for key in sorted(keys):
            # A transaction can write a key that is too long for a URL, or is refused in one.
            await options.read(self._connection, key_path(key), {}, allowed=(400, 404, 414, 431))

    async def _is_told_of_hidden_keys(self) -> bool:
        """
        Return whether the agent's default token reads the folder. The anonymous token is not told that a list lacks
        keys, and replaces a local token in other datacenters.
        """
        response = await self._unkept.read(self._connection, "/v1/acl/token/self", {}, allowed=(403, 404))
        if response.status != 200:
            return False
        token = json.loads(response.body)
        may_be_remote = "dc" in self._options.params or bool(self._connection.datacenter)
        return token["AccessorID"] != _ANONYMOUS_ACCESSOR and not (token.get("Local") and may_be_remote)

    def _missing_fields(self, keys: set[str]) -> set[str]:
        if not self._fields:
            return {self._folder} if self._folder and not keys else set()
        names = [key.removeprefix(self._folder) + "/" for key in keys]

        def is_present(path: str) -> bool:
            """Return whether a field has a key, keys below it, or may be in the JSON of a key above it."""
            return any(name.startswith(path) or path.startswith(name) for name in names)

        return {self._folder + field for field in self._fields if not is_present(field.removesuffix("/") + "/")}


def _path(key: str) -> str:
    return key_path(key.removeprefix("/"))
