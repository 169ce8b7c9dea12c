"""Names the callers that a change of intentions would cut off: for C{-dry-run}, and in a warning after a write."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import batched
from typing import TYPE_CHECKING, Any

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call, Failed
from txconsul.cli.commands.calls.reading import Item, ReadCalls, all_datacenters
from txconsul.records.codec.apipath import api_path
from txconsul.records.mesh.call_constants import DENIED
lazy from txconsul.records.codec.json import encode

if TYPE_CHECKING:
    from txconsul.records.config_entry.base import ConfigEntry

KIND = "service-intentions"
#: The exit statuses of a rehearsal that has found callers, and of one that cannot know.
CUTS_OFF, NOT_KNOWN = 2, 3
#: The longest time in seconds that a write waits for a response of its rehearsal.
WARNING_SECONDS = 1.5
#: The most callers in a warning.
WARNED_MAX = 20
#: The most entries in one request, unless the entry for all destinations is among them.
_ENTRIES_MAX = 100
_UNKNOWN = "It is not known whether a caller would be cut off."

#: The C{Entries} of a rehearsal, or a function that asks the agent for them.
type Change = Sequence[Item] | Callable[[APIClient], Sequence[Item]]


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


def read_rehearsal(client: APIClient, entries: Sequence[Item], datacenters: list[str] | None = None) -> ReadCalls:
    """Ask whom some entries would cut off; by default in all datacenters. Errors become gaps."""
    try:
        found = ReadCalls(datacenters or all_datacenters(client))
    except ApiError as error:
        found = ReadCalls([])
        found.errors[""] = error
    has_wildcard = any(entry["Name"] == "*" for entry in entries)
    for some in [entries] if has_wildcard else batched(entries, _ENTRIES_MAX, strict=False):
        found.read(client, {}, {"Entries": some})
    return found


def rehearse(call: Call, client: APIClient, entries: Sequence[Item]) -> int:
    """Print whom some entries would cut off, and return the exit status. @raise Failed: they are not valid."""
    call.warn_ignored("with -dry-run, since intentions apply in all datacenters", "datacenter")
    if not entries:
        call.print("No intention would change.")
        return 0
    found = read_rehearsal(client, entries)
    for error in found.errors.values():
        if not found.datacenters or (isinstance(error, StatusError) and error.status == 400):
            raise Failed(str(error))
    return print_rehearsal(call, client, found)


def print_rehearsal(call: Call, client: APIClient, found: ReadCalls) -> int:
    """Print the result of a rehearsal, and return its exit status."""
    call.print_lines(_lines(found, "Would cut off", "May cut off"))
    if (status := status_of(found)) == NOT_KNOWN:
        call.print(_UNKNOWN)
    elif not status:
        call.print("No caller that was seen would be cut off.")
    found.print_limits(call, client)
    return status


def print_with_changes(call: Call, client: APIClient, found: ReadCalls) -> None:
    """Print the result of a rehearsal in a dry run of C{apply} or C{undo}. Only the callers go to standard output."""
    call.print_lines(_lines(found, "Would cut off", "May cut off"))
    if status_of(found) == NOT_KNOWN:
        call.print_error(_UNKNOWN)
    found.print_limits(call, client)


def status_of(found: ReadCalls) -> int:
    """Return the exit status of a rehearsal."""
    return CUTS_OFF if found.calls else NOT_KNOWN if found.gaps() else 0


@contextmanager
def warning_of_callers(call: Call, change: Change) -> Iterator[None]:
    """
    Rehearse the write in this block, in its own datacenter, and then warn of the callers that it has cut off.

    A rehearsal that fails or takes long is given up, and the write goes on without a warning.
    """
    lines = _warnings(call, change) if change else []
    yield
    for line in lines[:WARNED_MAX]:
        call.print_error(f"Warning: {line}")
    if len(lines) > WARNED_MAX:
        call.print_error(f"Warning: this may cut off {len(lines) - WARNED_MAX} more")


def _warnings(call: Call, change: Change) -> list[str]:
    with suppress(Failed, ValueError):
        client = call.connect(call.settings()._replace(patience=WARNING_SECONDS))
        entries = change(client) if callable(change) else change
        return _lines(read_rehearsal(client, entries, [""]), "this cuts off", "this may cut off")
    return []


def _lines(found: ReadCalls, surely: str, perhaps: str) -> list[str]:
    """Return a line for each caller."""
    lines = []
    for one in found.calls:
        pair = f"{found.source(one)} => {found.destination(one)}"
        seen = f"count {one['Count']}, last seen {found.last_seen(one)}"
        if one["Effect"] == DENIED:
            lines.append(f"{surely} {pair}: {seen}")
        else:
            lines.append(f"{perhaps} {pair}: {seen}. Permissions or a JWT decide, and requests are not recorded")
    return lines
