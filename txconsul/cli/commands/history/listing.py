"""C{txconsul history}: list who has changed what."""

from __future__ import annotations

from contextlib import suppress
from itertools import islice

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.command_call import FORMAT_FLAG, Call, command, failing
from txconsul.cli.commands.history.differences import difference_lines
from txconsul.cli.commands.history.key_notice import key_notice
from txconsul.cli.commands.history_requests import (
    OMISSIONS,
    Row,
    read_changes,
    short_time,
    time_flag,
    warn_without_token,
)
from txconsul.cli.http_flags import HTTP_FLAGS
from txconsul.cli.kv_requests import strip_slash
from txconsul.cli.tables import table
from txconsul.language.go.flags import STRING, UINT, Flag
from txconsul.records.history import INVITATION, KEY

_NEVER_RECORDED = (
    "The history never has reads, logins, nodes, services, checks, sessions, prepared queries, peerings, the CA's"
    " settings or other commands of operators."
)
#: The table names so many sources of a change.
_SHOWN_SOURCES = 3


@command(
    Flag("by", STRING, "Only the changes by the token with this `accessor` ID, or its first 8 characters."),
    Flag("limit", UINT, "The most changes; 0 for all.", default=100),
    Flag("since", STRING, "Only the changes since this `time`: a duration ago, such as 7d, a date, or RFC 3339."),
    Flag("source", STRING, "Only the changes of intentions for the source with this `name`, or peer:PEER/NAME."),
    FORMAT_FLAG,
    *HTTP_FLAGS,
    arguments=2,
)
def run(call: Call) -> None:
    """
    Usage: txconsul history [options] [KIND [NAME]]

      Lists who has changed config entries, ACL objects and invitations, the newest
      first. With a NAME or ID, it also shows the differences.

          $ txconsul history -since=1h
          $ txconsul history -source=web intention db
          $ txconsul history -by=ACCESSOR token

      KIND is that of a config entry, or intention, policy, role, token,
      auth-method, binding-rule, invitation or key. Keys need kv_events, and are
      listed only by that KIND. A NAME that ends with "/" is a prefix of keys.
    """
    kind, name = [*call.rest, "", ""][:2]
    kind, since = kind or ("intention" if call.flags["source"] else ""), time_flag(call, "since")
    if kind.lower() != KEY:
        selection = {"name": name}
    else:
        selection = {"prefix" if name.endswith("/") else "name": strip_slash(name)}
    limit, wants_json, client = call.flags["limit"], call.wants_json(), call.client()
    changes = read_changes(
        client,
        kind=kind,
        by=call.flags["by"],
        since=since,
        source=call.flags["source"],
        content="true" if selection.get("name") else "",
        limit=str(limit and limit + 1),
        **selection,
    )
    with failing("Error reading the history", ApiError):
        rows = [*islice(changes, limit or None)]
        has_more = next(changes, None) is not None
    # Gaps and restores are listed although nothing matches.
    has_found = any(row["Action"] not in ("gap", "restore") for row in rows)
    searches_keys = not kind and (call.flags["by"] or since or not has_found)
    keys_match, of_keys = key_notice(call, client, since) if searches_keys else (False, "")
    if wants_json:
        call.print_json(rows)
    elif rows:
        _print_table(call, rows, shows_kinds=not kind)
    elif kind:
        call.print_error("No such changes are recorded.")
    else:
        call.print_error("No change of a config entry, an ACL object or an invitation matches.")
    if of_keys:
        call.print_error(of_keys)
    warn_without_token(call, client)
    if not (has_found or keys_match):
        call.print_error(_NEVER_RECORDED)
        if call.flags["by"]:
            call.print_error("-by takes the accessor ID of a token, not its secret.")
        if kind.lower() == KEY and selection.get("name"):
            call.print_error('For all keys with a prefix, end the name with "/".')
    if call.flags["by"] and not call.flags["datacenter"]:
        _name_datacenters(call, client)
    if has_more:
        call.print_error(f"There are more than {limit} changes. -limit=0 shows all.")
    if client.has_hidden_results:
        call.print_error(client.hidden_results_warning("changes of objects that the token may not read are left out"))
    if any(row["Author"]["Type"] == "replication" for row in rows):
        call.print_error("The authors of replicated changes are in the history of their source: add -datacenter.")


def _name_datacenters(call: Call, client: APIClient) -> None:
    """Say that a token may have made further changes elsewhere, such as a local token for an intruder."""
    with suppress(ApiError):
        if len(names := client.call("GET", "/v1/catalog/datacenters").json()) > 1:
            call.print_error(
                "Each datacenter records its own keys, local tokens and auth methods."
                f" Search each with -datacenter: {', '.join(names)}"
            )


def _print_table(call: Call, rows: list[Row], shows_kinds: bool) -> None:
    cells = [["Index", "Time", "Author", "Action", "Kind", "Name"]]
    cells += [[str(r["Index"]), short_time(r), _author(r), _action(r), r["Kind"], _name(r)] for r in rows]
    header, *lines = table(cells if shows_kinds else [[*one[:4], one[5]] for one in cells]).split("\n")
    call.print(header)
    for row, line in zip(rows, lines, strict=True):
        call.print(line)
        if omitted := row.get("Omitted"):
            call.print(f"    ({OMISSIONS.get(omitted, omitted)})")
        call.print_lines(difference_lines(row["Kind"], row.get("Before"), row.get("After")))


def _author(row: Row) -> str:
    author = row["Author"]
    if not author["AccessorID"]:
        return "" if row["Action"] == "gap" else f"({author['Type']})"
    method = author["AuthMethod"] and f", via {author['AuthMethod']}"
    return f"{author['Name']} ({author['AccessorID'][:8]}{method})"


def _action(row: Row) -> str:
    """Return what has happened to the objects that the row names: to intentions, and not to their entry."""
    return str(row.get("SourceAction", row["Action"]))


def _name(row: Row) -> str:
    if row["Action"] == "gap":
        return f"(changes up to here may be missing: {row['Name']})"
    if sources := row.get("Sources"):
        more = len(sources[_SHOWN_SOURCES:]) + row.get("MoreSources", 0)
        return f"{', '.join(sources[:_SHOWN_SOURCES])}{f' and {more} more' if more else ''} => {row['Name']}"
    return f"{row['ID']} {row['Name']}" if row["Kind"] in ("token", "binding-rule", INVITATION) else row["Name"]
