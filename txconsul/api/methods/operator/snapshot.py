"""
Snapshot: save and restore the whole state.

Source: Consul's documentation of the snapshot HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.errors import InvalidRequest
from txconsul.records.operator.snapshot_requests import Notices, SnapshotRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.door.server_parts import SnapshotDownload


@server("Snapshot.Save", SnapshotRequest, Rule.READ, for_outages=True)
def save(server: ServerContext, request: SnapshotRequest, authorizer: Authorizer) -> Deferred[SnapshotDownload]:
    """Take a snapshot of the leader's state; with C{?stale}, of this server's state, even without a leader."""
    authorizer.require("write", "acl")
    metadata = server.read_response(0, None)

    def with_freshness(saved: SnapshotDownload) -> SnapshotDownload:
        return replace(saved, last_contact=metadata.last_contact, known_leader=metadata.known_leader)

    return server.snapshots.save().addCallback(with_freshness)


@server("Snapshot.Restore", SnapshotRequest, Rule.WRITE)
def restore(server: ServerContext, request: SnapshotRequest, authorizer: Authorizer) -> Deferred[Notices]:
    """Replace the whole state by that of an archive."""
    authorizer.require("write", "acl")
    if request.allow_stale:
        raise InvalidRequest("stale not allowed for restore")
    return server.snapshots.restore(request.archive, authorizer.author)
