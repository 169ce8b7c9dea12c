"""The rules of the segment log: group commit, recovery at start, and disk failures."""

import errno
from random import Random

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.storage.disk import FakeDisk, Stepped
from tests.storage.refusal import refusal
from txconsul.errors import Corrupt, DiskFailed, DiskFull
from txconsul.records.raft.log import Entry
from txconsul.storage.disk_thread import Inline
from txconsul.storage.log_index import ENTRY_OVERHEAD_BYTES
from txconsul.storage.log_segment_format import BATCHES_FROM
from txconsul.storage.segments import SegmentLog
from txconsul.testing.contracts.stores import entries

FIRST = "/log/000000000001.log"
NOTE = "/log/newest"


def open_log(disk: FakeDisk, *, segment_bytes: int = 1 << 16, tail_bytes_max: int = 1 << 20) -> SegmentLog:
    """Return a log with immediate work."""
    return SegmentLog("/log", Inline(), segment_bytes=segment_bytes, tail_bytes_max=tail_bytes_max, files=disk)


def segments(disk: FakeDisk) -> list[str]:
    """Return the segment files."""
    return sorted(name for name in disk.names if name.endswith(".log"))


def contents(log: SegmentLog) -> list[Entry]:
    """Return all entries."""
    return log.entries(log.first, log.last + 1, 1 << 30) if log.last else []


def written(*batches: list[Entry], segment_bytes: int = 1 << 16) -> tuple[FakeDisk, list[int]]:
    """Return a disk with these batches, and the end of each in the newest segment."""
    disk = FakeDisk("/log")
    log = open_log(disk, segment_bytes=segment_bytes)
    ends = []
    for batch in batches:
        log.append(batch)
        log.sync()
        ends.append(log._index.segments[-1].end)
    log.close()
    disk.settle()
    return disk, ends


@slow
class OldSegmentTests(SynchronousTestCase):
    def test_writesDoNotWait(self) -> None:
        """Entries become durable while the deletion of old segments hangs."""
        disk, _ = written(*[entries(first, 10, size=500) for first in range(1, 60, 10)], segment_bytes=1 << 14)
        background, before = Stepped(), segments(disk)
        log = SegmentLog("/log", Inline(), background=background, files=disk)
        log.compact(60)
        log.append(entries(61, 1))
        self.assertEqual(self.successResultOf(log.sync()), 61)
        self.assertIn(before[0], segments(disk))
        background.settle()
        self.assertNotIn(before[0], segments(disk))
        self.assertEqual(contents(open_log(disk)), contents(log))


class ReadInThreadTests(SynchronousTestCase):
    """L{SegmentLog.read_entries}, with entries in several files and in memory."""

    def setUp(self) -> None:
        self.disk, _ = written(*[entries(first, 10, size=500) for first in range(1, 60, 10)], segment_bytes=1 << 14)
        self.worker = Stepped()
        self.log_store = SegmentLog("/log", self.worker, files=self.disk)
        self.log_store.append(entries(61, 5, size=500))
        self.all = contents(self.log_store)
        self.disk.operations.clear()

    def test_onlyInThread(self) -> None:
        """
        C{read_entries} returns entries in memory at once, and reads the others only in the worker's thread. The result
        is complete even if the log is compacted meanwhile, and no file stays open after closing.
        """
        self.assertEqual(self.successResultOf(self.log_store.read_entries(62, 64)), self.all[61:63])
        read = self.log_store.read_entries(5, 63)
        self.log_store.compact(60)
        self.assertGreater(self.log_store.first, 5)
        self.assertEqual({name for name, _ in self.disk.operations} - {"close"}, set())
        self.assertNoResult(read)
        self.worker.settle()
        self.assertEqual(self.successResultOf(read), self.all[4:62])
        self.log_store.close()
        self.worker.settle()
        self.assertEqual(self.disk.descriptors, {})

    def test_failures(self) -> None:
        """Damage and errors of the disk reach the caller. A closed log reads nothing."""
        self.disk.names[FIRST].shown[BATCHES_FROM + 300] ^= 1
        read = self.log_store.read_entries(1, 5)
        self.worker.settle()
        self.failureResultOf(read, Corrupt)
        self.disk.fail("open", errno.EIO)
        read = self.log_store.read_entries(1, 5)
        self.worker.settle()
        self.failureResultOf(read, DiskFailed)
        self.log_store.close()
        self.assertRaises(DiskFailed, self.log_store.read_entries, 1, 5)


@slow
class GroupCommitTests(SynchronousTestCase):
    """While one batch is being written, new entries form the next one."""

    def setUp(self) -> None:
        self.disk = FakeDisk("/log")
        self.worker = Stepped()
        self.log_store = SegmentLog("/log", self.worker, files=self.disk)
        self.log_store.append(entries(1, 1))
        self.log_store.sync()
        self.worker.settle()
        self.disk.operations.clear()

    def test_oneWriteAndOneSync(self) -> None:
        """Entries of many calls are written with one write and one fdatasync, over zeros that were written ahead."""
        self.log_store.append(entries(2, 1))
        self.log_store.sync()
        self.worker.settle()
        self.assertEqual(self.disk.operations, [("write", FIRST), ("write", FIRST), ("sync", FIRST)])
        self.disk.operations.clear()
        for index in range(3, 100):
            self.log_store.append(entries(index, 1))
        synced = self.log_store.sync()
        self.worker.settle()
        self.assertEqual(self.disk.operations, [("write", FIRST), ("sync", FIRST)])
        self.assertEqual(self.successResultOf(synced), 99)

    def test_appendedDuringSync(self) -> None:
        """Entries that are appended during a write are written together after it."""
        self.log_store.append(entries(2, 1))
        first = self.log_store.sync()
        later = []
        for index in (3, 4, 5):
            self.log_store.append(entries(index, 1))
            later.append(self.log_store.sync())
        self.assertEqual(len(self.worker.waiting), 1)
        self.worker.step()
        self.assertEqual(self.successResultOf(first), 2)
        self.assertEqual(len(self.worker.waiting), 1)
        for one in later:
            self.assertNoResult(one)
        self.worker.step()
        self.assertEqual([self.successResultOf(one) for one in later], [5, 5, 5])

    def test_nothingToSync(self) -> None:
        """A sync without new entries waits for the pending batch, or returns immediately."""
        self.assertEqual(self.successResultOf(self.log_store.sync()), 1)
        self.log_store.append(entries(2, 1))
        self.log_store.sync()
        again = self.log_store.sync()
        self.worker.step()
        self.assertEqual(self.successResultOf(again), 2)
        self.assertEqual(self.worker.waiting, [])

    def test_truncatedDuringSync(self) -> None:
        """If entries of the pending batch are truncated, the sync returns the remaining index."""
        self.log_store.append(entries(2, 5))
        synced = self.log_store.sync()
        self.log_store.truncate_after(3)
        self.log_store.append(entries(4, 1, term=2))
        self.worker.step()
        self.assertEqual(self.successResultOf(synced), 3)
        self.successResultOf(self._settled(self.log_store.sync()))
        self.assertEqual([e.term for e in contents(self.log_store)], [1, 1, 1, 2])
        self.assertEqual([e.term for e in contents(SegmentLog("/log", Inline(), files=self.disk))], [1, 1, 1, 2])

    def _settled(self, waited: Deferred[int]) -> Deferred[int]:
        self.worker.settle()
        return waited

    def test_impossibleEntry(self) -> None:
        """An entry with a number out of range is refused, without effect on the rest of the batch."""
        self.log_store.append(entries(2, 2))
        self.assertRaises(ValueError, self.log_store.append, [*entries(4, 1), Entry(index=5, term=1, type=300)])
        self.assertEqual(self.log_store.last, 3)
        self.log_store.append(entries(4, 1))
        self.log_store.sync()
        self.worker.settle()
        self.assertEqual(SegmentLog("/log", Inline(), files=self.disk).last, 4)


class TailTests(SynchronousTestCase):
    """The newest entries stay in memory, up to a limit."""

    def test_bounded(self) -> None:
        """Durable entries above the limit are dropped from memory and read from the disk."""
        disk = FakeDisk("/log")
        log = open_log(disk, tail_bytes_max=10 * (ENTRY_OVERHEAD_BYTES + 200))
        for first in range(1, 1000, 10):
            log.append(entries(first, 10, size=100))
            log.sync()
            self.assertLessEqual(log._tail.bytes, 10 * (ENTRY_OVERHEAD_BYTES + 200))
            self.assertLessEqual(len(log._tail._entries), 600)
        disk.operations.clear()
        self.assertEqual(log.entry(1000).index, 1000)
        self.assertEqual(disk.operations, [])
        self.assertEqual(log.entry(5).index, 5)
        self.assertEqual([e.index for e in contents(log)], list(range(1, 1001)))

    def test_unsyncedStays(self) -> None:
        """Entries that are not durable stay in memory, whatever the limit."""
        log = open_log(FakeDisk("/log"), tail_bytes_max=0)
        log.append(entries(1, 50))
        self.assertEqual(len(contents(log)), 50)
        log.sync()
        self.assertEqual(len(log._tail), 0)
        self.assertEqual(log._tail.bytes, 0)

    def test_termReadsNothing(self) -> None:
        """The term of any entry is known without reading the disk."""
        disk = FakeDisk("/log")
        log = open_log(disk, tail_bytes_max=0)
        for term in (1, 2, 5):
            log.append(entries(log.last + 1, 20, term=term))
            log.sync()
        log = open_log(disk, tail_bytes_max=0)
        disk.operations.clear()
        self.assertEqual([log.term(i) for i in (1, 20, 21, 40, 41, 60)], [1, 1, 2, 2, 5, 5])
        self.assertEqual(disk.operations, [])


class SegmentFileTests(SynchronousTestCase):
    """Segment files are created, filled and deleted."""

    def test_segmentsFollow(self) -> None:
        """A batch that does not fit starts a new segment; a very large one gets a segment of its size."""
        disk, _ = written(
            entries(1, 1, size=1000), entries(2, 1, size=3000), entries(3, 1, size=50_000), segment_bytes=8000
        )
        self.assertEqual(len(segments(disk)), 3)
        self.assertEqual([e.index for e in contents(open_log(disk))], [1, 2, 3])

    def test_compactedSegmentsGo(self) -> None:
        """Compaction deletes the oldest files one by one, each durably before the next."""
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 11)], segment_bytes=7000)
        log = open_log(disk, segment_bytes=7000)
        disk.operations.clear()
        log.compact(5)
        self.assertEqual(log.first, 6)
        gone = [FIRST.replace("1", str(n)) for n in range(1, 6)]
        deletions = [(o, p) for o, p in disk.operations if o in ("unlink", "sync_directory")]
        self.assertEqual(deletions, [step for path in gone for step in (("unlink", path), ("sync_directory", "/log"))])
        self.assertEqual((open_log(disk).first, open_log(disk).last), (6, 10))

    def test_resetDeletesAll(self) -> None:
        """When a reset is durable, the old segments are deleted."""
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 11)], segment_bytes=7000)
        log = open_log(disk, segment_bytes=7000)
        log.reset(50)
        log.append(entries(51, 1, size=2000))
        log.sync()
        self.assertEqual(len(segments(disk)), 1)
        self.assertEqual([e.index for e in contents(open_log(disk))], [51])

    def test_compactDuringTruncation(self) -> None:
        """
        A compaction while truncations are not yet durable keeps the entry that was appended between them, both in the
        running log and after a restart.
        """
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 11)], segment_bytes=7000)
        worker = Stepped()
        log = SegmentLog("/log", worker, segment_bytes=7000, files=disk)
        log.truncate_after(5)
        log.append(entries(6, 2, term=2))
        synced = log.sync()
        log.truncate_after(6)
        log.compact(7)
        self.assertEqual((log.first, log.last), (6, 6))
        worker.settle()
        self.assertEqual(self.successResultOf(synced), 6)
        log.sync()
        worker.settle()
        self.assertEqual([(e.index, e.term) for e in contents(log)], [(6, 2)])
        self.assertEqual([(e.index, e.term) for e in contents(open_log(disk))], [(6, 2)])

    def test_undeletableSegment(self) -> None:
        """Deleting a file is retried after an error, and never leaves a gap."""
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 11)], segment_bytes=7000)
        log = open_log(disk, segment_bytes=7000)
        disk.fail("unlink", errno.EIO, path="2.log")
        log.compact(3)
        self.assertEqual(min(disk.names), FIRST.replace("1", "2"))
        self.assertEqual(open_log(disk).first, 2)
        disk.heal()
        log.compact(5)
        self.assertEqual(open_log(disk).first, 6)

    def test_preallocation(self) -> None:
        """A segment file has its full size of 64 KiB as soon as its first entry is written."""
        disk, _ = written(entries(1, 1))
        self.assertEqual(len(disk.names[FIRST].durable), 1 << 16)


class TornTailTests(SynchronousTestCase):
    """Damage in the last batch truncates it; damage before it stops the server."""

    @slow
    def test_tornAtEveryByte(self) -> None:
        """A partly written last batch is truncated, whichever part is missing."""
        first, second = entries(1, 3), entries(4, 2, size=5)
        disk, (begin, end) = written(first, second)
        whole = bytes(disk.names[FIRST].durable)
        for at in range(begin, end):
            for torn in (
                whole[:at] + bytes(len(whole) - at),
                whole[:begin] + bytes(at - begin) + whole[at:]
                if at > begin
                else whole[:begin] + bytes(len(whole) - begin),
            ):
                disk.names[FIRST].shown[:] = torn
                log = open_log(disk)
                self.assertEqual(contents(log), first, f"torn at {at}")
                self.assertEqual(log.note is None, not any(torn[begin:]))
                # the truncation is permanent, and the log continues
                self.assertIsNone(open_log(disk).note)
                log.append(entries(4, 1, term=9))
                log.sync()
                self.assertEqual(open_log(disk).term(4), 9)

    def test_shortFile(self) -> None:
        """
        A file that is shorter than at its creation stops the server, since no crash causes this. In a log of an earlier
        release, the length is not known, and a file that ends in the last batch counts as partly written.
        """
        first = entries(1, 3)
        disk, (begin, end) = written(first, entries(4, 2))
        whole = bytes(disk.names[FIRST].durable)
        for at in range(begin, end, 7):
            disk.names[FIRST].shown[:] = whole[:at]
            error = self.assertRaises(Corrupt, open_log, disk)
            self.assertIn(f"{FIRST}: the file was cut short: it has {at} bytes of {len(whole)}", str(error))
            note = disk.names.pop(NOTE)
            self.assertEqual(contents(open_log(disk)), first)
            disk.names[NOTE] = note

    @slow
    def test_flipInLastBatch(self) -> None:
        """Any flipped bit in the last batch truncates it."""
        first = entries(1, 3)
        disk, (begin, end) = written(first, entries(4, 2, size=5))
        whole = bytes(disk.names[FIRST].durable)
        for at in range(begin, end):
            for bit in (0, 7):
                disk.names[FIRST].shown[:] = whole
                disk.names[FIRST].shown[at] ^= 1 << bit
                self.assertEqual(contents(open_log(disk)), first, f"byte {at}")

    @slow
    def test_flipBeforeLastBatch(self) -> None:
        """Any flipped bit before the last batch stops the server, and the message has file and offset."""
        disk, (middle, begin, _) = written(entries(1, 3, size=5), entries(4, 2, size=5), entries(6, 1))
        whole = bytes(disk.names[FIRST].durable)
        for at in range(begin):
            disk.names[FIRST].shown[:] = whole
            disk.names[FIRST].shown[at] ^= 1 << at % 8
            error = self.assertRaises(Corrupt, open_log, disk)
            self.assertIn(FIRST, str(error))
            if at >= BATCHES_FROM:
                self.assertIn(f"offset {BATCHES_FROM if at < middle else middle}", str(error))

    def test_flipInEarlierSegment(self) -> None:
        """
        A flipped bit in the last batch of a segment that is not the newest makes opening the log raise L{Corrupt} with
        that segment's name.
        """
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 4)], segment_bytes=7000)
        content = disk.names[FIRST.replace("1", "2")]
        end = BATCHES_FROM + 2100
        rng = Random(3)
        whole = bytes(content.shown)
        for _ in range(200):
            at = rng.randrange(BATCHES_FROM, end)
            content.shown[:] = whole
            content.shown[at] ^= 1 << rng.randrange(8)
            error = self.assertRaises(Corrupt, open_log, disk)
            self.assertIn("000000000002.log", str(error))

    def test_missingSegment(self) -> None:
        """If a segment in the middle of the log is missing, opening the log raises L{Corrupt} with the file's name."""
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 6)], segment_bytes=7000)
        del disk.names[FIRST.replace("1", "3")]
        error = self.assertRaises(Corrupt, open_log, disk)
        self.assertIn("000000000003.log: this segment of the log is missing", str(error))

    def test_missingNewest(self) -> None:
        """If the newest or only segment is missing, opening the log raises L{Corrupt} with the file's name."""
        for count in (1, 5):
            disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, count + 1)], segment_bytes=7000)
            newest = segments(disk)[-1]
            del disk.names[newest]
            error = self.assertRaises(Corrupt, open_log, disk)
            self.assertIn(f"{newest}: the newest segment of the log is missing", str(error))

    def test_noteOfFormerRelease(self) -> None:
        """
        If the file C{newest}, which names the newest segment, is missing, outdated or damaged, the log opens with all
        its entries and writes that file again.
        """
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 6)], segment_bytes=7000)
        right = bytes(disk.names[NOTE].shown)
        for former in (None, right.replace(b"5.log", b"4.log"), b"", b"rubbish"):
            if former is None:
                del disk.names[NOTE]
            else:
                disk.names[NOTE].shown[:] = former
            self.assertEqual(open_log(disk).last, 5)
            self.assertEqual(bytes(disk.names[NOTE].shown), right)

    def test_fullDisk(self) -> None:
        """
        The log opens even if the file C{newest}, which names the newest segment, is missing and cannot be written for
        lack of space.
        """
        disk, _ = written(entries(1, 1))
        del disk.names[NOTE]
        disk.fail("write", errno.ENOSPC, path=".new")
        self.assertEqual(open_log(disk).last, 1)

    def test_flipWhileRunning(self) -> None:
        """
        Reading an entry that was damaged on the disk after the log was opened raises L{Corrupt} with the file and the
        offset.
        """
        disk, _ = written(entries(1, 3, size=500), entries(4, 1))
        log = open_log(disk, tail_bytes_max=0)
        disk.names[FIRST].shown[BATCHES_FROM + 700] ^= 1
        error = self.assertRaises(Corrupt, log.entries, 1, 4, 1 << 20)
        self.assertIn(f"{FIRST}: damaged at offset ", str(error))

    def test_valuesThatLookLikeBatches(self) -> None:
        """
        A damaged last batch is truncated even if its value contains copies of valid batches, which could be mistaken
        for later ones.
        """
        disk, (_, end) = written(entries(1, 3), entries(4, 2))
        copy = bytes(disk.names[FIRST].durable[BATCHES_FROM:end])
        log = open_log(disk)
        log.append([Entry(index=6, term=1, data=copy * 3)])
        log.sync()
        disk.names[FIRST].shown[end + 3] ^= 1
        self.assertEqual(open_log(disk).last, 5)

    def test_laterFormat(self) -> None:
        """A segment with a newer format is refused with its number."""
        from zlib import crc32

        disk, _ = written(entries(1, 1))
        shown = disk.names[FIRST].shown
        shown[8:12] = (2).to_bytes(4, "little")
        shown[44:48] = crc32(shown[:44]).to_bytes(4, "little")
        error = self.assertRaises(Corrupt, open_log, disk)
        self.assertIn("format 2", str(error))

    def test_leftovers(self) -> None:
        """A segment that was being created at a power failure is deleted; unknown files are kept."""
        disk, _ = written(entries(1, 1))
        for name in ("/log/000000000002.log.new", "/log/vote", "/log/notes.txt"):
            descriptor = disk.open(name, 0o100)
            disk.write(descriptor, b"x", 0)
            disk.close(descriptor)
        self.assertEqual(open_log(disk).last, 1)
        self.assertEqual(sorted(disk.names), [FIRST, NOTE, "/log/notes.txt", "/log/vote"])


class DiskFullTests(SynchronousTestCase):
    """Without space, nothing is accepted, reads continue, and everything works again when there is space."""

    def test_noRoomForSegment(self) -> None:
        """If a segment cannot be allocated, only the entries that are not durable are lost."""
        disk, _ = written(*[entries(i, 1, size=2000) for i in range(1, 4)], segment_bytes=7000)
        log = open_log(disk, segment_bytes=7000)
        disk.room = 5000
        log.append(entries(4, 2, size=2000))
        error = refusal(self, log.sync(), DiskFull)
        self.assertIn("no space left on device", str(error))
        self.assertEqual((log.last, log.entry(3).index), (3, 3))
        self.assertRaises(KeyError, log.entry, 4)
        self.assertNotIn(True, [name.endswith(".new") for name in disk.names])
        disk.heal()
        log.append(entries(4, 1, term=2))
        self.assertEqual(self.successResultOf(log.sync()), 4)
        self.assertEqual(open_log(disk).term(4), 2)

    def test_reserve(self) -> None:
        """
        On a full disk, only C{append_reserved} may use the space at the end of a segment, also after a restart. A batch
        that also has an ordinary entry, or exceeds that space, is refused. With free space, C{append} works again.
        """
        disk, _ = written(entries(1, 1, size=57_000))
        disk.fail("allocate", errno.ENOSPC)
        for term in (2, 3):
            log = open_log(disk)
            log.append(entries(term, 1, term=term, size=500))
            refusal(self, log.sync(), DiskFull)
            log.append_reserved(entries(term, 1, term=term, size=500))
            self.assertEqual(self.successResultOf(log.sync()), term)
        log.append_reserved(entries(4, 1, term=4))
        log.append(entries(5, 1, term=4))
        refusal(self, log.sync(), DiskFull)
        log.append_reserved(entries(4, 1, term=4, size=4000))
        refusal(self, log.sync(), DiskFull)
        disk.heal()
        log.append(entries(4, 1, term=5))
        self.assertEqual(self.successResultOf(log.sync()), 4)
        self.assertEqual([entry.term for entry in contents(open_log(disk))], [1, 2, 3, 5])

    def test_reserveWithLimitOfFileSize(self) -> None:
        """
        If a limit on file sizes prevents writing to the current segment, C{append_reserved} writes to a new small
        segment, while ordinary appends are still refused.
        """
        disk, _ = written(entries(1, 1))
        log, allocate = open_log(disk), disk.allocate

        def allocate_little(descriptor: int, count: int) -> None:
            if count > 20_000:
                raise OSError(errno.EFBIG, "File too large")
            allocate(descriptor, count)

        self.patch(disk, "allocate", allocate_little)
        disk.fail("write", errno.EFBIG, path=FIRST)
        for index in (2, 3):
            log.append(entries(index, 1))
            refusal(self, log.sync(), DiskFull)
            log.append_reserved(entries(index, 1, term=index))
            self.assertEqual(self.successResultOf(log.sync()), index)
        self.assertEqual(len(segments(disk)), 2)
        self.assertEqual([entry.term for entry in contents(open_log(disk.after_crash(Random(1))))], [1, 2, 3])

    @slow
    def test_partialWrites(self) -> None:
        """The next batch overwrites a partly written one."""
        batch = entries(4, 3, size=5)
        _, (begin, end) = written(entries(1, 3), batch)
        for room in range(0, end - begin, 3):
            disk, _ = written(entries(1, 3))
            log = open_log(disk)
            disk.room = room
            log.append(batch)
            refusal(self, log.sync(), DiskFull)
            disk.heal()
            self.assertEqual(contents(open_log(disk.after_crash(Random(room)))), entries(1, 3))
            for term in (2, 3):
                log.append(entries(log.last + 1, 1, term=term, size=1))
                log.sync()
            self.assertEqual([e.term for e in contents(open_log(disk))], [1, 1, 1, 2, 3])

    def test_everyWaiterIsTold(self) -> None:
        """
        The callers that wait for the pending batch and for the next one all get the error, and both batches are
        dropped.
        """
        disk, worker = FakeDisk("/log"), Stepped()
        log = SegmentLog("/log", worker, files=disk)
        disk.room = 0
        log.append(entries(1, 1))
        first = log.sync()
        log.append(entries(2, 1))
        second = log.sync()
        worker.settle()
        for one in (first, second):
            refusal(self, one, DiskFull)
        self.assertEqual((log.first, log.last), (0, 0))

    def test_truncationIsNotForgotten(self) -> None:
        """A truncation that failed because of a full disk is written with the next batch."""
        disk, _ = written(entries(1, 10))
        log = open_log(disk)
        log.truncate_after(5)
        log.append(entries(6, 2, term=2))
        disk.room = 0
        refusal(self, log.sync(), DiskFull)
        self.assertEqual((log.first, log.last), (1, 5))
        disk.heal()
        self.assertEqual(self.successResultOf(log.sync()), 5)
        self.assertEqual(open_log(disk).last, 5)

    def test_quota(self) -> None:
        """If a write exceeds the disk quota, the sync fails with L{DiskFull}."""
        disk, _ = written(entries(1, 1))
        log = open_log(disk)
        disk.fail("write", errno.EDQUOT)
        log.append(entries(2, 1))
        refusal(self, log.sync(), DiskFull)

    def test_filesRunOut(self) -> None:
        """
        A lack of file descriptors for a new segment also counts as a full disk: it is temporary, and nothing was
        written.
        """
        disk, _ = written(entries(1, 1, size=2000), segment_bytes=7000)
        log = open_log(disk, segment_bytes=7000)
        disk.fail("open", errno.EMFILE)
        log.append(entries(2, 3, size=2000))
        self.assertIn("open files", str(refusal(self, log.sync(), DiskFull)).lower())
        disk.heal()
        log.append(entries(2, 3, size=2000))
        self.assertEqual(self.successResultOf(log.sync()), 4)


class DiskFailedTests(SynchronousTestCase):
    """After a failed sync, the content of the disk is unknown, and the store refuses all work."""

    def test_failedSync(self) -> None:
        """After a failed fdatasync, every later sync fails, too, even if the disk works again."""
        for number in (errno.EIO, errno.ENOSPC):
            disk, _ = written(entries(1, 2))
            log = open_log(disk)
            disk.fail("sync", number)
            log.append(entries(3, 1))
            error = refusal(self, log.sync(), DiskFailed)
            self.assertIn(FIRST, str(error))
            disk.heal()
            refusal(self, log.sync(), DiskFailed)
            self.assertRaises(DiskFailed, log.append, entries(4, 1))
            self.assertRaises(DiskFailed, log.truncate_after, 1)
            self.assertRaises(DiskFailed, log.reset, 9)
            self.assertEqual(log.entry(1).index, 1)
            self.successResultOf(log.close())

    def test_failedWrite(self) -> None:
        """If a write has an I/O error, the sync fails with L{DiskFailed}."""
        disk, _ = written(entries(1, 2))
        log = open_log(disk)
        disk.fail("write", errno.EIO)
        log.append(entries(3, 1))
        refusal(self, log.sync(), DiskFailed)

    def test_failedRename(self) -> None:
        """If renaming a new segment or syncing its directory has an I/O error, the sync fails with L{DiskFailed}."""
        for operation in ("rename", "sync_directory"):
            disk = FakeDisk("/log")
            log = open_log(disk)
            disk.fail(operation, errno.EIO)
            log.append(entries(1, 1))
            refusal(self, log.sync(), DiskFailed)

    def test_unreadable(self) -> None:
        """A segment that is unreadable at the start counts as a failed disk, and is named."""
        disk, _ = written(entries(1, 2))
        disk.fail("read", errno.EIO, path=".log")
        error = self.assertRaises(DiskFailed, open_log, disk)
        self.assertIn(FIRST, str(error))

    def test_mistakeInThread(self) -> None:
        """An unexpected exception in a disk operation is logged, and makes the sync fail with L{DiskFailed}."""
        disk = FakeDisk("/log")
        log = open_log(disk)

        def hook(operation: str, path: str) -> None:
            raise ZeroDivisionError

        disk.hook = hook
        log.append(entries(1, 1))
        refusal(self, log.sync(), DiskFailed)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
