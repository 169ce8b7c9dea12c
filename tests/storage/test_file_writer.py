"""Small files are written in the background."""

from __future__ import annotations

from pathlib import Path

from twisted.internet.defer import CancelledError
from twisted.trial.unittest import SynchronousTestCase

from tests.storage.held_worker import HeldWorker
from txconsul.storage.file_writer import SECTOR_BYTES, Content, FileWriter, WriteFailed


class FileWriterTests(SynchronousTestCase):
    """L{FileWriter}, whose worker is busy with a first file."""

    def setUp(self) -> None:
        self.root = Path(self.mktemp())
        self.worker = HeldWorker()
        self.writer = FileWriter(self.worker)
        self.first = self.writer.write({self.root / "a": Content(b"first")})

    def test_order(self) -> None:
        """The last change of a file counts. A result waits for its own changes."""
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

    def test_inPlace(self) -> None:
        """A file is overwritten only if it is short and keeps its length. Otherwise it is replaced."""
        path, long = self.root / "a", SECTOR_BYTES + 1
        self.worker.release()
        for data, is_same in ((b"other", True), (b"new", False), (b"a" * long, False), (b"b" * long, False)):
            before = path.stat().st_ino
            self.writer.write_unobserved({path: Content(data, in_place=True)})
            self.worker.release()
            self.assertEqual((path.read_bytes(), path.stat().st_ino == before), (data, is_same))
