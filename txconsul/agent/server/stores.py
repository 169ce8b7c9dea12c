"""
The stores of a server: in its data directory or, for development, in memory.
"""

from __future__ import annotations

import shutil
import uuid
from collections.abc import Callable
from typing import NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.server.peers_file import wanted
from txconsul.agent.snapshots.archive_verification import Prove, prove_here, prove_in_child
from txconsul.consensus.startup import Recovery, last_known
from txconsul.errors import Corrupt
from txconsul.interfaces import ILogStore, ISnapshotStore, IStableStore
from txconsul.net.interfaces import IReactor
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.directory import DataDirectory, DirectoryRefused, load_node_id, store_node_id
from txconsul.storage.disk_thread import DiskThread, Inline, Worker
from txconsul.storage.log_metrics import LogCounts
from txconsul.storage.log_segment_format import SEGMENT_BYTES
from txconsul.storage.memory import MemoryDisk, MemoryLogStore, MemorySnapshotStore, MemoryStableStore
from txconsul.storage.segments import TAIL_BYTES_MAX, SegmentLog
from txconsul.storage.snapshots import SnapshotStore
from txconsul.storage.stable import StableStore

#: Seconds that a stopping server waits for an archive of a scheduled snapshot to be given up.
ARCHIVES_SECONDS = 2.0
#: Seconds that an agent waits for the end of another one in its data directory, which may have been stopped just now.
LOCK_SECONDS = 2.0

_log = Logger("txconsul.storage")


class Stores(NamedTuple):
    """
    @ivar node_id: the node's UUID.
    @ivar serf: the directory of the gossip pools' files; empty for none.
    @ivar worker: runs what blocks for those.
    @ivar signing: makes keys and certificates, which may take seconds.
    @ivar close: closes everything, and the lock of the data directory last.
    @ivar recovery: the operator's C{peers.json} for this start, if there is one.
    @ivar counts: what C{log} and C{stable} count; None in memory.
    @ivar archives: writes and verifies the archives of scheduled snapshots, which may take minutes.
    @ivar prove: restores such an archive into an empty state.
    @ivar files: writes the agent's registrations and tokens, and reads the data directory for requests.
    @ivar configuration: reads the configuration and the UI's files, which may be on another disk.
    @ivar audit: writes the audit log, likewise.
    @ivar votes: writes term and vote to C{stable}.
    """

    node_id: str
    log: ILogStore
    stable: IStableStore
    snapshots: ISnapshotStore
    serf: str
    worker: Worker
    signing: Worker
    close: Callable[[], Deferred[None]]
    recovery: Recovery | None = None
    counts: LogCounts | None = None
    kv_events: ILogStore | None = None
    archives: Worker = Inline()
    prove: Prove = prove_here
    files: Worker = Inline()
    configuration: Worker = Inline()
    audit: Worker = Inline()
    votes: Worker = Inline()


def volatile(reactor: IReactor, node_id: str, *, kv_events: bool = False, disk: MemoryDisk | None = None) -> Stores:
    """
    Stores in memory.

    @param kv_events: as for L{on_disk}.
    @param disk: has the data of an earlier start.
    """
    disk = disk or MemoryDisk(reactor)
    signing_thread = DiskThread(reactor, "signing")
    archives_thread = DiskThread(reactor, "archives")
    files_thread = DiskThread(reactor, "agent files")
    configuration_thread = DiskThread(reactor, "configuration")
    audit_thread = DiskThread(reactor, "audit")

    async def close() -> None:
        await _close_thread(archives_thread, reactor)
        await _close_thread(configuration_thread, reactor)
        await _close_thread(audit_thread, reactor)
        await files_thread.close()
        await signing_thread.close()

    return Stores(
        node_id,
        MemoryLogStore(disk),
        MemoryStableStore(disk),
        MemorySnapshotStore(disk),
        "",
        Inline(),
        signing_thread,
        lambda: Deferred.fromCoroutine(close()),
        kv_events=MemoryLogStore(MemoryDisk(reactor)) if kv_events else None,
        archives=archives_thread,
        prove=prove_in_child,
        files=files_thread,
        configuration=configuration_thread,
        audit=audit_thread,
    )


def on_disk(
    path: str,
    reactor: IReactor,
    node_id: str,
    *,
    new_id: Callable[[], str] = lambda: str(uuid.uuid4()),
    segment_bytes: int = SEGMENT_BYTES,
    tail_bytes_max: int = TAIL_BYTES_MAX,
    kv_events: bool = False,
) -> Stores:
    """
    The stores of a data directory, which is locked until they are closed.

    @param node_id: the configured UUID; empty for the stored one, or a new one.
    @param new_id: returns a new UUID.
    @param segment_bytes: see L{SegmentLog}, like C{tail_bytes_max}.
    @param kv_events: whether to keep a history of the keys' changes. If not, an earlier one is deleted.
    @raise DirectoryRefused: the directory cannot be used.
    @raise Corrupt: a file is damaged; the text names it.
    """
    directory = DataDirectory(path)
    directory.open(LOCK_SECONDS)
    try:
        known = _stored_node_id(directory, is_configured=bool(node_id))
        log_thread = DiskThread(reactor, "raft log")
        snapshot_thread = DiskThread(reactor, "snapshots")
        gossip_thread = DiskThread(reactor, "gossip")
        signing_thread = DiskThread(reactor, "signing")
        archives_thread = DiskThread(reactor, "archives")
        files_thread = DiskThread(reactor, "agent files")
        configuration_thread = DiskThread(reactor, "configuration")
        audit_thread = DiskThread(reactor, "audit")
        vote_thread = DiskThread(reactor, "raft vote")
        counts = LogCounts()
        log = SegmentLog(
            str(directory.raft), log_thread, segment_bytes=segment_bytes, tail_bytes_max=tail_bytes_max, counts=counts
        )
        if log.note:
            _log.warn("{note}", note=log.note)
        stable = StableStore(str(directory.vote), counts=counts)
        snapshots = SnapshotStore(str(directory.snapshots), snapshot_thread)
        snapshots.set_aside_damaged(log)
        recovery = wanted(directory.raft)
        identity = node_id.lower() or known
        if not identity:
            _check_unnamed(directory, log, snapshots)
            identity = new_id()
        if identity != known:
            store_node_id(directory.node_id, identity)
        history = _open_history(directory, reactor) if kv_events else None
        if not kv_events:
            _delete_history(directory)
    except BaseException:
        directory.close()
        raise

    async def close() -> None:
        try:
            await _close_thread(archives_thread, reactor)
            await _close_thread(configuration_thread, reactor)
            await _close_thread(audit_thread, reactor)
            await files_thread.close()
            await vote_thread.close()
            await log.close()
            if history is not None:
                await history.close()
            await snapshot_thread.close()
            await gossip_thread.close()
            await signing_thread.close()
        finally:
            directory.close()

    return Stores(
        identity,
        log,
        stable,
        snapshots,
        str(directory.serf),
        gossip_thread,
        signing_thread,
        lambda: Deferred.fromCoroutine(close()),
        recovery,
        counts,
        history,
        archives_thread,
        prove_in_child,
        files_thread,
        configuration_thread,
        audit_thread,
        vote_thread,
    )


def _stored_node_id(directory: DataDirectory, *, is_configured: bool) -> str | None:
    """@raise DirectoryRefused: the file is damaged, and no C{node_id} is configured that would replace it."""
    try:
        return load_node_id(directory.node_id)
    except Corrupt as error:
        if not is_configured:
            raise DirectoryRefused(
                f"{error}. Write the node's ID into it; /v1/catalog/nodes of another agent shows it"
            ) from None
        _log.warn("{error}. It is replaced by the configured node_id", error=error)
        return None


def _close_thread(thread: DiskThread, reactor: IReactorTime) -> Deferred[object]:
    """
    Close a thread whose work need not be finished. A remote storage may not respond, so the time is limited.

    @return: a Deferred firing when it has ended, or the time is up.
    """
    return thread.close().addTimeout(ARCHIVES_SECONDS, reactor).addErrback(lambda reason: reason.trap(DeferredTimeout))


def _delete_history(directory: DataDirectory) -> None:
    """A history with a gap is of no use."""
    shutil.rmtree(directory.kv_events, ignore_errors=True)


def _open_history(directory: DataDirectory, reactor: IReactor) -> SegmentLog:
    """The history of the keys' changes. A damaged one is not worth a server that does not start: it starts anew."""
    path = directory.kv_events
    thread = DiskThread(reactor, "kv events")
    path.mkdir(mode=0o700, exist_ok=True)
    try:
        return SegmentLog(str(path), thread)
    except Corrupt as error:
        _log.warn("The history of the keys' changes begins anew: {error}", error=error)
        _delete_history(directory)
        path.mkdir(mode=0o700)
        return SegmentLog(str(path), thread)


def _check_unnamed(directory: DataDirectory, log: SegmentLog, snapshots: SnapshotStore) -> None:
    """@raise DirectoryRefused: the server has a Raft group under an ID that is missing."""
    metas = snapshots.list()
    if not metas and not log.last:
        return
    _, group = last_known(log, metas[0] if metas else SnapshotMeta())
    members = ", ".join(f"{server.id} at {server.address}" for server in group.servers)
    raise DirectoryRefused(
        f"{directory.node_id}: this file, by which a server is known to its group, is missing or empty. Write its ID"
        f" into it; the group is {members}"
    )
