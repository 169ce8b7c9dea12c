"""
Lets the snapshots of whole agents take time, as those of a large state do.

Simulated time stands still within a turn, so a server would otherwise start, save and restore in no time.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from random import Random
from typing import BinaryIO
from unittest.mock import patch

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from txconsul.interfaces import ISnapshotSink
from txconsul.raft.runner.snapshots import Snapshots, Swap

#: Writing or loading a snapshot takes up to one of these times.
SECONDS = (0.0, 2.0, 5.0, 5.0)


def slow_snapshots(seed: int) -> AbstractContextManager[object]:
    """Return a context in which servers need a random time to write a snapshot, and to load one."""
    rng = Random(f"snapshots {seed}")
    write, restore = Snapshots._write_to_sink, Snapshots._restore

    def wait(snapshots: Snapshots) -> Deferred[None]:
        return deferLater(snapshots._clock, rng.choice(SECONDS) * rng.random())

    async def write_slowly(snapshots: Snapshots, sink: ISnapshotSink, pieces: Iterator[bytes]) -> None:
        await write(snapshots, sink, pieces)
        try:
            await wait(snapshots)
        except Exception:
            sink.abort()
            raise

    async def restore_slowly(snapshots: Snapshots, stream: BinaryIO, size: int, what: str) -> Swap:
        await wait(snapshots)
        return await restore(snapshots, stream, size, what)

    return patch.multiple(Snapshots, _write_to_sink=write_slowly, _restore=restore_slowly)
