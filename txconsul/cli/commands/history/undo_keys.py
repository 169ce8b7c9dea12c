"""Takes back a write of keys: all of it, or nothing if any key has changed since."""

from __future__ import annotations

import time

from txconsul.basics.prefixes import common_prefix
from txconsul.cli.api_client import APIClient, StatusError
from txconsul.cli.command_call import Call, Failed
from txconsul.cli.commands.apply.record_format import RECORDS
from txconsul.cli.commands.history.undo_outcomes import ChangedSince, cannot_undo, warn_of_sets
from txconsul.cli.commands.history_requests import Row, read_changes
from txconsul.cli.commands.kv.former_keys import entry_of
from txconsul.cli.commands.kv.restorer import KeyRestorer, KeyResult, PresentKey, list_present, name_of, read_present
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.kv_requests import OPERATIONS_MAX
from txconsul.cli.objects.datacenter_client import DatacenterClient, NeededPermission
from txconsul.language.duration import MILLISECOND
from txconsul.records.history import KEY, Content


def undo_keys(call: Call, client: APIClient, rows: list[Row]) -> bool:
    """
    Write keys as they were before a change. Return False if they are so already.

    @raise ChangedSince: a key has changed since.
    @raise ApiError: a request has failed.
    """
    by_name = {name_of(entry_of(row, {})): row for row in rows if not is_bookkeeping(row)}
    present = _present_keys(call, client, set(by_name))
    pending = {name: row for name, row in by_name.items() if _needs_write(present[name], row)}
    if not pending:
        return False
    for name, row in pending.items():
        if not (_is_as_after(client, present[name], row) or _has_expired(present[name], row)):
            raise ChangedSince(
                f"The key {go_quoted(name)} has changed since. Nothing was written.\n"
                f"To get other keys back, use: txconsul kv restore -before={row['Index']} PREFIX"
            )
    _require_permissions(client, set(pending))
    warn_of_sets(call, client, KEY, [{"Key": name} for name in pending])
    restorer = KeyRestorer(call, client, present, overwrites=True)
    former = [entry_of(row, row["Before"]) for row in pending.values() if row["Before"]]
    created = [entry_of(row, {}) for row in pending.values() if not row["Before"]]
    counts = restorer.run(former, len(pending), "Keys to take back", created)
    if counts[KeyResult.REFUSED] or counts[KeyResult.LOCKED] or counts[KeyResult.EXPIRED]:
        raise Failed("Error! The keys that are named as refused, locked or expired stay as they are.")
    if counts[KeyResult.DIFFERS]:
        raise ChangedSince("The keys that differ have changed just now, and stay as they are.")
    return True


def is_bookkeeping(row: Row) -> bool:
    """Return whether a row has written a set's record or receipt. A deletion is a real change: C{apply} makes none."""
    return row["Kind"] == KEY and row["Name"].startswith(RECORDS) and row["Action"] != "delete"


def _present_keys(call: Call, client: APIClient, names: set[str]) -> dict[str, PresentKey]:
    """Read a few keys one by one, since their common prefix may be that of all keys."""
    # A list has U+FFFD for bytes that are not UTF-8.
    listed = {name for name in names if name.isprintable() and "\ufffd" not in name}
    if len(listed) <= OPERATIONS_MAX:
        listed.clear()
    found = list_present(call, client, common_prefix(listed)) if listed else {}
    return {name: found.get(name, PresentKey()) if name in listed else read_present(client, name) for name in names}


def _needs_write(present: PresentKey, row: Row) -> bool:
    """Return whether a key is not as before its change. A set's record that a later run has written again stays."""
    return not (_is_as(present, row, row["Before"]) or (row["Name"].startswith(RECORDS) and present.digest))


def _is_as(present: PresentKey, row: Row, content: Content | None) -> bool:
    """Return whether a key is as one of its row's contents."""
    if not content:
        return not present.digest
    entry = entry_of(row, content)
    return present.is_as(entry) and present.is_locked == PresentKey.of(entry).is_locked


def _is_as_after(client: APIClient, present: PresentKey, row: Row) -> bool:
    """Return whether a key is as its change has left it. The rows of 0.16.0 lack the expiry that a write has set."""
    if _is_as(present, row, after := row["After"]):
        return True
    may_lack_expiry = after and "ExpiresAt" not in after and _is_as(present._replace(expires_at=0), row, after)
    name = name_of(entry_of(row, {}))
    return (
        bool(may_lack_expiry)
        and next(read_changes(client, kind=KEY, name=name, after=str(row["Index"]), limit="1"), None) is None
    )


def _has_expired(present: PresentKey, row: Row) -> bool:
    """Return whether a key is gone, as its change has ordered. That is no later change."""
    expires_at: int = (row["After"] or {}).get("ExpiresAt", 0)
    return not present.digest and 0 < expires_at * MILLISECOND <= time.time_ns()


def _require_permissions(client: APIClient, names: set[str]) -> None:
    """Refuse before the first write, so that the change is not undone in part."""
    try:
        denied = DatacenterClient(client).denied(NeededPermission("write", "key", name) for name in names)
    except StatusError as error:
        if error.status != 401:  # ACLs are disabled
            raise
    else:
        if denied:
            raise cannot_undo(f"the token lacks the permission {min(denied)}")
