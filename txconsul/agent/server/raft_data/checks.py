"""
Checks before a start that log, vote, snapshots and C{node-id} belong together. This only reads.

Indexes and terms prove nothing, because all clusters count from 1. The evidence is in the group's ID, in the
checksum of a snapshot's last entry, and in C{raft-progress}. Files without the group's ID are compared by the IDs of
their servers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from txconsul.agent.server.peers_file import BadPeers, PeersFile
from txconsul.agent.server.raft_data.progress import ProgressFile, RaftProgress, entry_checksum
from txconsul.agent.server.raft_data.set_aside import set_aside_copies
from txconsul.errors import Corrupt
from txconsul.interfaces import ILogStore, ISnapshotStore, IStableStore
from txconsul.raft.configuration import SCAN_BYTES, SCAN_ENTRIES, read_configuration
from txconsul.raft.log import RaftLog, continues_snapshot
from txconsul.raft.runner.startup import newest_term, read_log_and_configuration
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration
from txconsul.remedies import data_files
from txconsul.storage.directory import DataDirectory
from txconsul.storage.group_id import GROUP_ID_NAME, read_group_id


class RaftData:
    """
    The open stores of a server that has not started yet.

    @ivar snapshot: the newest one; index 0 if there is none.
    @ivar is_empty: whether nothing is stored.
    @ivar erases_log: whether the start replaces the log with the snapshot.
    @ivar group_id: that of C{raft/}, or else that of the snapshot; empty if neither has one.
    """

    def __init__(
        self,
        directory: DataDirectory,
        log: ILogStore,
        stable: IStableStore,
        snapshots: ISnapshotStore,
        last_entry: Callable[[str], str],
    ) -> None:
        """
        Read term, vote and the list of snapshots from the stores.

        @param last_entry: for the ID of a snapshot, returns the checksum of its last entry, or an empty string.
        """
        self._directory = directory
        self._log = log
        self._term, self._vote = stable.load()
        metas: list[SnapshotMeta] = [*snapshots.list()] or [SnapshotMeta()]
        self.snapshot, self._older_snapshots = metas[0], metas[1:]
        self._last_entry = last_entry(self.snapshot.id) if self.snapshot.index else ""
        self._snapshots_id = read_group_id(directory.snapshots / self.snapshot.id) if self.snapshot.index else ""
        self._folders_id = read_group_id(directory.raft)
        self.group_id = self._folders_id or self._snapshots_id
        self._peers = PeersFile(directory.raft)
        self._has_peers_file = self._peers.is_present()
        self._progress_path = ProgressFile(directory.path).path
        self.is_empty = not (self._term or log.last or self.snapshot.index)
        self.erases_log = not continues_snapshot(log, self.snapshot.index, self.snapshot.term)

    def check(self, node_id: str, stored_id: str | None, progress: RaftProgress) -> None:
        """
        Refuse files that do not belong together.

        @param node_id: the ID with which the server starts.
        @param stored_id: the one in C{node-id}. It differs if the operator has configured another one.
        @raise Corrupt: the text names the files and the repair.
        @raise BadPeers: C{peers.json} cannot be used.
        """
        self._check_renamed_vote()
        if progress.node_id not in ("", node_id, stored_id) and not self._has_peers_file:
            raise Corrupt(
                f"{self._directory.node_id}: this server's ID is {node_id}, but {self._progress_path} says that its"
                f" Raft data is that of {progress.node_id}. One of the two files is from another server. "
                + data_files.correct_node_id(node_id, str(self._progress_path))
            )
        self._check_group_ids(progress)
        self._check_no_gap()
        if self.snapshot.index:
            self._check_snapshot_against_log(node_id)
        if not (progress.group_id and (self._snapshots_id if self.snapshot.index else self._folders_id)):
            self._check_servers(node_id, progress)
        self._check_term(progress)
        self._check_applied_entry(progress)
        if self._has_peers_file:
            self._check_peers_file(node_id)

    def _check_renamed_vote(self) -> None:
        """Explain a missing vote that a running server has renamed, because it took this directory for a copy."""
        raft = self._directory.raft
        if self._term or not (renamed := sorted(raft.glob("vote.stale*"))):
            return
        try:
            newest_term(self._term, self._log, self.snapshot)
        except Corrupt as error:
            raise Corrupt(
                f"{error}. A running server has renamed it to {renamed[-1]}, because this directory took the place of"
                " its own. Compare node-id and raft/group-id with those in the directory where that server started,"
                " which may be below the mount point. If both are equal, this is an outdated copy: put the original"
                " back. If one differs, or only this directory has a group-id, this is a disk that was mounted late"
                f" under txconsul 0.12.0: {self._late_disk(is_vote_renamed=True)}"
            ) from None

    def _check_group_ids(self, progress: RaftProgress) -> None:
        if self._snapshots_id not in ("", self.group_id):
            error = self._foreign_snapshot(
                f"it is of the Raft group {self._snapshots_id}, and raft/ of {self.group_id}"
            )
            raise Corrupt(
                f"{error}. If this disk was mounted after txconsul 0.12.0 had started, that server has overwritten two"
                f" files: {self._late_disk(is_vote_renamed=False)}"
            )
        if self.group_id and progress.group_id not in ("", self.group_id):
            raise self._other_than_before(
                f"the data is from another cluster, the Raft group {self.group_id}", f"the group {progress.group_id}"
            )

    def _check_no_gap(self) -> None:
        try:
            RaftLog(self._log, snapshot_index=self.snapshot.index, snapshot_term=self.snapshot.term)
        except Corrupt as error:
            raise Corrupt(
                f"{self._directory.raft}: {error}. Put back the missing snapshot or segment{self._copy_hint()}"
            ) from None

    def _check_snapshot_against_log(self, node_id: str) -> None:
        log, snapshot = self._log, self.snapshot
        log_checksum = entry_checksum(log, snapshot.index, snapshot.term)
        is_compared = bool(log_checksum and self._last_entry)
        # A recovery writes a snapshot with any group, then erases the log, and then deletes its file.
        is_recovering = self._has_peers_file and bool(log_checksum) and snapshot.index == log.last
        group = _ids(snapshot.configuration)
        is_known = is_compared or bool(self._snapshots_id and self._folders_id)
        scan_end = 0 if is_known or is_recovering or self._may_have_strangers(node_id) else log.last
        if others := _strangers(group, _groups_in(log, 1, scan_end)):
            raise self._foreign_snapshot(f"its servers are {_names(group)}, and those of the log {_names(others)}")
        if is_compared and log_checksum != self._last_entry:
            raise self._foreign_snapshot(f"it ends with another entry {snapshot.index} than the log has")
        if self.erases_log and self._last_entry and group == {node_id} and self._earlier_groups() == {group}:
            # No leader sends a snapshot to a single server, and that of a restore ends with no entry of a log.
            raise self._foreign_snapshot(f"the log lacks its entry {snapshot.index} of term {snapshot.term}")

    def _may_have_strangers(self, node_id: str) -> bool:
        """
        Return whether the files look as if this server had missed the replacement of all other servers, and had crashed
        after storing the snapshot of their leader.
        """
        log, snapshot = self._log, self.snapshot
        is_received = self.erases_log and not self._last_entry and _ids(snapshot.configuration) != {node_id}
        return is_received and (log.term(log.last) if log.last else 0) < snapshot.term <= self._term

    def _earlier_groups(self) -> set[frozenset[str]]:
        """Return the groups of the log and of the older snapshots."""
        older = [_ids(meta.configuration) for meta in self._older_snapshots]
        return {*older, *_groups_in(self._log, 1, self._log.last)}

    def _check_servers(self, node_id: str, progress: RaftProgress) -> None:
        """
        Refuse Raft data that has no server which this one has known before.

        The snapshot alone shows nothing: all its servers may have been replaced since. The log then has these changes.
        """
        log, in_snapshot = self._log, _ids(self.snapshot.configuration)
        older_snapshots = [meta for meta in self._older_snapshots if continues_snapshot(log, meta.index, meta.term)]
        for group in filter(None, [progress.group, *[_ids(meta.configuration) for meta in older_snapshots]]):
            groups_in_log = _groups_in(log, 1, 0 if self.erases_log else log.last)
            others = _strangers({*group, node_id}, chain([in_snapshot], groups_in_log))
            if others and not self.snapshot.index:
                raise self._other_than_before(
                    f"the log is from another cluster: its servers are {_names(others)}", f"the group {_names(group)}"
                )
            if others and not self._may_have_strangers(node_id):
                raise self._foreign_snapshot(
                    f"its servers are {_names(in_snapshot)}, and this server's group was {_names(group)}"
                )

    def _check_term(self, progress: RaftProgress) -> None:
        term, log = self._term, self._log
        if 0 < term < self.snapshot.term and (not log.last or log.term(log.last) <= term):
            raise Corrupt(
                f"{self._snapshot_path()}: this snapshot is of term {self.snapshot.term}, but raft/vote has only"
                f" reached term {term}. {data_files.remove_copied_snapshot()}. If not,"
                " raft/vote is an older copy, and this server could vote twice"
            )
        newest_term(term, log, self.snapshot)
        if term < progress.term or (term == progress.term and progress.vote not in ("", self._vote)):
            raise self._other_than_before(
                f"the vote is older, or from another server: it is for {self._vote or 'nobody'} in term {term}",
                f"a vote for {progress.vote or 'nobody'} in term {progress.term}",
            )

    def _check_applied_entry(self, progress: RaftProgress) -> None:
        index, term = progress.entry_index, progress.entry_term
        log_checksum = entry_checksum(self._log, index, term) if index else ""
        entry = f"entry {index} of term {term}"
        if log_checksum and progress.entry_checksum not in ("", log_checksum):
            raise self._other_than_before("the log is from another cluster", f"another {entry}")
        if (self.snapshot.term, self.snapshot.index) >= (term, index):
            return
        if not log_checksum:
            raise self._other_than_before(
                "acknowledged writes are missing, because the log is older, damaged or from another server, or a"
                " snapshot is gone",
                entry,
            )
        if self.erases_log:
            raise self._foreign_snapshot(f"the log does not continue it, and has the later committed {entry}")

    def _check_peers_file(self, node_id: str) -> None:
        log, latest = read_log_and_configuration(self._log, self.snapshot)
        if not log.last:
            return
        known = _ids(latest) | {node_id}
        if others := _strangers(known, [_ids(self._peers.configuration(latest))]):
            raise BadPeers(
                f"{self._peers.path}: it names {_names(others)}, but neither this server, {node_id}, nor another one of"
                " its group. Correct the IDs, or delete the file"
            )

    # ---- errors ----

    def _snapshot_path(self) -> str:
        return str(self._directory.snapshots / self.snapshot.id)

    def _foreign_snapshot(self, reason: str) -> Corrupt:
        return Corrupt(
            f"{self._snapshot_path()}: this snapshot does not belong to the server's other files:"
            f" {reason}. {data_files.remove_copied_snapshot()}. If not, put back the files that were replaced"
        )

    def _other_than_before(self, found: str, recorded: str) -> Corrupt:
        return Corrupt(
            f"{self._directory.raft}: {found}. {self._progress_path} says that this server had {recorded}."
            f" {data_files.put_back_raft_files(str(self._progress_path))}{self._copy_hint()}"
        )

    def _copy_hint(self) -> str:
        if not (copies := set_aside_copies(self._directory.path)):
            return ""
        steps = data_files.bring_back_log(str(copies[-1]))
        return f". To go back to the log that an earlier start has set aside, {steps}"

    def _late_disk(self, *, is_vote_renamed: bool) -> str:
        group_id = str(self._directory.raft / GROUP_ID_NAME)
        return data_files.repair_late_disk(group_id, str(self._progress_path), is_vote_renamed=is_vote_renamed)


def _ids(configuration: Configuration) -> frozenset[str]:
    return frozenset(server.id for server in configuration.servers)


def _names(ids: Iterable[str]) -> str:
    return ", ".join(sorted(ids))


def _strangers(known: Iterable[str], groups: Iterable[frozenset[str]]) -> frozenset[str]:
    """Return the last of some groups if none of them has a known server; otherwise nothing."""
    group: frozenset[str] = frozenset()
    for group in groups:
        if not group.isdisjoint(known):
            return frozenset()
    return group


def _groups_in(log: ILogStore, low: int, high: int) -> Iterator[frozenset[str]]:
    """Yield the IDs of each configuration in the log, from the index C{low} up to and including C{high}."""
    low, high = max(low, log.first, 1), min(high, log.last)
    while low <= high:
        for entry in log.entries(low, min(low + SCAN_ENTRIES, high + 1), SCAN_BYTES):
            if (configuration := read_configuration(entry)) is not None:
                yield _ids(configuration)
            low = entry.index + 1
