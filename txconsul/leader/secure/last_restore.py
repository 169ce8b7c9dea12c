"""
Finds out which states a secured cluster has been in, and so whether a snapshot's token was deleted since.

A I{line} is the sequence of states between two restores. Each restore stores a new random ID for its line in the system
metadata, which later snapshots carry. The first line has the cluster's ID. A restore by 0.15.0 removes that row, and
leaves the cluster's record without the index of its creation. The next leader then stores a new ID.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from hashlib import sha256

import msgspec

from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.leader.secure.tokens import new_id
from txconsul.leader.secure.writer import SecureWriter
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataEntry, metadata_request
from txconsul.state.acl.deletion_notes import DESCENT_KEY, LAST_RESTORE_KEY, Rows
from txconsul.state.secure import CLUSTER_KEY

#: The most lines that are remembered, and the most tokens in each list. The oldest go first.
LINES_MAX, MARKS_MAX = 1_000, 20_000


class Descent(msgspec.Struct, frozen=True):
    """
    The earlier states that a state knows, and what its restores have done to tokens. It is stored as JSON.

    @ivar lines: up to which index each line is known, by its ID.
    @ivar taken_away: the L{marks<mark_of>} of the tokens that are missing because of a restore, not of a deletion.
    @ivar returned: those of the deleted tokens that a restore has brought back without C{acl:write}.
    """

    lines: dict[str, int] = {}
    taken_away: list[str] = []
    returned: list[str] = []

    def entry(self) -> SystemMetadataEntry:
        """Return the row that stores this."""
        return SystemMetadataEntry(key=DESCENT_KEY, value=msgspec.json.encode(self).decode())


def mark_of(secret: str) -> str:
    """Return a short hash of a token's secret."""
    return sha256(secret.encode("utf-8", "surrogateescape")).hexdigest()[:16]


def running_descent(rows: Rows, cluster_id: str, index: int) -> Descent:
    """Return what a running state with this system metadata knows, with its own line up to its index."""
    line = rows[LAST_RESTORE_KEY].value if LAST_RESTORE_KEY in rows else "" if _lacks_restore_id(rows) else cluster_id
    stored = _stored_descent(rows)
    return msgspec.structs.replace(stored, lines={**stored.lines, line: index}) if line else stored


def known_index(running: Descent, saved: SavedContents) -> int:
    """Return up to which index a running state knows the line of a snapshot; -1 if it does not know that line."""
    return running.lines.get(_line_of(saved), -1)


def index_known_as_past(running: Descent, saved: SavedContents) -> int:
    """
    Return the index of the latest known state that a snapshot descends from; -1 if there is none.

    That is a state from an older backup, at servers that now restore a newer one. If the snapshot lacks a token of that
    state, its own cluster has deleted it, or has recorded that a restore has taken it away.
    """
    if saved.index <= known_index(running, saved):
        return -1
    lines = {**_stored_descent(saved.notes).lines, _line_of(saved): saved.index}
    return max((index for line, index in running.lines.items() if index < lines.get(line, -1)), default=-1)


def restored_descent(
    running: Descent, saved: SavedContents, before: Iterable[str], returned: Iterable[str], present: Collection[str]
) -> Descent:
    """
    Return the descent of the state after a restore.

    @param before: the marks of the running tokens that are later than L{index_known_as_past}.
    @param returned: those of the deleted tokens that the restore brings back.
    @param present: those of all tokens after it.
    """
    lines, other = dict(running.lines), Descent()
    if saved.index > known_index(running, saved):  # otherwise the running state knows all of this, and what came later
        other = _stored_descent(saved.notes)
        for line, index in (*other.lines.items(), (_line_of(saved), saved.index)):
            lines[line] = max(index, lines.pop(line, 0))
        lines.pop("", None)
    deleted = dict.fromkeys([*other.returned, *running.returned, *returned])
    missing = dict.fromkeys([*other.taken_away, *running.taken_away, *before])
    return Descent(
        dict([*lines.items()][-LINES_MAX:]),
        [mark for mark in missing if mark not in present and mark not in deleted][-MARKS_MAX:],
        [mark for mark in deleted if mark in present][-MARKS_MAX:],
    )


def _line_of(saved: SavedContents) -> str:
    """Return the ID of a snapshot's line; empty if it is not of a secured cluster."""
    if LAST_RESTORE_KEY in saved.notes:
        return saved.notes[LAST_RESTORE_KEY].value
    return "" if saved.state.cluster is None else saved.state.cluster.authority.cluster_id


def _stored_descent(rows: Rows) -> Descent:
    with suppress(KeyError, msgspec.DecodeError, UnicodeError):  # a damaged row must not prevent a restore
        return msgspec.json.decode(rows[DESCENT_KEY].value, type=Descent)
    return Descent()


def _lacks_restore_id(rows: Rows) -> bool:
    """Return whether the state is from a restore by an earlier release."""
    return LAST_RESTORE_KEY not in rows and CLUSTER_KEY in rows and not rows[CLUSTER_KEY].create_index


class LastRestoreDuty(StateWatcher):
    """Gives an ID to a restore by an earlier release, so that later snapshots are known to follow it."""

    name = "last restore"

    def __init__(self, writer: SecureWriter) -> None:
        """Prepare the duty for the server of this writer."""
        super().__init__(writer.server.store, writer.server.clock)
        self._writer = writer
        self._job = Job("initialization", self._clock.seconds, "last restore")
        self.jobs = [self._job]

    def _check(self) -> None:
        if _lacks_restore_id(self._store.tables.metadata.rows):
            request = metadata_request("upsert", LAST_RESTORE_KEY, new_id(self._writer))
            stored = self._job.track(self._writer.server.term.propose(Command.SYSTEM_METADATA, request))
            stored.addErrback(self._try_again, "Cannot store an ID for the last restore yet")
