"""Tells whether changes of keys match a search too. Only a search by their kind lists them."""

from __future__ import annotations

import shlex

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.command_call import Call
from txconsul.cli.commands.history_requests import read_changes, short_time
from txconsul.errors import is_without_events
from txconsul.records.history import KEY, GapCause

#: The flags that select changes, and so belong to the command that lists those of keys.
_SELECTING_FLAGS = ("by", "since", "datacenter")


def key_notice(call: Call, client: APIClient, since: str) -> tuple[bool, str]:
    """Return whether changes of keys match, and what to say about them: nothing if it is certain that none does."""
    notice = ""
    try:
        for row in read_changes(client, kind=KEY, by=call.flags["by"], since=since, limit="1"):
            if row["Action"] != "gap":
                return True, f"Changes of keys match too. List them with: {_command(call)}"
            if row.get("Cause") == GapCause.EVENTS_BEGIN:
                return False, notice or f"Changes of keys are recorded only since {short_time(row)}."
            notice = f"Changes of keys may match too: {row['Name']}. See: {_command(call)}"
    except ApiError as error:
        if is_without_events(error):
            return False, "Changes of keys are not recorded, since the servers have no kv_events."
        return False, f"Changes of keys could not be searched: {error}"
    return False, notice


def _command(call: Call) -> str:
    flags = [f"-{name}={call.flags[name]}" for name in _SELECTING_FLAGS if call.flags[name]]
    return shlex.join(["txconsul", "history", *flags, KEY])
