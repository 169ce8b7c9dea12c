"""Small files are written in the background."""

from pathlib import Path
from threading import Barrier
from unittest.mock import Mock

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.storage.held_worker import HeldWorker
from txconsul.storage import file_writer
from txconsul.storage.file_system import Files
from txconsul.storage.file_writer import SECTOR_BYTES, Content, FileWriter, RedoLog, WriteFailed


class FileWriterTests(SynchronousTestCase):
    """L{FileWriter}, whose worker is busy with a first file."""

    def setUp(self) -> None:
        self.root = Path(self.mktemp())
        self.worker = HeldWorker()
        self.writer = FileWriter(self.worker)
        self.first = self.writer.write({self.root / "a": Content(b"first")})

    def test_order(self) -> None:
        """
        Of several queued changes of a file, the last one takes effect. The Deferred of a write or flush fires only
        after its own changes are done, not with an earlier write.
        """
        later = self.writer.write({self.root / "a": None, self.root / "b": Content(b"old")})
        self.writer.write_unobserved({self.root / "b": Content(b"new", sync=True)})
        flushed = self.writer.flush()
        self.assertNoResult(self.first)
        self.worker.release_one()
        self.successResultOf(self.first)
        self.assertNoResult(later)
        self.assertNoResult(flushed)
        self.worker.release()
        self.successResultOf(later)
        self.successResultOf(flushed)
        self.assertEqual({path.name: path.read_bytes() for path in self.root.iterdir()}, {"b": b"new"})

    def test_bounded(self) -> None:
        """While the disk hangs, one change per file is kept, and no Deferred that was cancelled."""
        for number in range(100):
            done = self.writer.write({self.root / "a": Content(b"%d" % number)})
            done.cancel()
            self.failureResultOf(done, CancelledError)
        self.assertEqual((len(self.worker.tasks), len(self.writer._queued), len(self.writer._waiting)), (1, 1, 0))
        self.worker.release()
        self.assertEqual((self.root / "a").read_bytes(), b"99")

    def test_failure(self) -> None:
        """Only the caller whose file failed gets an error."""
        bad = self.writer.write({self.root / "a" / "below": Content(b"")})
        good = self.writer.write({self.root / "b": Content(b""), self.root / "absent": None})
        self.worker.release()
        self.assertEqual(self.failureResultOf(bad, WriteFailed).getErrorMessage(), "File exists")
        self.successResultOf(good)

    def write_durably(self, *names: str) -> Deferred[None]:
        """Write files whose content is their name."""
        done = self.writer.write({self.root / name: Content(name.encode(), sync=True) for name in names})
        self.worker.release()
        return done

    def test_syncedTogether(self) -> None:
        """
        The files of one write are synced at the same time. If one sync fails, the write fails and that file is not
        created, but the others are.
        """
        barrier = Barrier(3, timeout=120)

        def sync(files: Files, descriptor: int) -> None:
            barrier.wait()
            if files.size(descriptor) == len("bad"):
                raise OSError("broken")

        self.patch(Files, "sync_data", sync)
        self.failureResultOf(self.write_durably("b", "c", "bad"), WriteFailed)
        self.assertEqual({path.name for path in self.root.iterdir()}, {*"abc"})

    def test_noThreads(self) -> None:
        """Files are also synced if no thread can start."""
        self.patch(file_writer, "start_new_thread", Mock(side_effect=RuntimeError))
        self.patch(Files, "sync_data", sync := Mock())
        self.successResultOf(self.write_durably("b", "c"))
        self.assertEqual(sync.call_count, 2)

    def test_changedByOthers(self) -> None:
        """Content that was synced is written again if its file was changed or deleted since."""
        self.write_durably("b", "c")
        (self.root / "b").unlink()
        (self.root / "c").write_text("cc")
        self.write_durably("b", "c")
        self.assertEqual([(self.root / name).read_text() for name in "bc"], ["b", "c"])

    def test_retryKeepsLaterChange(self) -> None:
        """A failed change is not repeated after a later one, even if that was still under way."""
        path = self.root / "a" / "below"
        self.failureResultOf(self.write_durably("a/below"), WriteFailed)
        path.parent.unlink()
        self.writer.write_unobserved({path: Content(b"later")})
        self.writer.retry_unobserved([path])
        self.worker.release()
        self.assertEqual((path.read_text(), self.writer.failed), ("later", {}))

    def test_inPlace(self) -> None:
        """
        With C{in_place}, a file keeps its inode only if the new content has the same length and fits into one sector.
        Otherwise the file is replaced.
        """
        path, long = self.root / "a", SECTOR_BYTES + 1
        self.worker.release()
        for data, is_same in ((b"other", True), (b"new", False), (b"a" * long, False), (b"b" * long, False)):
            before = path.stat().st_ino
            self.writer.write_unobserved({path: Content(data, in_place=True)})
            self.worker.release()
            self.assertEqual((path.read_bytes(), path.stat().st_ino == before), (data, is_same))


class RedoLogTests(SynchronousTestCase):
    """The process has ended after it has written a service, and before it has written its check."""

    def setUp(self) -> None:
        root = Path(self.mktemp()).absolute()
        self.service, self.check, self.path = root / "services" / "a", root / "checks" / "a", root / "log"
        self.service.parent.mkdir(parents=True)
        self.writer = FileWriter()
        self.writer.redo_log = RedoLog(str(self.path), owners="services", parts="checks")
        self.writer.redo_log.write({str(self.service): b"service", str(self.check): b"check"})
        self.service.write_bytes(b"service")

    def test_finished(self) -> None:
        """
        After a crash between writing a service's file and its check's file, C{recover} writes the check from the redo
        log.
        """
        self.assertEqual((self.writer.recover(), self.check.read_bytes()), ({}, b"check"))

    def test_damaged(self) -> None:
        """C{recover} writes no file if the redo log is damaged or consists of four zero bytes."""
        for text in (self.path.read_bytes()[:-1] + b"x", bytes(4)):
            self.path.write_bytes(text)
            self.assertEqual((self.writer.recover(), self.check.exists()), ({}, False))
