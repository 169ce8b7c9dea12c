"""C{txconsul undo}: take a change back through the ordinary API, with the caller's token."""

from __future__ import annotations

import re

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.commands.calls.period import SINCE_FLAG, check_since
from txconsul.cli.commands.history.undo_keys import is_bookkeeping, undo_keys
from txconsul.cli.commands.history.undo_objects import undo_object
from txconsul.cli.commands.history.undo_outcomes import NOT_UNDONE, ChangedSince, cannot_undo
from txconsul.cli.commands.history_requests import OMISSIONS, Row, read_changes, warn_without_token
from txconsul.cli.http_flags import HTTP_WRITE_FLAGS
from txconsul.language.go.flags import BOOL, Flag
from txconsul.records.history import INVITATION, KEY


@command(Flag("dry-run", BOOL, "Only show what would be written."), SINCE_FLAG, *HTTP_WRITE_FLAGS, arguments=1)
def run(call: Call) -> int:
    """
    Usage: txconsul undo [options] INDEX

      Takes back the change that "txconsul history" lists with this index. That is
      a new change, which can be undone too. The history keeps no secrets, so
      deleted tokens and replaced secrets do not come back.

          $ txconsul undo -dry-run 4711
          $ txconsul undo 4711

      The exit status is 2 if the object has changed since, and 1 after an error or
      a refusal. A dry run has the same status.
    """
    check_since(call)
    if not call.rest or not re.fullmatch("0*[1-9][0-9]{0,18}", call.rest[0]):
        raise Failed('Error! Expected the index of a change, as "txconsul history" lists it')
    client, index = call.client(), int(call.rest[0])
    try:
        with failing(NOT_UNDONE, ApiError):
            rows = _changes_at(call, client, index)
            _refuse_if_final(rows)
            if all(map(is_bookkeeping, rows)):
                call.print(f'Nothing to do: change {index} has only written what "txconsul apply" keeps for itself.')
                return 0
            has_written = (
                undo_keys(call, client, rows) if rows[0]["Kind"] == KEY else undo_object(call, client, rows[0])
            )
    except ChangedSince as error:
        call.print_error(f"Error! {error}")
        return 2
    if not has_written:
        call.print(f"Nothing to do: all is as before change {index}.")
    else:
        call.print(f"Change {index} {'can be' if call.flags['dry-run'] else 'is'} undone.")
    return 0


def _changes_at(call: Call, client: APIClient, index: int) -> list[Row]:
    """Return the changes of one log entry, at least one."""
    span = {"after": str(index - 1), "before": str(index + 1), "content": "true"}
    rows, of_keys = [row for row in read_changes(client, **span) if row["Action"] != "gap"], ""
    if not rows and not client.has_hidden_results:
        try:
            rows = [*read_changes(client, kind=KEY, **span)]
        except StatusError as error:
            of_keys = f" For keys: {error}"
    if client.has_hidden_results:
        raise cannot_undo("the token may not read all that it has written")
    if rows and rows[-1]["Action"] == "gap":  # a large write may be lost between two pages
        rows, of_keys = [], f" Those of keys are missing up to there: {rows[-1]['Name']}."
    if not rows:
        warn_without_token(call, client)
        raise Failed(f"Error! The history has no change with the index {index}.{of_keys}")
    return rows


def _refuse_if_final(rows: list[Row]) -> None:
    row = rows[0]
    if len({one["Time"] for one in rows}) > 1:
        raise cannot_undo("two clusters have used its index, since a snapshot of another one was restored")
    if row["Action"] == "restore":
        raise cannot_undo("it is a restore. Restore a later snapshot instead")
    if row["Author"]["Type"] == "replication":
        raise cannot_undo("replication has made it, and would make it again. Undo it at its source, with -datacenter")
    if row["Kind"] == INVITATION:
        command = f"delete {row['ID']}" if row["Action"] == "create" else "create"
        raise cannot_undo(f'it is an invitation. Use "txconsul invite {command}"')
    if omitted := str(row.get("Omitted", "")):
        raise cannot_undo(OMISSIONS.get(omitted, omitted))
    if any(one["Kind"] == "token" and one["Action"] == "delete" for one in rows):
        raise cannot_undo("the history keeps no token's secret. Create a new token")
    if any(one["Kind"] == "auth-method" and one["Action"] == "delete" for one in rows):
        raise cannot_undo("the history keeps no auth method's Config. Create the auth method again")
    if row["Kind"] == "auth-method" and row["Action"] == "create":
        raise cannot_undo('that would also delete binding rules and tokens. Use "txconsul acl auth-method delete"')
    if row["Kind"] != KEY and len(rows) > 1:
        raise cannot_undo("it has written several objects")
