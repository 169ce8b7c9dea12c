"""The thread of a store, with the real reactor."""

import os
import threading
from queue import SimpleQueue
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import Clock
from twisted.logger import Logger, formatEvent
from twisted.trial.unittest import TestCase

from tests.waiting import DEADLINE_SECONDS
from txconsul.storage import disk_thread
from txconsul.storage.disk_thread import DiskThread, HangWatch
from txconsul.storage.segments import SegmentLog
from txconsul.testing.contracts.stores import entries


class DiskThreadTests(TestCase):
    """L{DiskThread}."""

    def test_inOrderElsewhere(self) -> Deferred[Any]:
        """Jobs run in order in one other thread; results and exceptions are returned in the reactor's thread."""
        thread = DiskThread(reactor, "test")  # type: ignore[arg-type]
        done: list[Any] = []
        here = threading.get_ident()

        def work(number: int) -> tuple[int, int]:
            return number, threading.get_ident()

        def check(_: object) -> None:
            self.assertEqual([number for number, _, _ in done], list(range(20)))
            self.assertEqual(len({ident for _, ident, _ in done}), 1)
            self.assertNotEqual(done[0][1], here)
            self.assertEqual({back for _, _, back in done}, {here})

        for number in range(20):
            thread.run(work, number).addCallback(lambda found: done.append((*found, threading.get_ident())))
        failing = self.assertFailure(thread.run(lambda: 1 // 0), ZeroDivisionError)
        return gatherResults([failing, thread.close()]).addCallback(check)

    def test_neverUsed(self) -> None:
        """An unused L{DiskThread} closes immediately, and then refuses new jobs."""
        thread = DiskThread(reactor, "test")  # type: ignore[arg-type]
        self.successResultOf(thread.close())
        self.assertRaises(RuntimeError, thread.run, len, "")

    def test_logInThread(self) -> Deferred[Any]:
        """
        A log on the real disk, with its work in its thread: every sync fires, and all entries are found afterwards.
        """
        directory = self.mktemp()
        os.makedirs(directory)
        log = SegmentLog(directory, DiskThread(reactor, "log"), segment_bytes=20_000)  # type: ignore[arg-type]
        synced = []
        for index in range(1, 300):
            log.append(entries(index, 1, size=300))
            synced.append(log.sync())

        def check(found: list[int]) -> Deferred[None]:
            self.assertEqual((found, found[-1]), (sorted(found), 299))
            log.compact(150)
            return log.close()

        def reopen(_: object) -> None:
            again = SegmentLog(directory, DiskThread(reactor, "log"))  # type: ignore[arg-type]
            self.assertEqual(again.last, 299)
            self.assertGreaterEqual(151, again.first)
            self.assertEqual(len(again.entries(151, 300, 1 << 20)), 149)
            again.close()

        return gatherResults(synced).addCallback(check).addCallback(reopen)


class HangTests(TestCase):
    """What is logged about tasks that take long."""

    def setUp(self) -> None:
        self.clock: Any = Clock()
        self.events: list[Any] = []
        self.patch(disk_thread, "_log", Logger(observer=self.events.append))  # type: ignore[arg-type]
        self.patch(HangWatch, "_hanging", set())

    def test_once(self) -> None:
        """
        If two disk threads hang, one log line reports the hang and one its end. A second hang is reported again, and no
        timer remains afterwards.
        """
        results: SimpleQueue[object] = SimpleQueue()
        self.clock.callFromThread = lambda call, result: results.put(result)
        threads = [DiskThread(self.clock, name) for name in ("raft log", "agent files")]
        for thread in threads:
            self.addCleanup(lambda thread=thread: thread.close() and None)
        for _ in range(2):
            recovered = threading.Event()
            self.addCleanup(recovered.set)
            for thread in threads:
                thread.run(recovered.wait)
            self.clock.pump([1] * 60)
            recovered.set()
            for _ in threads:
                results.get(timeout=DEADLINE_SECONDS)
            self.clock.pump([1] * 4)
        lines = ["The disk hangs: an operation has not ended in 10 s: thread='raft log'", "The disk responds again"]
        self.assertEqual([*map(formatEvent, self.events)], lines * 2)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_harmless(self) -> None:
        """
        No hang is logged for a queue whose tasks end every 8 seconds, for a jump of the clock by 600 seconds, or for a
        plugin's task that does not end.
        """
        HangWatch(self.clock, "plugins").add_task()
        watch = HangWatch(self.clock, "raft log")
        for _ in range(10):
            watch.add_task()
        for _ in range(9):
            self.clock.pump([1] * 8)
            watch.finished += 1
        self.clock.pump([2, 600])
        self.assertEqual(self.events, [])
