"""
Chooses the index after which the log continues when a user's snapshot is restored.

Clients remember indexes, as fencing tokens and as positions among the events of keys. The cluster that has saved the
snapshot went on to higher ones, which the cluster that replaces it must not use again.
"""

from __future__ import annotations

import re

from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration

#: The jump for a new snapshot. It grows by 1 for each millisecond of the snapshot's age.
JUMP_MIN = 1_000_000
#: Some clients keep an index in a signed integer of 32 bits.
_CLIENT_LIMIT = 2**31
_ID = re.compile(r"[0-9]+-[0-9]+-([0-9]{1,18})")


def restored_index(meta: SnapshotMeta, group: Configuration, last_index: int, now: float) -> int:
    """
    Return an index that the snapshot's cluster has not passed, if it has averaged under 1,000 writes a second.

    If that cluster is the restoring one, return the snapshot's own index: a restore continues after the log's end.

    @param group: the servers that restore the snapshot, whose log ends at C{last_index}.
    @param now: the time of day, in seconds since 1970.
    """
    members = {server.id for server in group.servers}
    if meta.index <= last_index and any(server.id in members for server in meta.configuration.servers):
        return meta.index
    saved = saved_at(meta)
    jump = JUMP_MIN + (0 if saved is None else max(0, int(now * 1000) - saved))
    if meta.index < _CLIENT_LIMIT:
        jump = min(jump, (_CLIENT_LIMIT - meta.index) // 4)
    return meta.index + jump


def saved_at(meta: SnapshotMeta) -> int | None:
    """Return when a snapshot was taken, in milliseconds since 1970; None if its ID does not say."""
    match = _ID.fullmatch(meta.id)
    return int(match[1]) if match else None
