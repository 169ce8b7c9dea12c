"""Files that gossip writes: appending, replacing, and disks that are full or fail."""

import contextlib
import errno
import os
import stat
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.logger import globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.storage.disk import Crashed, FakeDisk
from txconsul.errors import DiskFailed
from txconsul.storage.background_file_writer import FLUSH_SECONDS, RETRY_SECONDS, Journal
from txconsul.storage.disk_thread import Inline
from txconsul.storage.file_system import Files, replace_file

PATH = "d/snapshot"


class JournalCase(SynchronousTestCase):
    """A journal on an in-memory disk."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.disk = FakeDisk("d")
        self.whole = b"whole\n"
        self.journal = self.open()
        self.logged: list[str] = []
        observer = lambda event: self.logged.append(event.get("log_format") or "")  # noqa: E731
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)

    def open(self) -> Journal:
        """Return a journal."""
        return Journal(PATH, self.clock, Inline(), lambda: self.whole, files=self.disk)

    def shown(self) -> bytes:
        """Return the content of the file."""
        return bytes(self.disk.names[PATH].shown)

    def durable(self) -> bytes:
        """Return the content after a crash."""
        return bytes(self.disk.names[PATH].durable)

    def failures(self) -> int:
        """Return the number of logged failures."""
        return sum("Cannot write" in one for one in self.logged)


class JournalTests(JournalCase):
    """The times of writes."""

    def test_append(self) -> None:
        """Lines are written together half a second after the first one, and are durable then."""
        self.journal.append(b"a\n")
        self.clock.advance(FLUSH_SECONDS / 2)
        self.journal.append(b"b\n")
        self.assertEqual(self.disk.names, {})
        self.clock.advance(FLUSH_SECONDS / 2)
        self.assertEqual(self.durable(), b"a\nb\n")
        self.journal.append(b"c\n")
        self.successResultOf(self.journal.flush())
        self.assertEqual(self.durable(), b"a\nb\nc\n")
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_again(self) -> None:
        """After a restart, the lines are read, and new ones appended."""
        self.journal.append(b"a\nbcd\nefghi\n")
        self.successResultOf(self.journal.close())
        journal = self.open()
        self.assertEqual(self.successResultOf(journal.read(4)), [b"a\n", b"bcd\n", b"efgh", b"i\n"])
        journal.append(b"b\n")
        self.successResultOf(journal.close())
        self.assertEqual(self.shown(), b"a\nbcd\nefghi\nb\n")
        self.assertEqual(self.disk.descriptors, {})

    def test_none(self) -> None:
        """
        Reading a journal whose file is missing gives C{None}. If the path is a directory, reading fails with
        L{DiskFailed}.
        """
        self.assertIsNone(self.successResultOf(self.journal.read(9)))
        journal = Journal(self.mktemp(), self.clock, Inline(), lambda: b"")
        os.mkdir(journal.path)
        self.failureResultOf(journal.read(9), DiskFailed)

    def test_replace(self) -> None:
        """The file is replaced immediately; waiting lines are part of the new content, and later ones are appended."""
        self.journal.append(b"a\n")
        self.journal.flush()
        self.journal.append(b"b\n")
        self.journal.replace()
        self.assertEqual(self.durable(), b"whole\n")
        self.journal.append(b"c\n")
        self.clock.advance(FLUSH_SECONDS)
        self.assertEqual(self.durable(), b"whole\nc\n")

    def test_full(self) -> None:
        """A full disk is logged, and the whole file is written again after a pause; meanwhile nothing accumulates."""
        self.disk.room = 3
        self.journal.append(b"abcdef\n")
        self.successResultOf(self.journal.flush())
        self.assertEqual(self.failures(), 1)
        for _ in range(100):
            self.journal.append(b"more\n")
        self.assertEqual(self.journal._pending, [])
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual(self.failures(), 2)
        self.disk.heal()
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual((self.durable(), self.failures()), (b"whole\n", 2))
        self.assertEqual((self.clock.getDelayedCalls(), self.disk.descriptors), ([], {}))

    def test_breaks(self) -> None:
        """Any failed operation is retried, and no file stays open."""
        for operation in ("open", "write", "sync", "rename", "sync_directory", "unlink"):
            self.disk.fail(operation, errno.EIO)
            self.journal.append(b"a\n")
            self.clock.advance(FLUSH_SECONDS)
            self.journal.replace()
            self.disk.heal()
            self.clock.advance(RETRY_SECONDS)
            self.assertEqual((self.durable(), self.clock.getDelayedCalls()), (b"whole\n", []))
            self.assertEqual(self.disk.descriptors, {})

    def test_closes(self) -> None:
        """
        Closing a journal tries a failed write once more. No timer is left afterwards, and a line that is appended later
        starts none.
        """
        self.disk.fail("write", errno.ENOSPC)
        self.journal.append(b"a\n")
        self.journal.flush()
        self.successResultOf(self.journal.close())
        self.assertEqual((self.failures(), self.clock.getDelayedCalls()), (2, []))
        self.disk.heal()
        self.journal.append(b"b\n")
        self.successResultOf(self.journal.close())
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_told(self) -> None:
        """
        C{replace} fires with an empty string on success, and with the reason if the disk is full or the journal is
        closed.
        """
        self.assertEqual(self.successResultOf(self.journal.replace()), "")
        self.disk.fail("write", errno.ENOSPC)
        self.assertIn("no space left on device", self.successResultOf(self.journal.replace()))
        self.disk.heal()
        self.assertEqual(self.successResultOf(self.journal.flush()), "")
        self.successResultOf(self.journal.close())
        self.assertIn("was closed", self.successResultOf(self.journal.replace()))

    def test_slow(self) -> None:
        """While a write is pending, new lines wait; their callers are notified when they are written."""
        work: list[tuple[Deferred[None], object]] = []

        class Slow(Inline):
            def run(self, function: object, *arguments: object) -> Deferred[None]:  # type: ignore[override]
                done: Deferred[None] = Deferred()
                done.addCallback(lambda _: function(*arguments))  # type: ignore[operator]
                work.append((done, function))
                return done

        journal = Journal(PATH, self.clock, Slow(), lambda: self.whole, files=self.disk)
        journal.append(b"a\n")
        first = journal.flush()
        journal.append(b"b\n")
        second, closed = journal.flush(), journal.close()
        self.assertEqual(len(work), 1)
        work.pop()[0].callback(None)
        self.successResultOf(first)
        self.assertEqual(self.shown(), b"a\n")
        self.assertNoResult(second)
        work.pop()[0].callback(None)
        self.successResultOf(second)
        self.assertNoResult(closed)
        work.pop()[0].callback(None)
        self.successResultOf(closed)
        self.assertEqual(self.shown(), b"a\nb\n")


class ReplaceTests(SynchronousTestCase):
    """Replacing a file."""

    def test_crash(self) -> None:
        """After a crash at any time, the file has its old or its new content."""
        for number in range(8):
            for seed in range(20):
                disk = FakeDisk("d")
                replace_file(disk, PATH, b"old" * 100)
                disk.crash_at(number)
                with contextlib.suppress(Crashed):
                    replace_file(disk, PATH, b"new" * 200)
                found = bytes(disk.after_crash(Random(seed)).names[PATH].shown)
                self.assertIn(found, (b"old" * 100, b"new" * 200))

    def test_mode(self) -> None:
        """Only the owner can read the new file, whatever the old permissions were."""
        path = self.mktemp()
        for left in (path, path + ".new"):
            with open(left, "w") as file:
                os.chmod(file.fileno(), 0o644)
        replace_file(Files(), path, b"key")
        self.assertEqual(stat.S_IMODE(os.stat(path).st_mode), 0o600)
        with open(path, "rb") as file:
            self.assertEqual(file.read(), b"key")
        self.assertFalse(os.path.exists(path + ".new"))
