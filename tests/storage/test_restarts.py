"""What a start has found survives a power cut, although the process before it was killed or had a failed sync."""

import contextlib
import errno
from itertools import count
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.storage.disk import Crashed, Direct, FakeDisk
from txconsul.errors import DiskFailed
from txconsul.storage.segments import SegmentLog
from txconsul.storage.snapshots import SnapshotStore
from txconsul.storage.stable import StableStore
from txconsul.testing.contracts.stores import SERVERS, entries


def _raise_failure(done):
    failures = []
    done.addErrback(failures.append)
    for failure in failures:
        failure.raiseException()


def _fail_at(disk, number):
    def hook(operation, path):
        if len(disk.operations) == number + 1:
            raise OSError(errno.EIO, "Input/output error")

    disk.hook = hook


class _Restarts:
    """Subclasses C{write} to a store, and C{start} it, which returns what it has."""

    def interrupted_disks(self):
        """Yield the disk after a kill, and after an error, at each operation of the writes."""
        for number in count():
            for fault in (FakeDisk.crash_at, _fail_at):
                disk = FakeDisk("/raft")
                fault(disk, number)
                with contextlib.suppress(Crashed, DiskFailed):
                    self.write(disk)
                yield disk.after_kill()
            if len(disk.operations) <= number:
                return

    def assertSurvives(self, disk, found):
        for seed in range(4):
            self.assertEqual(self.start(disk.after_crash(Random(seed), 512)), found)

    def test_powerCutAfterStart(self):
        """
        After writes were interrupted at any operation, the data that the next start finds is still there after a power
        cut.
        """
        for disk in self.interrupted_disks():
            self.assertSurvives(disk, self.start(disk))

    def test_powerCutDuringStart(self):
        """A power cut at any of the first 20 disk operations of a start loses none of the stored data."""
        for number in range(20):
            disk = FakeDisk("/raft")
            self.write(disk)
            found = self.start(disk.after_kill())
            disk.crash_at(number)
            with contextlib.suppress(Crashed):
                self.start(disk)
            self.assertSurvives(disk, found)

    def test_fullDisk(self):
        """A disk that refuses even to overwrite does not prevent a start with durable data."""
        disk = FakeDisk("/raft")
        self.write(disk)
        disk.room = 0
        self.assertSurvives(disk, self.start(disk))


class LogTests(_Restarts, SynchronousTestCase):
    def open(self, disk):
        return SegmentLog("/raft", Direct(), segment_bytes=6000, files=disk)

    def write(self, disk):
        log = self.open(disk)
        for index in range(1, 5):
            log.append(entries(index, 1, size=500))
            _raise_failure(log.sync())

    def start(self, disk):
        return self.open(disk).last

    def test_fullDiskAfterFailedSync(self):
        """
        If the last batch was never synced and the disk is full, the next start raises L{DiskFailed}. The start after
        that succeeds, without this batch.
        """
        disk = FakeDisk("/raft")
        self.write(disk)
        log = self.open(disk)
        disk.fail("sync", errno.EIO)
        log.append(entries(5, 1))
        self.failureResultOf(log.sync(), DiskFailed)
        disk = disk.after_kill()
        disk.room = 0
        self.assertRaises(DiskFailed, self.start, disk)
        self.assertEqual(self.start(disk), 4)


class VoteTests(_Restarts, SynchronousTestCase):
    def write(self, disk):
        store = StableStore("/raft/vote", files=disk)
        for term in (1, 2):
            store.store(term, "a")

    def start(self, disk):
        found = StableStore("/raft/vote", files=disk).load()
        if file := disk.names.get("/raft/vote"):
            self.assertTrue(file.durable == file.shown, "a copy is not durable, and the next store may tear the other")
        return found


class SnapshotTests(_Restarts, SynchronousTestCase):
    def write(self, disk):
        sink = SnapshotStore("/raft", Direct(), files=disk, wall=lambda: 1.0).create(1, 1, SERVERS, 1)
        sink.write(b"state")
        _raise_failure(sink.finish())

    def start(self, disk):
        store = SnapshotStore("/raft", Direct(), files=disk)
        return [store.open(meta.id)[1].read() for meta in store.list()]
