"""Proving an archive by restoring it."""

import os
import signal
import subprocess
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from random import Random
from threading import Event
from typing import Any
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.snapshots import archive_verification
from txconsul.agent.snapshots.archive_verification import (
    Restored,
    Trial,
    TrialRestores,
    VerificationFailed,
    verify_in_process,
)
from txconsul.state import snapshot, snapshot_restore
from txconsul.system import IS_LINUX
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

    def verify(self, prove: Any = verify_in_process) -> Any:
        """The result for the file."""
        with open(self.path, "rb") as archive:
            return prove(Trial(archive, os.path.dirname(self.path), Event(), lambda: None))

    def why(self, prove: Any = verify_in_process) -> str:
        """Why the file is refused."""
        return str(self.assertRaises(VerificationFailed, self.verify, prove))

    def test_whole(self) -> None:
        """
        Verifying an intact archive gives its index, its numbers of records and keys, and its size. A separate process
        gives the same result.
        """
        found = self.verify()
        self.assertEqual(found, Restored(self.index, found.records, 3, len(self.archive)))
        self.assertGreater(found.records, 10)
        self.assertEqual(self.verify(TrialRestores().verify), found)

    def test_pieces(self) -> None:
        """The result does not depend on how the state is divided. With many services, the first piece is empty."""
        found = self.verify()
        self.patch(snapshot, "_ROWS_PER_PAUSE", 1)
        self.patch(archive_verification, "_PIECE_BYTES", 7)
        self.assertEqual(next(snapshot.freeze(self.store)), b"")
        self.assertEqual(self.verify(), found)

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
        self.assertEqual(self.why(TrialRestores().verify), self.why())

    def test_lost(self) -> None:
        """
        Verification fails if the restore loses a key, and the error has the found and the expected number of records.
        """
        whole = snapshot_restore.load

        def lossy(store: Any, state: Any) -> Any:
            yield from whole(store, state)
            store.tables.kv.remove(b"b")

        self.patch(snapshot_restore, "load", lossy)
        self.assertIn("the restored state has 2 records of type 2, not 3", self.why())

    @slow
    def test_serverIsKilled(self) -> None:
        """The process ends without a result when nobody reads its output any more."""
        with open(self.path, "rb") as archive:
            process = archive_verification._start_process(Trial(archive, None, Event(), lambda: None))
        assert process.stdout is not None
        process.stdout.close()
        _, errors = process.communicate(timeout=DEADLINE_SECONDS)
        self.assertEqual((process.returncode, errors), (1, b""))

    @slow
    def test_killedFirst(self) -> None:
        """
        The verifying process sets its C{oom_score_adj} to 1000, so that Linux kills it first when memory runs out.
        """
        if not IS_LINUX:
            self.skipTest("only Linux has this rank")
        process = archive_verification._start_process(Trial(subprocess.PIPE, None, Event(), lambda: None))
        self.addCleanup(process.communicate)
        self.assertEqual(process.stdout.read(1), b".")
        self.assertEqual(Path(f"/proc/{process.pid}/oom_score_adj").read_text(), "1000\n")


class LimitTests(SynchronousTestCase):
    """Trial restores whose processes are small programs. The archive of a trial is the text of its program."""

    HANGS = "import os, signal; os.write(1, b'.'); signal.pause()"
    ADVANCES = "import os\nwhile True: os.write(1, b'.')"
    WORKS = """print('..{"index": 1, "records": 2, "keys": 3, "size": 4}')"""

    def setUp(self) -> None:
        self.restores, self.stopped, self.started = TrialRestores(), Event(), Event()
        self.threads = self.enterContext(ThreadPoolExecutor(2))
        self.addCleanup(self.stopped.set)
        self.processes: list[subprocess.Popen[bytes]] = []
        self.running_at_start: list[int] = []
        self.patch(archive_verification, "_start_process", self.start_process)
        self.patch(archive_verification, "_POLL_SECONDS", 0.01)

    def start_process(self, trial: Any) -> subprocess.Popen[bytes]:
        self.running_at_start.append(sum(process.returncode is None for process in self.processes))
        pipes: Any = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.processes.append(archive_verification.start_program([sys.executable, "-S", "-c", trial.archive], **pipes))
        self.started.set()
        return self.processes[-1]

    def begin(self, program: Any, progress: Any = lambda: None) -> Future[Restored]:
        return self.threads.submit(self.restores.verify, Trial(program, None, self.stopped, progress))

    def error(self, trial: Future[Restored]) -> str:
        return str(self.assertRaises(VerificationFailed, trial.result, DEADLINE_SECONDS))

    def test_stopped(self) -> None:
        """The process is killed if its result is not wanted any more."""
        self.stopped.set()
        self.assertIn("no longer needed", self.error(self.begin(self.HANGS)))

    def test_timeLimit(self) -> None:
        """A trial restore that keeps making progress fails when it takes longer than C{TRIAL_SECONDS}."""
        self.patch(archive_verification, "TRIAL_SECONDS", 0.05)
        self.assertIn("took longer than", self.error(self.begin(self.ADVANCES)))

    def test_stalled(self) -> None:
        """A trial restore fails when it makes no progress for C{STALLED_SECONDS}."""
        self.patch(archive_verification, "STALLED_SECONDS", 0.05)
        self.assertIn("made no progress", self.error(self.begin(self.HANGS)))

    def test_oneAtATime(self) -> None:
        """A trial restore that hangs is killed for the next one, which starts only then."""
        self.patch(archive_verification, "BLOCKING_SECONDS", 0.05)
        self.patch(archive_verification, "STALLED_SECONDS", 1e9)
        first = self.begin(self.HANGS)
        self.assertTrue(self.started.wait(DEADLINE_SECONDS))
        self.assertEqual(self.begin(self.WORKS).result(DEADLINE_SECONDS), Restored(1, 2, 3, 4))
        self.assertIn("made no progress", self.error(first))
        self.assertEqual(self.running_at_start, [0, 0])

    def test_slowButAdvancing(self) -> None:
        """A trial restore that makes progress at each check outlasts the limit for a stalled one."""
        self.patch(archive_verification, "STALLED_SECONDS", 0.05)
        checks = [subprocess.TimeoutExpired("", 0, b"." * dots) for dots in range(1, 50)]
        process = Mock(communicate=Mock(side_effect=[*checks, None]))
        self.assertEqual(self.restores._watch(process, Trial(Mock(), None, Event(), lambda: None)), "")

    def test_slowStart(self) -> None:
        """A process that has not begun its work is not killed for another one, which would start as slowly."""
        self.patch(archive_verification, "BLOCKING_SECONDS", 0.05)
        self.restores._waiting.add(Mock())
        process = Mock(communicate=Mock(side_effect=[*[subprocess.TimeoutExpired("", 0)] * 50, None]))
        self.assertEqual(self.restores._watch(process, Trial(Mock(), None, Event(), lambda: None)), "")

    def test_noMemory(self) -> None:
        """The error of a process that the system has killed names the probable cause."""
        trial = self.begin(self.HANGS)
        self.assertTrue(self.started.wait(DEADLINE_SECONDS))
        os.kill(self.processes[0].pid, signal.SIGKILL)
        self.assertIn("may lack memory", self.error(trial))
