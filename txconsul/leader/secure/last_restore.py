"""
Finds out whether a secured cluster has restored any snapshot since a given one was saved.

Each restore stores a new random ID in the system metadata, which later snapshots carry. A restore by 0.15.0 removes
that row, and leaves the cluster's record without the index of its creation. The next leader then stores a new ID.
"""

from __future__ import annotations

from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.leader.secure.tokens import new_id
from txconsul.leader.secure.writer import SecureWriter
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import metadata_request
from txconsul.state.acl.deletion_notes import LAST_RESTORE_KEY, Rows
from txconsul.state.secure import CLUSTER_KEY


def has_restored_since(rows: Rows, saved: SavedContents) -> bool:
    """Return whether the cluster with this system metadata may have restored a snapshot after it has saved this one."""
    own, before = rows.get(LAST_RESTORE_KEY), saved.notes.get(LAST_RESTORE_KEY)
    if own is None or before is None:
        return own is not before or _lacks_restore_id(rows)
    return own.value != before.value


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
