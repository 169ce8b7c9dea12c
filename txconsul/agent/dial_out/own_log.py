"""What a server tells about its Raft log, so that others can tell it from a copy of its disk."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from txconsul.agent.dial_out.messages import LogEntry

if TYPE_CHECKING:
    from txconsul.interfaces import ILogStore
    from txconsul.raft.runner import Consensus


class OwnLog:
    """Reads the log of this server."""

    def __init__(self, consensus: Consensus, log: ILogStore, checksum: Callable[[ILogStore, int, int], str]) -> None:
        """
        Keep what is needed to read this server's Raft log.

        @param checksum: returns that of the entry with an index and a term; empty if the log has none.
        """
        self._consensus = consensus
        self._log = log
        self._checksum = checksum
        self._newest: LogEntry | None = None

    @property
    def disk(self) -> str:
        """Identifies the data directory. A new installation and a new datacenter have another value."""
        return f"{self._consensus.id} {self._consensus.group_id}"

    def newest_entry(self) -> LogEntry | None:
        """Return the newest applied entry; None if the log has none."""
        index, term = self._consensus.applied_entry()
        if self._newest is None or self._newest.index != index:
            checksum = self._checksum(self._log, index, term)
            self._newest = LogEntry(index, term, checksum) if checksum else None
        return self._newest

    def has_entry(self, entry: LogEntry) -> bool:
        """Return whether the log has an entry, or a snapshot has taken the place of its index."""
        if self._log.first <= entry.index <= self._log.last:
            return self._checksum(self._log, entry.index, entry.term) == entry.checksum
        return entry.index <= self._consensus.applied_entry()[0]
