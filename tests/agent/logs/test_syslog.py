"""The log in syslog."""

import json
import socket
import tempfile
from pathlib import Path

from twisted.logger import Logger
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.logs.formatting import filter_by_level
from txconsul.agent.logs.syslog import LINE_BYTES_MAX, Syslog
from txconsul.system import unix_sender
from txconsul.system.unix_sender import RETRY_SECONDS


class SyslogTests(SynchronousTestCase):
    """A syslog program that listens on a Unix socket."""

    def setUp(self) -> None:
        """The path of a Unix socket has at most 107 bytes."""
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.path = f"{directory.name}/log"
        self.now = 0.0

    def listen(self, kind: int = socket.SOCK_DGRAM) -> socket.socket:
        """Start it."""
        listening = socket.socket(socket.AF_UNIX, kind)
        listening.settimeout(DEADLINE_SECONDS)
        listening.bind(self.path)
        self.addCleanup(listening.close)
        return listening

    def logger(self, facility: str = "LOCAL0", *, json: bool = False) -> Logger:
        """A logger whose events go there."""
        syslog = Syslog(facility, json=json, sockets=("/nowhere/at/all", self.path), seconds=lambda: self.now)
        self.addCleanup(syslog.close)
        return Logger("txconsul.http.server", observer=filter_by_level(syslog, "info"))

    def test_lines(self) -> None:
        """
        A syslog line has the priority for its facility and level, the time, the program and the message, as text or
        JSON. Newlines are escaped, long lines are cut to C{LINE_BYTES_MAX}, and events below the log level are left
        out.
        """
        listening = self.listen()
        log = self.logger()
        log.debug("hidden")
        log.info("said {x}", x="a\nb")
        self.assertRegex(
            listening.recv(9999), rb"^<133>[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d consul\[\d+\]: agent\.http: said a\\nb$"
        )
        log.error("x" * 2 * LINE_BYTES_MAX)
        line = listening.recv(99999)
        self.assertEqual((line[:5], len(line)), (b"<131>", LINE_BYTES_MAX))
        self.logger("DAEMON", json=True).warn("said")
        line = listening.recv(9999)
        self.assertTrue(line.startswith(b"<28>"), line)
        self.assertIn(b'"@message":"said"', line)

    def test_unicodeLineBreaks(self) -> None:
        """An event in JSON stays one line, whichever of Unicode's line breaks its message has."""
        listening, log = self.listen(), self.logger(json=True)
        for text in "a\u2028b\u2029c\x85d\x1ce\rf", "next":
            log.info("{text}", text=text)
            self.assertEqual(json.loads(listening.recv(9999).partition(b"]: ")[2])["@message"], text)

    def test_restarted(self) -> None:
        """
        Lines are lost while syslog does not run. After C{RETRY_SECONDS}, syslog gets the number of lost lines and the
        next line. A syslog that restarts between two lines misses none.
        """
        log = self.logger()
        log.info("one")
        listening = self.listen()
        log.info("two")
        self.now += RETRY_SECONDS
        log.info("three")
        self.assertIn(b"agent: syslog did not get all lines: lost=2", listening.recv(9999))
        self.assertIn(b"three", listening.recv(9999))
        listening.close()
        Path(self.path).unlink()
        listening = self.listen()
        log.info("four")
        self.assertIn(b"four", listening.recv(9999))

    @slow
    def test_burst(self) -> None:
        """A syslog that does not read does not stop the agent, and gets all lines later."""
        listening = self.listen()
        log = self.logger()
        for number in range(5000):
            log.info("{number}", number=number)
        self.assertEqual([int(listening.recv(9999).split()[-1]) for _ in range(5000)], [*range(5000)])

    def test_bounded(self) -> None:
        """
        Lines beyond C{BACKLOG_BYTES_MAX} are dropped while syslog does not read. Once it reads again, it gets a notice
        that a log line was lost.
        """
        self.patch(unix_sender, "BACKLOG_BYTES_MAX", 10_000)
        listening = self.listen()
        syslog = Syslog("LOCAL0", sockets=(self.path,))
        self.addCleanup(syslog.close)
        taken = [syslog.send("x" * 8000, 5, 0) for _ in range(2000)]
        self.assertEqual((taken[0], taken[-1]), (True, False))
        Logger(observer=syslog).info("y" * 8000)
        for _ in range(sum(taken)):
            listening.recv(9999)
        Logger(observer=syslog).info("last")
        self.assertIn(b"lost=1", listening.recv(9999))
        self.assertIn(b"last", listening.recv(9999))

    def test_stream(self) -> None:
        """On a stream socket, each line ends with a line break. A burst arrives whole, also after a restart."""
        listening = self.listen(socket.SOCK_STREAM)
        listening.listen()
        log = self.logger()
        for _ in range(2):
            for number in range(500):
                log.info("{padding} {number}", padding="x" * 3000, number=number)
            with listening.accept()[0] as connection, connection.makefile("rb") as lines:
                connection.settimeout(DEADLINE_SECONDS)
                for number in range(500):
                    self.assertRegex(lines.readline(), rb"^<133>[^<]*: x{3000} %d\n$" % number)

    def test_stalled(self) -> None:
        """
        C{stalled_seconds} counts from the moment when a line first had to wait for syslog, and not the idle time before
        that.
        """
        self.listen()
        syslog = Syslog("LOCAL0", sockets=(self.path,), seconds=lambda: self.now)
        self.addCleanup(syslog.close)
        self.now = 100.0
        for _ in range(2000):
            syslog.send("line", 5, 0)
        self.now += 20
        self.assertEqual(syslog.stalled_seconds, 20)

    def test_tryAgain(self) -> None:
        """C{try_again} clears the error "syslog does not run" once syslog has started, although no line was logged."""
        syslog = Syslog("LOCAL0", sockets=(self.path,), seconds=lambda: self.now)
        self.addCleanup(syslog.close)
        before = syslog.error
        self.listen()
        self.now += RETRY_SECONDS
        syslog.try_again()
        self.assertEqual((before, syslog.error), ("syslog does not run", ""))
