"""Makes the C{Entries} of a rehearsal, and divides them among requests."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from txconsul.cli.api_client import APIClient
from txconsul.cli.commands.calls.reading import ANY, Item
from txconsul.records.codec.apipath import api_path
lazy from txconsul.records.codec.json import encode

if TYPE_CHECKING:
    from txconsul.records.config_entry.base import ConfigEntry

KIND = "service-intentions"
#: The room in a request that needs no permission to write, in bytes of JSON, and what each object takes besides.
_REQUEST_BYTES, _OBJECT_BYTES = 12_000, 16


def entries_of(written: Iterable[ConfigEntry], deleted: Iterable[tuple[str, str]] = ()) -> list[Item]:
    """Return the C{Entries} for config entries of any kind. @param deleted: kinds and names."""
    entries = [json.loads(encode(entry)) for entry in written if entry.KIND == KIND]
    return entries + [{"Name": name} for kind, name in deleted if kind == KIND]


def entries_with(client: APIClient, intentions: Iterable[Mapping[str, Any]]) -> list[Item]:
    """Return the C{Entries} after some intentions are written. One without an action or permissions is deleted."""
    entries: dict[str, Item] = {}
    for intention in intentions:
        name, source = str(intention.get("DestinationName", "")), intention.get("SourceName", "")
        if name.lower() not in entries:
            path = api_path("/v1/config", KIND, name)
            response = client.call("GET", path, allowed=(200, 404), error_prefix="Error reading the intentions")
            body = response.read()
            entries[name.lower()] = json.loads(body) if response.status == 200 else {"Name": name}
        entry, rule = entries[name.lower()], {key: intention.get(key) for key in ("Action", "Permissions")}
        entry["Sources"] = [one for one in entry.get("Sources") or () if one["Name"] != source or one.get("Peer")]
        if any(rule.values()):
            entry["Sources"].append({"Name": source, **rule})
    return [*entries.values()]


class RehearsalPart(NamedTuple):
    """
    One request of a rehearsal.

    @ivar names: those of its entries, in lower case.
    @ivar elsewhere: for the first request, those of the other requests' entries; otherwise None.
    """

    entries: list[Item]
    names: set[str]
    elsewhere: set[str] | None

    def decides(self, name: str) -> bool:
        """Return whether its result counts for a destination. The first request's does for those without an entry."""
        return name in self.names if self.elsewhere is None else name not in self.elsewhere


def in_requests(entries: Sequence[Item]) -> list[RehearsalPart]:
    """
    Divide entries among small requests. Only an entry that is large by itself makes a large one.

    What happens to a destination's callers depends on its own entry and on that for all destinations. So each request
    has the latter.
    """
    latest = {entry["Name"].lower(): entry for entry in entries}
    shared = [latest.pop(ANY)] if ANY in latest else []
    shared_size = sum(map(_size, shared))
    room = _REQUEST_BYTES - shared_size if shared_size < _REQUEST_BYTES else shared_size
    groups: list[dict[str, Item]] = [{}]
    used = 0
    for name, entry in latest.items():
        size = _size(entry)
        if groups[-1] and used + size > room:
            groups.append({})
            used = 0
        groups[-1][name] = entry
        used += size
    elsewhere = latest.keys() - groups[0].keys()
    return [
        RehearsalPart([*shared, *group.values()], {*group}, elsewhere if group is groups[0] else None)
        for group in groups
        if entries
    ]


def _size(entry: Item) -> int:
    text = json.dumps(entry)
    return len(text) + _OBJECT_BYTES * text.count("{")
