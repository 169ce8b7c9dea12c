"""Writes C{raft-progress} while a server runs, and warns of a log that was set aside."""

from __future__ import annotations

from pathlib import Path

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.server.raft_data.progress import ProgressFile, RaftProgress, entry_checksum
from txconsul.agent.server.raft_data.set_aside import set_aside_copies
from txconsul.errors import error_text
from txconsul.interfaces import ILogStore
from txconsul.metrics.jobs import Job
from txconsul.raft.runner import Consensus, Observer
from txconsul.records.operator.client_problems import LOG_SET_ASIDE
from txconsul.remedies.data_files import settle_set_aside_log
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import Files
from txconsul.system.scheduling.timers import PeriodicService
from txconsul.system.throttled_log import ThrottledLog

#: Seconds between two writes. After a crash, a copy of the log from within this time is not recognized as older.
WRITE_SECONDS = 10.0


class ProgressRecorder(PeriodicService, Observer):
    """Writes the file when the server has caught up, at intervals if it has changed, and at the stop."""

    def __init__(
        self,
        data_directory: Path,
        consensus: Consensus,
        log: ILogStore,
        warnings: AgentWarnings,
        clock: IReactorTime,
        worker: Worker,
        files: Files | None = None,
        awaited_address: str = "",
    ) -> None:
        """
        Begin to observe the server's Raft. Nothing is written before the start.

        @param worker: runs what blocks. It is not closed.
        @param awaited_address: the server's address, if its configured ID is not the one in C{node-id}. The data stays
            that of the stored ID until the Raft group has the new one at this address. At another address, it may be
            the ID of another server.
        """
        super().__init__(clock, WRITE_SECONDS, "Updating raft-progress has stopped")
        self._directory = data_directory
        self._consensus = consensus
        self._log_store = log
        self._warnings = warnings
        self._worker = worker
        self._files = files
        self._awaited_address = awaited_address
        self._written: RaftProgress | None = None
        self._has_copies = True  # until the directory was read; only a start makes a copy
        self._errors = ThrottledLog(clock, "txconsul.storage")
        self._job = Job("raft_progress", clock.seconds)
        self.jobs = [self._job]
        consensus.observe(self)

    @property
    def has_written(self) -> bool:
        """Whether the file has this server's present ID, or gets it before any later task of the worker."""
        return self._written is not None

    def caught_up(self) -> None:
        if self.running:
            self._write()

    def configuration_changed(self) -> None:
        if self.running and self._awaited_address:
            self._write()

    def stopService(self) -> None:
        """Start the last write. Closing the stores waits for it."""
        super().stopService()
        self._write()

    def _act(self) -> Deferred[None]:
        if self._has_copies:
            self._worker.run(set_aside_copies, self._directory).addCallback(self._warn_of)
        return self._write()

    def _warn_of(self, copies: list[Path]) -> None:
        self._has_copies = bool(copies)
        if not copies:
            self._warnings.remove(LOG_SET_ASIDE)
            return
        self._warnings.add(
            LOG_SET_ASIDE,
            f"The Raft log did not continue the newest snapshot, and was set aside in {copies[-1]}. "
            + settle_set_aside_log(str(copies[-1])),
        )

    def _write(self) -> Deferred[None]:
        progress = self._present()
        if progress is None or progress == self._written:
            return succeed(None)
        self._written = progress
        writing = self._worker.run(ProgressFile(self._directory).write, progress, self._files)
        return self._job.track(writing).addErrback(self._on_failure)

    def _on_failure(self, failure: Failure) -> None:
        self._written = None
        self._errors.error("write", "Cannot update raft-progress: {error}", error=error_text(failure))

    def _present(self) -> RaftProgress | None:
        consensus = self._consensus
        index, term = consensus.applied_entry()
        if not index:
            return None
        servers = consensus.core.configuration_at(index)[1].servers
        if self._awaited_address:
            # A group's only server may have moved.
            own = [one.id for one in servers if one.address == self._awaited_address or len(servers) == 1]
            if consensus.id not in own:
                return None
            self._awaited_address = ""
        stored_term, vote = consensus.stored_vote
        return RaftProgress(
            node_id=consensus.id,
            group=tuple(server.id for server in servers),
            group_id=consensus.group_id,
            term=stored_term,
            vote=vote,
            entry_index=index,
            entry_term=term,
            entry_checksum=entry_checksum(self._log_store, index, term),
        )
