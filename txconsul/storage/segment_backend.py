"""The built-in backend of Raft's stores: a log in segment files, and a file with term and vote."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.interfaces import IRaftStoreProvider
from txconsul.storage.backend import RaftStores, StoreContext
from txconsul.storage.defaults import SEGMENT_BYTES
from txconsul.storage.file_system import Files
from txconsul.storage.log_metrics import LogCounts
from txconsul.storage.recovery import NOTE_NAME
from txconsul.storage.segments import SegmentLog
from txconsul.storage.stable import StableStore

#: The values of C{raft_logstore.backend} that select it, as in Consul. They all mean the same.
BUILT_IN_NAMES = ("default", "boltdb", "wal")
_VOTE_NAME = "vote"


@implementer(IPlugin, IRaftStoreProvider)
class SegmentBackend:
    """Its only option is C{segment_bytes}, which the agent takes from C{raft_logstore.wal.segment_size_mb}."""

    def __init__(self, name: str, files: Files | None = None) -> None:
        self.name = name
        self._files = files

    def validate(self, options: Mapping[str, str]) -> None:
        if unknown := sorted(options.keys() - {"segment_bytes"}):
            raise ValueError(f"unknown option {unknown[0]!r}")

    def open(self, options: Mapping[str, str], context: StoreContext) -> RaftStores:
        counts = LogCounts()
        log = SegmentLog(
            str(context.directory),
            context.new_worker("raft log"),
            background=context.new_worker("old raft log"),
            segment_bytes=int(options.get("segment_bytes", SEGMENT_BYTES)),
            tail_bytes_max=context.cache_bytes,
            files=self._files,
            counts=counts,
            repair=context.repair,
        )
        stable = StableStore(
            str(context.directory / _VOTE_NAME), files=self._files, counts=counts, repair=context.repair
        )
        return RaftStores(log=log, stable=stable, publish_metrics=counts.publish)


def has_built_in_files(directory: Path) -> bool:
    """Whether the built-in backend has stored entries or a vote in a directory. May raise L{OSError}."""
    return any(path.name in (_VOTE_NAME, NOTE_NAME) or path.suffix == ".log" for path in directory.iterdir())
