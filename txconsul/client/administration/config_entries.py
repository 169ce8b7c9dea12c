"""Config entries."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from txconsul.client.administration.objects import decode, decode_list, encode
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import KeyConsistency, ReadOptions, ResultList, cas_params, datacenter_params
from txconsul.records.codec.apipath import api_path

_PATH = "/v1/config"
#: The kind and the name of the only entry that has no field C{Name}.
_MESH = "mesh"


class ConfigEntryInfo(Struct, frozen=True):
    """
    A config entry.

    @ivar fields: all but kind, name, hash and indexes, as in the HTTP API: C{{"Protocol": "http"}}.
    @ivar modify_index: for C{cas}.
    """

    kind: str
    name: str
    fields: dict[str, Any]
    create_index: int
    modify_index: int


class ConfigAPI[Mode = Asynchronous](Part[Mode]):
    """Reads and writes config entries of any kind. The options are those of L{KV<txconsul.client.kv.KV>}."""

    @operation
    async def get(
        self,
        kind: str,
        name: str,
        *,
        consistency: KeyConsistency = "default",
        max_age: float | None = None,
        datacenter: str = "",
    ) -> ConfigEntryInfo | None:
        """Read an entry, or return None if there is none."""
        options = ReadOptions(consistency, max_age, datacenter)
        response = await options.read(self._connection, api_path(_PATH, kind, name), {}, (404,))
        return None if response.status == 404 else decode(response, _entry_of)

    @operation
    async def get_all(
        self, kind: str, *, consistency: KeyConsistency = "default", max_age: float | None = None, datacenter: str = ""
    ) -> ResultList[ConfigEntryInfo]:
        """List the entries of a kind that the token may read."""
        options = ReadOptions(consistency, max_age, datacenter)
        return decode_list(await options.read(self._connection, api_path(_PATH, kind), {}), _entry_of)

    @operation
    async def put(
        self, kind: str, name: str, fields: Mapping[str, object], *, cas: int | None = None, datacenter: str = ""
    ) -> bool:
        """
        Write a whole entry.

        @param cas: write only if this is the entry's C{modify_index}; with 0, only if the entry does not exist.
        @return: whether it was written, or had this content already.
        """
        body = encode({**fields, "Kind": kind} | ({} if kind == name == _MESH else {"Name": name}))
        response = await self._connection.request("PUT", _PATH, cas_params(cas) | datacenter_params(datacenter), body)
        return decode(response, lambda result: result is True)

    @operation
    async def delete(self, kind: str, name: str, *, cas: int | None = None, datacenter: str = "") -> bool:
        """
        Delete an entry. It is no error if there is none.

        @param cas: delete only if this is the entry's C{modify_index}.
        @return: False if the index was another one.
        """
        params = cas_params(cas) | datacenter_params(datacenter)
        response = await self._connection.request("DELETE", api_path(_PATH, kind, name), params)
        return decode(response, lambda result: result is not False)


def _entry_of(fields: dict[str, Any]) -> ConfigEntryInfo:
    kind = fields.pop("Kind")
    fields.pop("Hash", None)  # the server computes it
    return ConfigEntryInfo(kind, fields.pop("Name", kind), fields, fields.pop("CreateIndex"), fields.pop("ModifyIndex"))
