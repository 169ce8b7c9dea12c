"""Takes back the change of a config entry or an ACL object. What differs between the kinds is in their targets."""

from __future__ import annotations

import math

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call
from txconsul.cli.commands.calls.rehearsal import print_with_changes, read_rehearsal, warning_of_callers
from txconsul.cli.commands.history.differences import difference_lines
from txconsul.cli.commands.history.targets.acl_objects import ACL_TARGETS
from txconsul.cli.commands.history.targets.base import UndoTarget
from txconsul.cli.commands.history.targets.config_entries import EntryTarget
from txconsul.cli.commands.history.targets.intentions import IntentionsTarget
from txconsul.cli.commands.history.undo_outcomes import ChangedSince, cannot_undo, warn_of_sets
from txconsul.cli.commands.history_requests import Row, read_later_changes
from txconsul.cli.control_characters import escaped_line
from txconsul.records.hidden_fields import credential_fields, hide, new_credential_count, with_credentials
from txconsul.records.history import INTENTIONS

_TARGETS: dict[str, type[UndoTarget]] = {INTENTIONS: IntentionsTarget, **ACL_TARGETS}


def undo_object(call: Call, client: APIClient, row: Row) -> bool:
    """
    Write an object as it was before a change. Return False if it is so already.

    @raise ChangedSince: nothing was written.
    @raise ApiError: a request has failed.
    """
    if _loses_secret(row):
        raise cannot_undo(
            "it has replaced or removed a secret, which the history does not keep. Write the object again"
        )
    kind, title = row["Kind"], escaped_line(f"{row['Kind']} {row['Name'] or row['ID']}")
    target = _TARGETS.get(kind, EntryTarget)(client, row)
    before, after, present = target.states()
    shown = present and hide(kind, present)
    if target.is_same(shown, before):
        return False
    if not target.is_same(shown, after):
        lines = difference_lines(kind, after and hide(kind, after), shown)
        raise ChangedSince("\n".join([f"The {title} has changed since:", *lines, "Undo the later changes first."]))
    if not _may_have_outlasted_restore(target) and _was_taken_back_by_restore(client, row):
        raise cannot_undo("a restore has already taken it back")
    if _has_later_secret(client, row):
        raise ChangedSince(f"The {title} has got another secret since, which the undo would remove.")
    former = None
    if before and target.before and (former := with_credentials(kind, before, after, present)) is None:
        raise cannot_undo("the object has a secret that neither the history nor the API shows. Write the object again")
    wanted = target.to_write(former)
    action = "Delete" if wanted is None else "Update" if target.stored else "Create"
    call.print_lines([f"{action} {title}", *difference_lines(kind, shown, before and hide(kind, before))])
    call.print_lines(f"    {escaped_line(line)}" for line in target.check(wanted))
    warn_of_sets(call, client, kind, [wanted or target.stored])
    intentions = [wanted or {"Name": target.id}] if kind == INTENTIONS else []
    if call.flags["dry-run"]:
        target.validate(wanted)
        others = [f"{kind}/{target.id}"] if kind not in _TARGETS else []
        print_with_changes(call, client, read_rehearsal(call, client, intentions, others))
        return True
    with warning_of_callers(call, intentions):
        if not target.write(wanted):
            raise ChangedSince(f"The {title} has changed just now. Nothing was written.")
    return True


def _loses_secret(row: Row) -> bool:
    """Return whether a change has replaced or removed a credential."""
    kind, before, after = row["Kind"], row["Before"] or {}, row["After"] or {}
    kept = len(credential_fields(kind, after)) - new_credential_count(kind, after)
    return len(credential_fields(kind, before)) > kept


def _sets_secret(row: Row) -> bool:
    return new_credential_count(row["Kind"], row["After"] or {}) > 0


def _may_have_outlasted_restore(target: UndoTarget) -> bool:
    """Return whether a restore may have kept the change. A secured cluster keeps some tokens, and what they link."""
    return target.kind in ("token", "role", "policy") and bool(target.modify_index >= target.row["Index"])


def _was_taken_back_by_restore(client: APIClient, row: Row) -> bool:
    """Return whether the present state comes from a snapshot that is older than a change."""
    saved_index = math.inf
    for later in read_later_changes(client, row):
        if later["Action"] == "restore" and later["Index"] <= saved_index:  # else a later restore has taken it back
            saved_index = later["SnapshotIndex"]
    return saved_index < row["Index"]


def _has_later_secret(client: APIClient, row: Row) -> bool:
    """Return whether a secret that a change has set may have been replaced since. Contents cannot show that."""
    return _sets_secret(row) and any(
        _sets_secret(later) and (later["Action"] == "create" or _loses_secret(later))
        for later in read_later_changes(client, row, content="true")
    )
