"""Logs, introspection, and what an agent does to its process."""

import errno
import io
import json
import os
import signal
import socket
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from twisted.internet.defer import Deferred
from twisted.internet.error import ReactorNotRunning
from twisted.internet.task import Clock
from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.introspection.agent_self import AgentInfo, Introspection
from txconsul.agent.logs.file import CannotLog, LogFile
from txconsul.agent.logs.formatting import LEVELS, filter_by_level, json_line, text_line
from txconsul.agent.monitoring.telemetry import Telemetry
from txconsul.errors import DiskFull
from txconsul.metrics.metrics import Metrics
from txconsul.serf.coordinate import ORIGIN
from txconsul.system.process.own_process import PidFile, handle_signals, monotonic, notify


def observer(out: io.StringIO, *, level: str, json: bool) -> Any:
    """An observer that writes lines at once."""
    line = json_line if json else text_line
    write: Any = lambda event: out.write(line(event))  # noqa: E731
    return filter_by_level(write, level)


def written(level: str, as_json: bool) -> str:
    """The log output of a few events."""
    out = io.StringIO()
    sink = observer(out, level=level, json=as_json)
    log = Logger("txconsul.http.server.HTTPFactory", observer=sink)
    log.debug("finely {x}", x=1)
    log.info("said {x}", x=2)
    log.warn("caf\udcff")
    log.failure("failed", Failure(DiskFull()))
    return out.getvalue()


class LogTests(SynchronousTestCase):
    """Lines as Consul writes them."""

    def test_text(self) -> None:
        """
        Each event is one text line with its time, level, module and message. At the level C{info}, a debug event is
        left out.
        """
        lines = written("info", False).splitlines()
        self.assertRegex(lines[0], r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z \[INFO\]  agent\.http: said 2$")
        self.assertIn("[WARN]  agent.http: caf\\udcff", lines[1])
        self.assertIn("[ERROR] agent.http: failed: no space left on device", lines[2])
        self.assertEqual(len(lines), 3)

    def test_json(self) -> None:
        """Each event is one JSON line with the fields C{@level}, C{@message} and C{@module}."""
        first, *_ = [json.loads(line) for line in written("debug", True).splitlines()]
        self.assertEqual((first["@level"], first["@message"], first["@module"]), ("debug", "finely 1", "agent.http"))

    def test_levels(self) -> None:
        """A log level shows events of that level and of more severe ones, and all of Consul's level names are known."""
        self.assertEqual(len(written("debug", False).splitlines()), 4)
        self.assertEqual(len(written("ERR", False).splitlines()), 1)
        self.assertEqual(set(LEVELS), {"trace", "debug", "info", "warn", "err", "error"})
        self.assertIs(LEVELS["warn"], LogLevel.warn)

    def test_traceback(self) -> None:
        """An unexpected exception is logged with its traceback, no line of which looks like a log line."""
        out = io.StringIO()
        forged = ValueError("a\n2026-01-01 forged")
        Logger("txconsul.x", observer=observer(out, level="info", json=False)).failure("no", Failure(forged))
        first, *rest = out.getvalue().splitlines()
        self.assertIn("agent.x: no", first)
        self.assertIn("Traceback", rest[0])
        self.assertEqual([line for line in rest if not line.startswith("  ")], [])

    def test_escaped(self) -> None:
        """Line breaks and control characters in a logged value are escaped, so that the event stays one line."""
        out = io.StringIO()
        log = Logger("txconsul.x", observer=observer(out, level="info", json=False))
        log.info("Synced service: service={id}", id="a\r\nforged\x1b[31m\u2028\u202e\x85é")
        self.assertEqual(out.getvalue().count("\n"), 1)
        self.assertIn(r"service=a\r\nforged\x1b[31m\u2028\u202e\x85é", out.getvalue())


class RotationTests(SynchronousTestCase):
    """Log files that begin anew."""

    def lines(self, **rotation: Any) -> list[str]:
        """The files after three lines, half a minute after each other."""
        self.directory = Path(self.mktemp())
        self.directory.mkdir(parents=True)
        now = [10**18]
        file = LogFile(f"{self.directory}/", now_ns=lambda: now[0], **rotation)
        for number in range(3):
            file.write(f"{number}\n")
            now[0] += 30 * 1_000_000_000
        file.close()
        return sorted(one.read_text() for one in self.directory.iterdir())

    def test_never(self) -> None:
        """Without limits there is one file."""
        self.assertEqual(self.lines(), ["0\n1\n2\n"])

    def test_bySize(self) -> None:
        """
        A log file is rotated when it reaches C{rotate_bytes}. C{archives} limits the old files that are kept, and -1
        keeps none.
        """
        self.assertEqual(self.lines(rotate_bytes=2), ["0\n", "1\n", "2\n"])
        self.assertEqual(self.lines(rotate_bytes=2, archives=1), ["1\n", "2\n"])
        self.assertEqual(self.lines(rotate_bytes=2, archives=-1), ["2\n"])

    def test_byAge(self) -> None:
        """A log file is rotated after C{rotate_seconds}, and the old file's name has the time of the rotation."""
        self.assertEqual(self.lines(rotate_seconds=60), ["0\n1\n", "2\n"])
        names = {one.name for one in self.directory.iterdir()}
        self.assertEqual(names, {"consul.log", "consul-1000000060000000000.log"})

    def test_similarNames(self) -> None:
        """Deleting old log files spares another log named C{consul-1.log} and its rotated files."""
        directory = Path(self.mktemp())
        directory.mkdir(parents=True)
        others = {"consul-1.log", "consul-1-1000000060000000000.log"}
        for name in others:
            (directory / name).touch()
        file = LogFile(f"{directory}/", archives=-1)
        file.open()
        file.close()
        self.assertEqual({one.name for one in directory.iterdir()}, {"consul.log", *others})

    def test_unwritable(self) -> None:
        """If the log file cannot be written, the error contains its name and the reason."""
        path = Path(self.mktemp())
        error = self.assertRaises(CannotLog, LogFile(str(path / "log")).write, "a\n")
        self.assertEqual(str(error), f"log_file {path / 'log'}: No such file or directory")

    def test_goesOn(self) -> None:
        """The existing content of a log file counts towards the size at which it is rotated."""
        path = Path(self.mktemp())
        path.write_text("before\n")
        file = LogFile(str(path), rotate_bytes=10)
        for text in ("one\n", "two\n"):
            file.write(text)
        file.close()
        self.assertEqual(path.read_text(), "two\n")

    def test_fullDisk(self) -> None:
        """A line for which there is no space is not in the file, not even in part. Later ones are."""
        path = Path(self.mktemp())
        file = LogFile(str(path), rotate_bytes=10)
        left = [5]
        write = os.write

        def write_some(descriptor: int, data: bytes) -> int:
            if not left[0]:
                raise OSError(errno.ENOSPC, "No space left on device")
            done = write(descriptor, data[: left[0]])
            left[0] -= done
            return done

        self.patch(os, "write", write_some)
        file.write("one\n")
        self.assertRaises(OSError, file.write, "two\n")
        self.assertEqual(path.read_text(), "one\n")
        left[0] = 99
        file.write("three\n")
        file.close()
        self.assertEqual(path.read_text(), "one\nthree\n")

    def test_cannotBegin(self) -> None:
        """If there is no space for a new file, the old one is continued."""
        path = Path(self.mktemp())
        file = LogFile(str(path), rotate_bytes=1)
        file.write("one\n")
        with mock.patch.object(os, "open", side_effect=OSError(errno.ENOSPC, "No space left on device")):
            file.write("two\n")
        (old,) = path.parent.glob(f"{path.name}-*.log")
        self.assertEqual(old.read_text(), "one\ntwo\n")
        file.write("three\n")
        file.close()
        self.assertEqual(path.read_text(), "three\n")

    def test_device(self) -> None:
        """A device is never renamed, whatever its size or age."""
        file = LogFile("/dev/null", rotate_bytes=1, rotate_seconds=1e-9)
        self.addCleanup(file.close)
        with mock.patch.object(os, "rename", side_effect=AssertionError):
            for _ in range(3):
                file.write("one\n")

    def test_mode(self) -> None:
        """A log file gets exactly the given permissions, regardless of the umask."""
        path = Path(self.mktemp())
        file = LogFile(str(path), mode=0o622)
        file.open()
        file.close()
        self.assertEqual(path.stat().st_mode & 0o777, 0o622)


class NotifyTests(SynchronousTestCase):
    """Telling systemd."""

    def test_nobodyAsked(self) -> None:
        """Without a socket, no notification is sent."""
        self.assertFalse(notify("READY=1", {}))
        self.assertFalse(notify("READY=1", {"NOTIFY_SOCKET": "/nowhere/at/all"}))

    def test_told(self) -> None:
        """
        C{notify} sends its message to C{NOTIFY_SOCKET}, whether that is a path or a name in the abstract namespace.
        """
        path = self.mktemp()
        for address, name in ((path, path), (f"@txconsul-{os.getpid()}", f"\0txconsul-{os.getpid()}")):
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
                listener.bind(name)
                listener.settimeout(DEADLINE_SECONDS)
                self.assertTrue(notify("READY=1", {"NOTIFY_SOCKET": address}))
                self.assertEqual(listener.recv(100), b"READY=1")

    def test_supervisorHangs(self) -> None:
        """No call waits for a supervisor that does not read. It gets all notifications later, in their order."""
        path, states = self.mktemp(), [f"STATUS={number}" for number in range(1000)]
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
            listener.bind(path)
            listener.settimeout(DEADLINE_SECONDS)
            self.assertTrue(all(notify(state, {"NOTIFY_SOCKET": path}) for state in states))
            self.assertEqual([listener.recv(100).decode() for _ in states], states)


class PidFileTests(SynchronousTestCase):
    """The file with the process's number."""

    def test_writtenAndRemoved(self) -> None:
        """The PID file has the process's number until it is removed. A second removal is harmless."""
        path = Path(self.mktemp())
        file = PidFile(str(path))
        file.write()
        self.assertEqual(path.read_text(), f"{os.getpid()}\n")
        file.remove()
        self.assertFalse(path.exists())
        file.remove()

    def test_none(self) -> None:
        """Without a path there is no file."""
        PidFile("").write()
        PidFile("").remove()


class MonotonicTests(TestCase):
    """A wall clock that is set back delays nothing."""

    def test_wallClockIsSetBack(self) -> None:
        """With the monotonic clock a call comes in its time, though the wall clock lost an hour meanwhile."""
        from twisted.internet.selectreactor import SelectReactor

        class Stepped(SelectReactor):
            """A reactor of its own, whose wall clock is set back an hour when it was asked a few times."""

            asked = 0

            def seconds(self) -> float:
                """The wall clock."""
                Stepped.asked += 1
                return 1_700_000_000 + time.monotonic() - (3600 if Stepped.asked > 3 else 0)

        reactor = Stepped()
        self.addCleanup(reactor.disconnectAll)
        monotonic(reactor)
        rung: list[float] = []
        reactor.callLater(0.01, rung.append, 1.0)
        deadline = time.monotonic() + DEADLINE_SECONDS
        while not rung and time.monotonic() < deadline:
            reactor.runUntilCurrent()
        self.assertEqual(rung, [1.0])
        self.assertEqual(Stepped.asked, 0)


class ClosedPools:
    """Pools of which none is open yet."""

    lan = SimpleNamespace(node=None)
    wan = None


class FactsTests(SynchronousTestCase):
    """The facts that an agent reports about itself."""

    def setUp(self) -> None:
        """An agent that was asked one thing."""
        info = AgentInfo(outline={"NodeName": "a"}, node_meta={"rack": "1"})
        self.telemetry = Telemetry(Metrics(), Clock(), lambda: 5.0)
        self.introspection = Introspection(info, lambda: {"a": 1}, lambda: ORIGIN, dict, self.telemetry, ClosedPools())

    def test_document(self) -> None:
        """
        The agent's description of itself has its configuration, node metadata and coordinate, but no C{xDS}. Before the
        gossip pools are open, it lists no members.
        """
        document = self.introspection.document()
        self.assertEqual((document["Config"]["NodeName"], document["Meta"]), ("a", {"rack": "1"}))
        self.assertEqual(document["DebugConfig"], {"a": 1})
        self.assertEqual(document["Coord"], ORIGIN)
        self.assertNotIn("xDS", document)
        self.assertEqual(list(self.introspection.members() or ()), [])

    def test_host(self) -> None:
        """The description of the host has its total memory and disk space, and no errors."""
        host = self.successResultOf(self.introspection.host())
        self.assertIsNone(host["Errors"])
        self.assertGreater(host["Memory"]["total"], 0)
        self.assertGreater(host["Disk"]["total"], 0)

    def test_metrics(self) -> None:
        """
        A counter appears both in the JSON metrics and in those for Prometheus. Streams of metrics and logs end when the
        agent stops.
        """
        self.telemetry.metrics.counter("asked").add()
        self.assertEqual([one["Name"] for one in self.introspection.metrics()["Counters"]], ["consul.asked"])
        self.assertIn("consul.asked", [one.name for one in self.introspection.exposed_metrics()])
        follower, watcher = self.introspection.follow_metrics(), self.introspection.follow_log("err", False)
        self.introspection.end()
        for stream in (follower, watcher):
            self.assertRaises(StopIteration, next, stream)


class Reactor:
    """
    Does at once what it is called for.

    @ivar stops: how often it was stopped.
    """

    running = True
    stops = 0

    def callFromThread(self, function: Any, *arguments: Any) -> None:
        """Now."""
        function(*arguments)

    def stop(self) -> None:
        """Count. Like Twisted's reactors, refuse a second time."""
        if self.stops:
            raise ReactorNotRunning()
        self.stops += 1


class SignalTests(SynchronousTestCase):
    """Signals that must not end the process."""

    def setUp(self) -> None:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            self.addCleanup(signal.signal, number, signal.getsignal(number))
        self.reactor = Reactor()

    def test_signals(self) -> None:
        """SIGHUP does not stop the reactor. SIGTERM followed by SIGINT stops it once."""
        handle_signals(self.reactor, lambda: None)
        os.kill(os.getpid(), signal.SIGHUP)
        self.assertEqual(self.reactor.stops, 0)
        os.kill(os.getpid(), signal.SIGTERM)
        os.kill(os.getpid(), signal.SIGINT)
        self.assertEqual(self.reactor.stops, 1)

    def test_leaves(self) -> None:
        """
        If a signal makes the agent leave the cluster, the reactor stops only after the leave has succeeded or failed.
        """
        lefts: list[Deferred[None]] = []

        def leave(number: int) -> Deferred[None]:
            self.assertEqual(number, signal.SIGINT)
            lefts.append(Deferred())
            return lefts[-1]

        for result in (None, Failure(ValueError("no"))):
            self.reactor = Reactor()
            handle_signals(self.reactor, lambda: None, leave)
            os.kill(os.getpid(), signal.SIGINT)
            self.assertEqual(self.reactor.stops, 0)
            lefts.pop().callback(result)  # type: ignore[arg-type]
            self.assertEqual(self.reactor.stops, 1)

    def test_impatience(self) -> None:
        """A second signal stops the reactor without waiting for the agent to leave the cluster."""
        handle_signals(self.reactor, lambda: None, lambda number: Deferred())
        os.kill(os.getpid(), signal.SIGTERM)
        self.assertEqual(self.reactor.stops, 0)
        os.kill(os.getpid(), signal.SIGTERM)
        self.assertEqual(self.reactor.stops, 1)
