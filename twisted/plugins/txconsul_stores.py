"""The backend of Raft's stores that comes with txconsul, under each of its names."""

from txconsul.storage.segment_backend import BUILT_IN_NAMES, SegmentBackend

default, boltdb, wal = (SegmentBackend(name) for name in BUILT_IN_NAMES)
