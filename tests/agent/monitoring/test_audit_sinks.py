"""Where audit events go."""

import errno
import os
import socket
import tempfile
from pathlib import Path
from unittest import mock

from twisted.internet.task import Clock
from twisted.logger import LogEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.storage.held_worker import HeldWorker
from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.logs import syslog
from txconsul.agent.monitoring.audit_sinks import (
    FLUSH_BYTES,
    FLUSH_SECONDS,
    QUEUED_BYTES_MAX,
    RETRY_SECONDS,
    AuditSinks,
)
from txconsul.configuration.sections.audit import AuditSink
from txconsul.storage.disk_thread import Inline
from txconsul.system import unix_sender


def sink(path: str, *, rotate_bytes: int = 0, archives: int = 0) -> AuditSink:
    """The settings of a sink; without a path, it is syslog."""
    return AuditSink(name="a", path=path, mode=0o600, rotate_bytes=rotate_bytes, rotate_seconds=0, archives=archives)


class Case(SynchronousTestCase):
    """Sinks, their clock, and what they log."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.sinks = AuditSinks(self.clock, "LOCAL0", lambda name: Inline())
        self.addCleanup(self.sinks.change, ())
        self.logged: list[LogEvent] = []
        globalLogPublisher.addObserver(self.logged.append)
        self.addCleanup(globalLogPublisher.removeObserver, self.logged.append)

    def use(self, *settings: AuditSink) -> None:
        """Write to these."""
        self.sinks.change(settings)


class FileTests(Case):
    """Files."""

    def setUp(self) -> None:
        super().setUp()
        self.path = Path(self.mktemp()) / "new" / "audit.json"

    def use_foreign_file(self, mode: int) -> mock.Mock:
        """Write to a file whose permissions cannot be changed, and return the replacement of C{fchmod}."""
        self.path.parent.mkdir(parents=True)
        self.path.touch()
        self.path.chmod(mode)
        refuse = mock.Mock(side_effect=PermissionError(errno.EPERM, "Operation not permitted"))
        self.patch(os, "fchmod", refuse)
        self.use(sink(str(self.path)))
        return refuse

    def test_unchangeableMode(self) -> None:
        """A file whose permissions cannot be corrected is closed again, so that retries use up no descriptors."""
        descriptor, _ = self.use_foreign_file(0o666).call_args.args
        self.assertRaises(OSError, os.fstat, descriptor)

    def test_modeIsRight(self) -> None:
        """A file with the configured permissions is written, even if the agent may not change them."""
        self.use_foreign_file(0o600)
        self.sinks.write(b"event\n")
        self.clock.advance(FLUSH_SECONDS)
        self.assertEqual(self.path.read_bytes(), b"event\n")

    def test_hangingDisk(self) -> None:
        """
        While the disk hangs, an audit sink starts no second write and drops the oldest events beyond
        C{QUEUED_BYTES_MAX}. Afterwards the rest is written, and the number of lost events is logged.
        """
        disk = HeldWorker()
        self.sinks = AuditSinks(self.clock, "LOCAL0", lambda name: disk)
        self.use(sink(str(self.path)))
        disk.release()
        self.sinks.write(b"first\n")
        self.clock.advance(FLUSH_SECONDS)
        large = b"x" * (QUEUED_BYTES_MAX // 2) + b"\n"
        for event in (b"lost\n", large, large, b"last\n"):
            self.sinks.write(event)
            self.sinks.reopen()
            self.clock.advance(FLUSH_SECONDS)
        self.assertEqual(len(disk.tasks), 1)
        disk.release()
        self.clock.advance(0)
        self.use()
        disk.release()
        self.assertEqual([line[:5] for line in self.path.read_bytes().split()], [b"first", b"xxxxx", b"last"])
        self.assertEqual([event["lost"] for event in self.logged if "lost" in event], [2])

    def test_reloadWhileHanging(self) -> None:
        """A sink that a reload does not change keeps its thread and its events."""
        disks = [HeldWorker(), HeldWorker()]
        new_disks = iter(disks)
        self.sinks = AuditSinks(self.clock, "LOCAL0", lambda name: next(new_disks))
        self.use(sink(str(self.path)))
        self.sinks.write(b"1\n")
        self.use(sink(str(self.path)), sink(f"{self.path}.2"))
        self.assertEqual(len(disks[0].tasks), 1)
        disks[0].release()
        self.assertEqual(self.path.read_text(), "1\n")
        self.use()
        disks[0].release()

    def test_together(self) -> None:
        """
        Audit events are written to each sink after C{FLUSH_SECONDS}, or at once when they exceed C{FLUSH_BYTES}. A
        missing directory is created, and the file has the mode 0600.
        """
        self.use(sink(str(self.path)), sink(f"{self.path}.2"))
        self.sinks.write(b"1\n")
        self.sinks.write(b"2\n")
        self.assertEqual(self.path.read_text(), "")
        self.clock.advance(FLUSH_SECONDS)
        self.assertEqual(self.path.read_text(), "1\n2\n")
        self.assertEqual(Path(f"{self.path}.2").read_text(), "1\n2\n")
        self.assertEqual(self.path.stat().st_mode & 0o777, 0o600)
        self.sinks.write(b"3\n")
        self.sinks.write(b"x" * FLUSH_BYTES + b"\n")
        self.assertGreater(self.path.stat().st_size, FLUSH_BYTES)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_end(self) -> None:
        """Removing the audit sinks writes their pending events. Later events are not written and start no timer."""
        self.use(sink(str(self.path)))
        self.sinks.write(b"1\n")
        self.sinks.change(())
        self.assertEqual(self.path.read_text(), "1\n")
        self.sinks.write(b"2\n")
        self.clock.advance(FLUSH_SECONDS)
        self.assertEqual((self.path.read_text(), self.clock.getDelayedCalls()), ("1\n", []))

    def test_rotation(self) -> None:
        """Rotated files have the time in their names, and the oldest are removed."""
        self.use(sink(str(self.path), rotate_bytes=1, archives=2))
        for number in range(5):
            self.sinks.write(b"%d\n" % number)
            self.clock.advance(FLUSH_SECONDS)
        rotated = sorted(self.path.parent.glob("audit-*.json"))
        self.assertEqual([one.read_text() for one in (*rotated, self.path)], ["2\n", "3\n", "4\n"])

    def test_fullDisk(self) -> None:
        """
        A full disk is logged once for each outage. Audit events are kept up to C{QUEUED_BYTES_MAX} and written
        afterwards, with a warning that gives the number of lost events.
        """
        self.use(sink(str(self.path)))
        with mock.patch.object(os, "write", side_effect=OSError(errno.ENOSPC, "No space left on device")):
            for number in range(3):
                self.sinks.write(b"%d\n" % number)
                self.clock.advance(RETRY_SECONDS)
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual(self.path.read_text(), "0\n1\n2\n")
        with mock.patch.object(os, "write", side_effect=OSError(errno.ENOSPC, "No space left on device")):
            for _ in range(3):
                self.sinks.write(b"x" * (QUEUED_BYTES_MAX // 2) + b"\n")
                self.clock.advance(RETRY_SECONDS)
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual(self.path.read_text().count("\n"), 4)
        found = [(event["log_level"].name, event.get("reason"), event.get("lost")) for event in self.logged]
        reason = "No space left on device"
        self.assertEqual(
            found, [("error", reason, None), ("warn", None, 0), ("error", reason, None), ("warn", None, 2)]
        )


class SyslogTests(Case):
    """Syslog."""

    def test_busy(self) -> None:
        """Events wait while syslog does not run, or reads slowly, and arrive in order."""
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        path = f"{directory.name}/log"
        self.patch(
            syslog.Syslog.__init__,
            "__kwdefaults__",
            {**syslog.Syslog.__init__.__kwdefaults__, "sockets": (path,), "seconds": self.clock.seconds},
        )  # type: ignore[attr-defined]
        self.use(sink(""))
        events = [b"%d\n" % number for number in range(2000)]
        self.sinks.write(b"".join(events))
        self.clock.advance(FLUSH_SECONDS)
        self.assertEqual([event["reason"] for event in self.logged], ["syslog does not run"])
        listening = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        listening.settimeout(DEADLINE_SECONDS)
        listening.bind(path)
        self.addCleanup(listening.close)
        self.clock.advance(unix_sender.RETRY_SECONDS)
        found = [listening.recv(9999) for _ in events]
        self.assertRegex(found[0], rb"^<133>.* consul-audit\[\d+\]: 0$")
        self.assertEqual([line.rpartition(b" ")[2] + b"\n" for line in found], events)
