"""The refusals and the warning that undoing has in common for all kinds."""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call, Failed
from txconsul.cli.commands.apply.owners import find_sets
from txconsul.errors import TxconsulError
from txconsul.records.history import Content

NOT_UNDONE = "Error! The change is not undone"


class ChangedSince(TxconsulError):
    """The object is neither as after the change, nor as before it. The message is for the user."""


def cannot_undo(reason: str) -> Failed:
    """Return the error for a change that cannot be undone."""
    return Failed(f"Error! This change cannot be undone: {reason}.")


def warn_of_sets(call: Call, client: APIClient, kind: str, objects: Iterable[Content | None]) -> None:
    """Warn if C{apply} manages any of some objects."""
    for name in find_sets(client, kind, objects):
        call.print_error(
            f'Warning: the set "{name}" has what this undo changes. If the result differs from the files of the set,'
            ' change them too, or the next "txconsul apply" will stop.'
        )
