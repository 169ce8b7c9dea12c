"""What a backend of Raft's stores gets from the agent, and what it returns."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime

from txconsul.interfaces import ILogStore, IMetricSink, ISnapshotStore, IStableStore
from txconsul.storage.disk_thread import Worker
from txconsul.storage.repairs import repair_now

__all__ = ["RaftStores", "StoreContext"]


@dataclass(frozen=True, kw_only=True)
class StoreContext:
    """
    The argument C{context} of L{IRaftStoreProvider.open<txconsul.interfaces.IRaftStoreProvider.open>}. Later releases
    may add attributes.

    @ivar directory: for the backend's files. It exists, and no other process uses it.
    @ivar reactor: the agent's reactor. It may not be running yet. Tools and tests give only a clock.
    @ivar new_worker: takes a name for debuggers, and returns a thread for blocking work. The agent closes it after the
        stores. Tools and tests may return a worker that does each task at once.
    @ivar cache_bytes: how much memory the log may use for its newest durable entries.
    @ivar repair: takes a function that changes files, such as the removal of an unfinished write. It is called before
        the first write to the stores, and not at all if the server refuses to start.
    """

    directory: Path
    reactor: IReactorTime
    new_worker: Callable[[str], Worker]
    cache_bytes: int
    repair: Callable[[Callable[[], object]], None] = repair_now


@dataclass(frozen=True, kw_only=True)
class RaftStores:
    """
    The open stores of a backend.

    @ivar snapshots: None to keep snapshots in the agent's own store, C{raft/snapshots/}.
    @ivar publish_metrics: called once with the agent's metrics, to add those of the backend.
    @ivar close: releases what C{log.close} does not. It is called after that, when no store is in use any more.
    """

    log: ILogStore
    stable: IStableStore
    snapshots: ISnapshotStore | None = None
    publish_metrics: Callable[[IMetricSink], None] = lambda metrics: None
    close: Callable[[], Deferred[None]] = lambda: succeed(None)
