"""One server of a Raft group: connects the pure core with log, state machine and peers."""

from txconsul.raft.runner.consensus import Consensus
from txconsul.raft.runner.observers import Observer
from txconsul.raft.runner.snapshots import SnapshotPolicy

__all__ = ["Consensus", "Observer", "SnapshotPolicy"]
