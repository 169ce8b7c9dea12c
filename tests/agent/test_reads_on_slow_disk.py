"""What requests read from the disk is read by a worker."""

from pathlib import Path

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.storage.held_worker import HeldWorker
from txconsul.agent.introspection.host_info import MEASURE_SECONDS, DiskUsage, host_gauges
from txconsul.agent.server.acl_bootstrap_reset import BootstrapReset
from txconsul.errors import Unavailable
from txconsul.storage.limited_worker import TASKS_MAX, LimitedWorker
from txconsul.system.host import CPUTimes


class SlowDiskTests(SynchronousTestCase):
    """The worker waits for the test."""

    def setUp(self) -> None:
        self.worker = HeldWorker()
        self.directory = Path(self.mktemp()).absolute()
        self.directory.mkdir(parents=True)

    def test_limit(self) -> None:
        """
        A task beyond C{TASKS_MAX} fails with L{Unavailable}, even if the waiting tasks were cancelled. Tasks are
        accepted again once those have run.
        """
        limited = LimitedWorker(self.worker)
        for _ in range(TASKS_MAX):
            task = limited.run(int)
            task.cancel()
            self.failureResultOf(task, CancelledError)
        self.failureResultOf(limited.run(int), Unavailable)
        self.worker.release()
        task = limited.run(int, "7")
        self.worker.release()
        self.assertEqual(self.successResultOf(task), 7)

    def test_bootstrapReset(self) -> None:
        """
        The file C{acl-bootstrap-reset} is read and deleted only when the worker runs. A missing file gives the index 0.
        """
        file = self.directory / "acl-bootstrap-reset"
        reset = BootstrapReset(str(self.directory), self.worker)
        index = Deferred.fromCoroutine(reset.index())
        forgotten = Deferred.fromCoroutine(reset.forget())
        missing = Deferred.fromCoroutine(reset.index())
        file.write_text("12\n")
        self.worker.release()
        self.assertEqual([self.successResultOf(result) for result in (index, forgotten, missing)], [12, None, 0])

    def test_diskUsage(self) -> None:
        """
        While measuring the disk hangs, the metrics lack its size, no second measurement starts, and the wait ends after
        C{MEASURE_SECONDS}. The size appears when the measurement ends.
        """
        clock = Clock()
        usage = DiskUsage(str(self.directory), self.worker, clock)
        measured = usage.measure()
        self.assertNotIn("host.disk.size", [gauge.name for gauge in host_gauges(CPUTimes(), usage)])
        clock.advance(MEASURE_SECONDS)
        self.assertEqual((self.successResultOf(measured), len(self.worker.tasks)), (None, 1))
        self.worker.release()
        self.assertIn("host.disk.size", [gauge.name for gauge in host_gauges(CPUTimes(), usage)])
