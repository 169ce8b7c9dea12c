"""C{txconsul top}."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from typing import Any

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.cli.tables import table
from txconsul.language.duration import SECOND
from txconsul.language.go.flags import BOOL, DURATION, Flag
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.operator.doctor import COUNTED_SECONDS_MAX
from txconsul.system.process.lazy_imports import resolve_lazy_imports

#: The most rows of a table.
_ROWS_MAX = 15
_INTERVAL = 2 * SECOND
#: Moves the cursor to the top left corner, and clears the screen below it.
_CLEAR = "\x1b[H\x1b[J"


def tables(counts: Mapping[str, Any]) -> str:
    """
    Requests by endpoint and by client, those with the most CPU time first, and the tokens that exceed a rate limit.

    @param counts: the response of C{/v1/txconsul/requests}.
    """
    rows = [row for row in counts.get("Requests") or [] if isinstance(row, dict)]
    seconds = float(counts.get("Seconds") or 1)
    requests = sum(row["Requests"] for row in rows)
    blocking = sum(row["Blocking"] for row in rows)
    head = (
        f"{requests / seconds:.1f} requests/s, {blocking} blocking {'query' if blocking == 1 else 'queries'}, "
        f"{_percent(counts.get('CPUTime') or 0, seconds)} CPU of the whole agent"
    )
    parts = [head, _table("Endpoint", rows, seconds), _table("Client", rows, seconds)]
    if limited := [row for row in counts.get("Limited") or [] if isinstance(row, dict)]:
        parts.append(_limited_table(limited, seconds))
    return "\n\n".join(parts)


def _limited_table(rows: Iterable[Mapping[str, Any]], seconds: float) -> str:
    cells = [
        [
            row["AccessorID"] + (" (no valid token)" if row["AccessorID"] == ANONYMOUS else ""),
            row["Limit"],
            f"{row['Requests'] / seconds:.1f}",
        ]
        for row in rows
    ]
    return _first_rows(["Limited accessor ID", "Limit", "Requests/s above it"], cells)


def _first_rows(head: list[str], cells: list[list[str]]) -> str:
    text = table([head, *cells[:_ROWS_MAX]])
    more = len(cells) - _ROWS_MAX
    return f"{text}\n({more} more)" if more > 0 else text


def _table(column: str, rows: Iterable[Mapping[str, Any]], seconds: float) -> str:
    totals_by_name: dict[str, list[int]] = {}
    for row in rows:
        total = totals_by_name.setdefault(str(row[column]), [0, 0, 0])
        for position, name in enumerate(("CPUTime", "Requests", "Blocking")):
            total[position] += row[name]
    busiest = sorted(totals_by_name.items(), key=lambda item: ([-value for value in item[1]], item[0]))
    cells = [
        [name, f"{requests / seconds:.1f}", str(blocking), _percent(cpu, seconds)]
        for name, (cpu, requests, blocking) in busiest
    ]
    return _first_rows([column, "Requests/s", "Blocking", "CPU"], cells)


def _percent(nanoseconds: int, seconds: float) -> str:
    return f"{100 * nanoseconds / SECOND / seconds:.1f}%"


def _can_clear(call: Call) -> bool:
    """Whether standard output is a terminal that understands L{_CLEAR}."""
    if sys.platform == "win32":
        from txconsul.cli.windows.api import enable_escape_sequences

        return enable_escape_sequences()
    return call.writes_to_terminal


@command(
    *CLIENT_FLAGS,
    Flag(
        "interval",
        DURATION,
        "How long requests are counted for one table: whole seconds, 60s at most.",
        default=_INTERVAL,
    ),
    FORMAT_FLAG,
    Flag("once", BOOL, "Print the tables once, and end."),
    arguments=0,
)
def run(call: Call) -> None:
    """
    Usage: txconsul top [options]

      Shows which endpoints and clients keep the agent busy: HTTP requests per
      second, blocking queries that wait, and CPU time. It also names the tokens
      that exceed a rate limit of the agent. The tables are renewed until the
      command is interrupted. The token needs operator:read.

      With -format=json, it prints the counts of one interval, and ends.
    """
    interval, fraction = divmod(call.flags["interval"], SECOND)
    if fraction or not 1 <= interval <= COUNTED_SECONDS_MAX:
        raise Failed(f"-interval must be whole seconds from 1s to {COUNTED_SECONDS_MAX}s")
    as_json, client = call.wants_json(), call.client()
    clear = _CLEAR if not call.flags["once"] and _can_clear(call) else ""
    if not as_json and not call.flags["once"]:
        resolve_lazy_imports()
    while True:
        counts = client.call(
            "GET", "/v1/txconsul/requests", {"seconds": str(interval)}, error_prefix="Error counting the requests"
        ).fields()
        if as_json:
            call.print_json(counts)
            return
        # The tables have escaped their cells, and the code that clears the screen must stay.
        call.print(clear + tables(counts) + ("" if clear or call.flags["once"] else "\n"), raw=bool(clear))
        if call.flags["once"]:
            return
