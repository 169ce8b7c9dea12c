"""Proving an archive by restoring it."""

from __future__ import annotations

import os
from random import Random
from threading import Event, Timer
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.snapshots import archive_verification
from txconsul.agent.snapshots.archive_verification import (
    Restored,
    VerificationFailed,
    verify_in_child,
    verify_in_process,
)
from txconsul.state import snapshot, snapshot_restore
from txconsul.testing import MemoryCluster


class ProofTests(SynchronousTestCase):
    """The archive of a server with some keys."""

    def setUp(self) -> None:
        cluster = MemoryCluster().start()
        self.addCleanup(cluster.stop)
        for key in "abc":
            cluster["server1"].ask("PUT", f"/v1/kv/{key}", Random(key).randbytes(1000))
        agent = cluster["server1"].agent
        assert agent is not None
        self.store = agent.server.store
        answer = cluster["server1"].ask("GET", "/v1/snapshot")
        self.archive, self.index = answer.body, int(answer.headers["x-consul-index"])
        self.path = os.path.abspath(self.mktemp())
        self.write(self.archive)

    def write(self, archive: bytes) -> None:
        """Write the file."""
        with open(self.path, "wb") as file:
            file.write(archive)

    def why(self, prove: Any = verify_in_process) -> str:
        """Why the file is refused."""
        return str(self.assertRaises(VerificationFailed, prove, self.path, Event()))

    def test_whole(self) -> None:
        """Another process finds the same as this one."""
        found = verify_in_process(self.path, Event())
        self.assertEqual(found, Restored(self.index, found.records, 3, len(self.archive)))
        self.assertGreater(found.records, 10)
        self.assertEqual(verify_in_child(self.path, Event()), found)

    def test_pieces(self) -> None:
        """The result does not depend on how the state is divided. With many services, the first piece is empty."""
        found = verify_in_process(self.path, Event())
        self.patch(snapshot, "_ROWS_PER_PAUSE", 1)
        self.patch(archive_verification, "_PIECE_BYTES", 7)
        self.assertEqual(next(snapshot.freeze(self.store)), b"")
        self.assertEqual(verify_in_process(self.path, Event()), found)

    @slow
    def test_damaged(self) -> None:
        """Each damage is found, and the reason is the same in another process."""
        middle = len(self.archive) // 2
        for damaged in (
            b"",
            self.archive[:-9],
            self.archive[:middle] + bytes([self.archive[middle] ^ 1]) + self.archive[middle + 1 :],
        ):
            self.write(damaged)
            self.assertIn("snapshot archive: ", self.why())
        self.assertEqual(self.why(verify_in_child), self.why())
        os.remove(self.path)
        self.assertIn("No such file", self.why(verify_in_child))

    def test_lost(self) -> None:
        """A record that is not restored is missed."""
        whole = snapshot_restore.load

        def lossy(store: Any, state: Any) -> Any:
            yield from whole(store, state)
            store.tables.kv.remove(b"b")

        self.patch(snapshot_restore, "load", lossy)
        self.assertIn("the restored state has 2 records of type 2, not 3", self.why())

    def test_stopped(self) -> None:
        """The process is killed if its result is not wanted any more."""
        os.remove(self.path)
        os.mkfifo(self.path)  # reading waits for a writer
        stopped = Event()
        timer = Timer(0.1, stopped.set)
        timer.start()
        self.addCleanup(timer.join)
        self.assertIn("was killed", str(self.assertRaises(VerificationFailed, verify_in_child, self.path, stopped)))
