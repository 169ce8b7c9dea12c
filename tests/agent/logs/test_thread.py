"""Log lines are written in a thread."""

from pathlib import Path
from threading import Event

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.logs import thread as log_thread
from txconsul.agent.logs.file import LogFile
from txconsul.agent.logs.thread import LogThread

DEADLINE_SECONDS = 120


class Disk:
    """Hangs until C{works} is set, and has no room for the line C{full}."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.entered, self.works = Event(), Event()

    def write(self, text: str) -> None:
        """Take a line."""
        self.entered.set()
        self.works.wait(DEADLINE_SECONDS)
        if text == "full":
            raise OSError("no space")
        self.lines.append(text)

    def flush(self) -> None:
        """Nothing."""


class LogThreadTests(SynchronousTestCase):
    """L{LogThread}."""

    def test_hangingDisk(self) -> None:
        """
        Writing to the log does not block while the disk hangs. Afterwards the queued lines are written in order,
        followed by the number of lines that were dropped or failed.
        """
        self.patch(log_thread, "QUEUED_MAX", 6)
        self.patch(log_thread, "CLOSE_SECONDS", DEADLINE_SECONDS)
        disk = Disk()
        log = LogThread(disk, "lost {}".format)
        log.write("first")
        self.assertTrue(disk.entered.wait(DEADLINE_SECONDS))
        for line in ("a", "full", "b", "c", "d"):
            log.write(line)
            log.flush()
        self.assertEqual(disk.lines, [])
        disk.works.set()
        log.close()
        self.assertEqual(disk.lines, ["first", "a", "b", "lost 3"])

    def test_stalled(self) -> None:
        """
        C{stalled_seconds} is the time spent in a hanging write, without the idle time before it, and is 0 once the
        write ends.
        """
        self.patch(log_thread, "CLOSE_SECONDS", DEADLINE_SECONDS)
        disk, clock = Disk(), Clock()
        log = LogThread(disk, str, clock.seconds)
        clock.advance(100)
        log.write("first")
        self.assertTrue(disk.entered.wait(DEADLINE_SECONDS))
        clock.advance(20)
        stalled = log.stalled_seconds
        disk.works.set()
        log.close()
        self.assertEqual((stalled, log.stalled_seconds), (20, 0))

    def test_fileReturns(self) -> None:
        """
        A log file whose folder is missing sets C{error}. Once the folder exists, C{try_again} clears the error and
        writes the number of lost lines.
        """
        self.patch(log_thread, "FLUSH_SECONDS", DEADLINE_SECONDS)
        path = Path(self.mktemp()) / "log"
        file = LogFile(str(path))
        self.addCleanup(file.close)
        log = LogThread(file, "lost {}".format)
        self.addCleanup(log.close)
        log.write("first")
        log.flush()
        self.assertIn("No such file", log.error)
        path.parent.mkdir()
        log.try_again()
        log.flush()
        self.assertEqual((log.error, path.read_text()), ("", "lost 1"))
