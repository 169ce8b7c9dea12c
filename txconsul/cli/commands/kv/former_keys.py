"""Finds in the history what keys were at an earlier time."""

from __future__ import annotations

from base64 import b64decode
from urllib.parse import unquote, unquote_to_bytes

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call, Failed
from txconsul.cli.commands.history_requests import Row, read_changes, short_time
from txconsul.cli.commands.kv.leader_clock import leader_clock_offset
from txconsul.cli.commands.progress import ProgressLines
from txconsul.cli.go_error_messages import go_quoted
from txconsul.language.duration import SECOND
from txconsul.language.go.time import format_time, pack_time, parse_time, unpack_time
from txconsul.records.history import KEY, Content, GapCause
from txconsul.records.kv.keys import DirEntry

_USE_INDEX = 'Find the first wrong change with "txconsul history key PREFIX", and use -before=INDEX.'


def read_former_keys(call: Call, client: APIClient, prefix: str, since: str, after: int) -> list[DirEntry]:
    """
    Return the keys with a prefix that have changed since a time or after an index, as they were then.

    If the leader's clock differs from this one, the time can mean two moments. No key may have changed between them.

    @raise Failed: the history lacks changes since then, or the time does not tell which changes to take back.
    @raise ApiError: it cannot be read.
    """
    former: dict[str, DirEntry | None] = {}
    show_progress = ProgressLines(call).print
    later = 0
    if offset := leader_clock_offset(client) if since else 0:
        moment = unpack_time(parse_time(since))
        earlier, later = sorted((moment, moment + offset))
        since = format_time(pack_time(max(earlier, 0)))
    for row in read_changes(client, kind=KEY, prefix=prefix, since=since, after=str(after), content="true"):
        if row["Action"] == "gap":
            raise Failed(f"Error! {_refusal(row)} Nothing was written.")
        if later and unpack_time(parse_time(row["Time"])) < later:
            raise Failed(f"Error! {_doubt(row, offset)} Nothing was written.")
        former[row["ID"]] = entry_of(row, row["Before"]) if row["Before"] else None  # the oldest change comes last
        show_progress(f"Reading the history: {len(former)} keys")
    return sorted(filter(None, former.values()), key=lambda entry: entry.key)


def _doubt(row: Row, offset: int) -> str:
    """Return why a change stops a restore if the clocks differ, and what to do instead."""
    direction = "ahead of" if offset > 0 else "behind"
    return (
        f"The leader's clock is {abs(offset) / SECOND:.0f} s {direction} this machine's, so the time does not tell"
        f" whether to take back the change with index {row['Index']}. {_USE_INDEX}"
    )


def _refusal(gap: Row) -> str:
    """Return why a gap stops a restore, and what to do instead."""
    place, cause = f"index {gap['Index']}, at {short_time(gap)}", gap["Name"]
    if gap.get("Cause") == GapCause.CLOCK:
        return (
            f"A leader's clock has gone back after {place}, so a time does not tell which changes to take back."
            f" {_USE_INDEX}"
        )
    if gap.get("Cause") == GapCause.LARGE_WRITE and gap["ID"]:
        prefix = go_quoted(unquote(gap["ID"], errors="surrogateescape"))
        return f"The history lacks changes of keys that begin with {prefix}, of {place}: {cause}. Use a snapshot."
    return f"The history lacks changes of keys up to {place}: {cause}. Choose a later time, or use a snapshot."


def entry_of(row: Row, content: Content) -> DirEntry:
    """Return the key of a change with one of its contents."""
    return DirEntry(
        key=unquote_to_bytes(row["ID"]),
        value=b64decode(content.get("Value") or "") or None,
        flags=content.get("Flags", 0),
        session=content.get("Session", ""),
        expires_at=content.get("ExpiresAt", 0),
    )
