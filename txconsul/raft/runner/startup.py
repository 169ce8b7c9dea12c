"""The start of a Raft server: restore its state, bootstrap a group, or recover one that lost its majority."""

from __future__ import annotations

import typing
from collections.abc import Callable
from typing import NamedTuple

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.errors import Corrupt
from txconsul.interfaces import ILogStore, IStableStore
from txconsul.raft.configuration import Membership, check
from txconsul.raft.log import RaftLog
from txconsul.raft.runner.applier import Applier
from txconsul.raft.runner.snapshots import Snapshots
from txconsul.records.codec import gomsgpack
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration, Entry, EntryType


class Recovery(typing.Protocol):
    """An operator's new configuration for a group that lost its majority (C{peers.json})."""

    def configuration(self, latest: Configuration) -> Configuration:
        """
        Return the new configuration. If it raises a L{TxconsulError<txconsul.errors.TxconsulError>}, nothing is
        changed.

        @param latest: the last configuration that this server has.
        """

    def used(self) -> None:
        """The recovery is durable and must not be repeated."""


class Stored(NamedTuple):
    """
    The stored state of a server.

    @ivar meta: of its newest snapshot; index 0 if there is none.
    """

    term: int
    vote: str
    meta: SnapshotMeta


def read_log_and_configuration(log_store: ILogStore, meta: SnapshotMeta) -> tuple[RaftLog, Configuration]:
    """
    Return the log of a server's data directory, and its last configuration.

    @param meta: of its newest snapshot.
    @raise Corrupt: the log does not continue the snapshot, or a configuration cannot be read.
    """
    log = RaftLog(log_store, snapshot_index=meta.index, snapshot_term=meta.term)
    if not log.continues_snapshot():
        log.reset(meta.index, meta.term)
    members = Membership(meta.configuration, meta.configuration_index)
    members.read(log)
    return log, members.latest


def newest_term(term: int, log_store: ILogStore, meta: SnapshotMeta) -> int:
    """
    Return the term in which a server starts. Only the first entry of a group is stored before its term.

    @param term: the stored one.
    @param meta: of its newest snapshot.
    @raise Corrupt: log or snapshot have other entries of a later term.
    """
    last = log_store.last
    newest: int = max(log_store.term(last) if last else 0, meta.term)
    if newest > term and (last > 1 or meta.index):
        raise Corrupt(
            f"raft/vote: the stored term is {term}, though the log has reached term {newest}: the file is"
            f" {'older than the log' if term else 'missing'}, and this server could vote twice"
        )
    return max(term, newest)


class Startup:
    """The steps of a start."""

    _log = Logger("txconsul.consensus")

    def __init__(
        self,
        log_store: ILogStore,
        stable_store: IStableStore,
        snapshots: Snapshots,
        applier: Applier,
        when_applied: Callable[[int], Deferred[None]],
        wall: Callable[[], bytes],
    ) -> None:
        """@param when_applied: returns a Deferred that fires when an entry is applied."""
        self._log_store = log_store
        self._stable_store = stable_store
        self._snapshots = snapshots
        self._applier = applier
        self._when_applied = when_applied
        self._wall = wall

    async def run(self, bootstrap: Configuration | None, recovery: Recovery | None) -> Stored:
        term, vote = self._stable_store.load()
        meta = self._snapshots.newest()
        if meta is not None:
            await self._snapshots.load(meta.id)
            self._applier.restored(meta.index)
        elif bootstrap is not None and not term and not self._log_store.last:
            await self._bootstrap(bootstrap)
        meta = meta or SnapshotMeta()
        if (newest := newest_term(term, self._log_store, meta)) > term:
            term, vote = newest, ""
        if recovery is not None:
            meta = await self._recover(recovery, meta)
        return Stored(term, vote, meta)

    async def _bootstrap(self, configuration: Configuration) -> None:
        """Write the first entry, which creates the group. The term is stored later; a crash in between does no harm."""
        data = gomsgpack.encode(check(configuration))
        entry = Entry(index=1, term=1, type=EntryType.CONFIGURATION, data=data, appended_at=self._wall())
        self._log_store.append([entry])
        await self._log_store.sync()
        self._stable_store.store(1, "")

    async def _recover(self, recovery: Recovery, meta: SnapshotMeta) -> SnapshotMeta:
        """
        Treat everything in the log as committed, and replace the log with a snapshot that has the new configuration. No
        entry is added, because another server could have a different one at the same index.

        Source: hashicorp/raft's recovery of a cluster.
        """
        log, last_configuration = read_log_and_configuration(self._log_store, meta)
        if not log.last:
            self._log.warn("Nothing to recover: this server has no data. It waits to be added to a group")
            recovery.used()
            return meta
        configuration = recovery.configuration(last_configuration)
        self._applier.commit(log.last)
        await self._when_applied(log.last)
        saved_meta: SnapshotMeta = await self._snapshots.save(log.last, log.last_term, configuration, 1)
        self._log_store.reset(log.last)
        await self._log_store.sync()
        recovery.used()
        self._log.warn(
            "recovered up to entry {index} of term {term}: the group is now {servers}",
            index=saved_meta.index,
            term=saved_meta.term,
            servers=", ".join(f"{server.id} at {server.address}" for server in configuration.servers),
        )
        return saved_meta
