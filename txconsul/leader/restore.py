"""Changes a snapshot before a cluster restores it. L{txconsul.leader.secure.restore} does that in a secured one."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import BinaryIO, NamedTuple, cast

from twisted.logger import Logger

from txconsul.door.server_context import ServerContext
from txconsul.leader.restored_ca import KEPT_LOCKOUT, SavedCA, ca_records, has_later_lockout, may_precede_lockout
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.operator.snapshot_requests import Notices
from txconsul.state.snapshot_editing import copy_edited
from txconsul.storage.large_files import ScratchFile

_log = Logger("txconsul.leader")


class Upload(NamedTuple):
    """
    A snapshot that is about to be restored.

    @ivar caller: the accessor ID of the token that has asked for that.
    @ivar state: has the snapshot's stream, and is not finished.
    @ivar copy: an empty file for a changed stream.
    """

    meta: SnapshotMeta
    caller: str
    state: ScratchFile
    copy: ScratchFile


#: C{(choose)}: delays all writes to the state, awaits C{choose}, and restores the unfinished file that this returns.
Install = Callable[[Callable[[], Awaitable[ScratchFile]]], Awaitable[None]]
#: Restores a snapshot with the changes that it needs. It reads the running state only inside C{install}.
Rewriter = Callable[[Upload, Install], Awaitable[Notices]]


class OpenRestore:
    """The L{Rewriter} of a cluster that is not secured. It changes a snapshot only if that would undo a lockout."""

    def __init__(self, server: ServerContext) -> None:
        """Keep the server, whose CA may be put into a restored snapshot."""
        self._server = server

    async def __call__(self, upload: Upload, install: Install) -> Notices:
        server, notices = self._server, list[str]()

        async def choose() -> ScratchFile:
            if not may_precede_lockout(server.store.tables, upload.meta):
                return upload.state
            source, saved = await upload.state.finish(), SavedCA()
            await server.slices.run(saved.read(source))
            copy = cast(BinaryIO, upload.copy)
            if has_later_lockout(server.store.tables, saved):
                notices.append(KEPT_LOCKOUT)
                copying = copy_edited(source, copy, saved.spans, ca_records(server.store.tables))
            else:
                copying = copy_edited(source, copy, (), ())  # a finished file takes no record of the restore
            await server.slices.run_with_waits(upload.copy.with_waits(copying))
            log_notices(notices)
            return upload.copy

        await install(choose)
        return tuple(notices)


def log_notices(notices: Sequence[str]) -> None:
    """Log what an operator must know. Call this before the installation, which the leader may not outlive."""
    if notices:
        _log.warn("Installing a snapshot. The next lines hold if that succeeds")
    for notice in notices:
        _log.warn("{notice}", notice=notice)
