"""Reads the history, for all commands that use it."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import cast

from txconsul.cli.api_client import APIClient, StatusError
from txconsul.cli.command_call import NO_TOKEN, Call, Failed
from txconsul.cli.durations import days_as_hours
from txconsul.errors import TxconsulError
from txconsul.language.duration import parse_duration
from txconsul.language.go.time import format_time, pack_time, parse_time
from txconsul.records.history import CONTENT_DAYS, HistoryChanges, ShownChange, next_page

#: A change, as the API's JSON.
type Row = ShownChange

#: Why a change has no C{Before} and C{After}, by its field C{Omitted}.
OMISSIONS = {
    "denied": "only a token that may write the object gets its contents",
    "expired": f"its contents were dropped after {CONTENT_DAYS} days",
    "too-large": "its contents were too large to keep",
}
_UNSUPPORTED = "Error! The agent or a server runs Consul or an earlier txconsul, which has no history"


def read_changes(client: APIClient, **params: str) -> Iterator[Row]:
    """
    Yield the changes of all pages, the newest first. Empty parameters are left out.

    @raise ApiError: a page cannot be read.
    """
    query: dict[str, str] | None = {"limit": "0"} | {name: value for name, value in params.items() if value}
    while query:
        if "since" in query:
            query["now"] = format_time(pack_time(time.time_ns()))
        page = read_page(client, query)
        if page["Filtered"]:
            client.note_hidden_results(query)
        yield from page["Changes"]
        query = next_page(query, page)


def read_page(client: APIClient, query: dict[str, str]) -> HistoryChanges:
    """Return one page of the history. @raise ApiError: it cannot be read."""
    try:
        return cast(HistoryChanges, client.call("GET", "/v1/txconsul/history", query).fields())
    except StatusError as error:
        if error.status != 404:
            raise
        raise Failed(_UNSUPPORTED) from None


def read_later_changes(client: APIClient, row: Row, **params: str) -> Iterator[Row]:
    """Yield the changes of a row's object after that row, with the restores and gaps, the newest first."""
    return read_changes(client, kind=row["Kind"], name=row["ID"], after=str(row["Index"]), **params)


def warn_without_token(call: Call, client: APIClient) -> None:
    """Warn if changes may be missing for lack of a token. Servers do not tell that to an anonymous caller."""
    if client.lacks_token and not client.has_hidden_results:
        call.print_error(NO_TOKEN)


def time_flag(call: Call, flag: str) -> str:
    """Return a flag's time in RFC 3339; empty if it is not given. A duration means so long ago, a date its start."""
    if not (text := call.flags[flag]):
        return ""
    for whole in text, f"{text}T00:00:00Z":
        with suppress(TxconsulError, ValueError):
            return format_time(parse_time(whole))
    with suppress(TxconsulError, ValueError):
        return format_time(pack_time(time.time_ns() - abs(parse_duration(days_as_hours(text)))))
    raise Failed(
        f"Error! -{flag}: expected a duration such as 90m or 7d, a date in UTC such as 2027-01-08, or a time such as"
        " 2027-01-08T14:00:00Z"
    )


def short_time(row: Row) -> str:
    """Return the time of a change without parts of a second."""
    return f"{row['Time'][: len('2027-01-08T14:00:00')]}Z"
