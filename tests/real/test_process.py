"""
The agent as a process: signals, its supervisor, its logs, its exit statuses, and a wall clock that is set back.
"""

import json
import os
import re
import select
import signal
import socket
import sys
import time
from pathlib import Path

from tests.real.process import DEADLINE_SECONDS, ESTABLISHED, ProcessTestCase, until

#: An agent whose wall clock is set back an hour when a file appears, for all who ask C{time.time}.
SET_BACK = """
import os, sys, time
true_time, true_time_ns, flag = time.time, time.time_ns, sys.argv.pop(1)
time.time = lambda: true_time() - (3600 if os.path.exists(flag) else 0)
time.time_ns = lambda: true_time_ns() - (3600 * 10**9 if os.path.exists(flag) else 0)
from txconsul.cli.main import run
sys.exit(run())
"""


def get(path: str) -> bytes:
    """The bytes of a GET request."""
    return b"GET %b HTTP/1.1\r\nHost: x\r\n\r\n" % path.encode()


class DevTests(ProcessTestCase):
    """C{-dev}: a server for trying things out."""

    def test_takesWritesAndKeepsNothing(self) -> None:
        """With C{-dev}, the agent is the leader at once, and leaves no files."""
        file = self.directory / "dev.json"
        places = {"addresses": {"http": f"unix://{self.socket_path}"}, "ports": {"dns": -1, "grpc": -1}}
        file.write_text(json.dumps({**places, "bind_addr": self.bind_host}))
        process = self.run_agent("-dev", "-config-file", str(file))
        self.wait_until_it_serves(process)
        self.put("a", b"1")
        self.assertEqual(self.value("a"), b"1")
        self.stopped(process)
        left = {path.name for path in self.directory.iterdir()}
        self.assertLessEqual(left, {"dev.json", "data"})
        self.assertFalse(self.data.exists() and any(self.data.iterdir()))


class SignalTests(ProcessTestCase):
    """The effect of signals."""

    def blocked(self) -> socket.socket:
        """A connection whose blocking query waits: a request before it on the same connection was answered."""
        index = self.ask("GET", "/v1/kv/?keys").headers["x-consul-index"]
        link = self.connect()
        link.sendall(get("/v1/status/leader") + get(f"/v1/kv/awaited?index={index}&wait=5m"))
        self.assertTrue(link.recv(1 << 16).startswith(b"HTTP/1.1 200 "))
        return link

    def test_stopsOnSIGTERMAndSIGINT(self) -> None:
        """Either signal ends the agent at once with status 0, and its socket is removed."""
        for number in (signal.SIGTERM, signal.SIGINT):
            process = self.started()
            self.put("a", b"1")
            process.signal(number)
            self.assertEqual(process.wait(), 0, process.output)
            self.assertIn("Stopped", process.output)
            self.assertNotIn("Traceback", process.output)
            self.assertFalse(os.path.exists(self.socket_path))

    def test_stopsWithBlockingQueriesOpen(self) -> None:
        """Blocking queries do not delay the stop: each is answered at once, not closed after five seconds."""
        process = self.started()
        links = [self.blocked() for _ in range(20)]
        process.signal(signal.SIGTERM)
        self.assertEqual(process.wait(), 0, process.output)
        for link in links:
            self.assertTrue(link.recv(1 << 16).startswith(b"HTTP/1.1 404 "))
        self.assertNotIn("Traceback", process.output)

    def test_stopsWithSlowReaders(self) -> None:
        """Clients that do not read their answers do not prevent a clean stop."""
        process = self.started()
        self.put("large", b"x" * 500_000)
        links = [self.connect() for _ in range(4)]
        for link in links:
            link.sendall(get("/v1/kv/large?raw") * 30)
            self.assertTrue(select.select([link], [], [], DEADLINE_SECONDS)[0])
        process.signal(signal.SIGTERM)
        self.assertEqual(process.wait(), 0, process.output)
        self.assertNotIn("Traceback", process.output)

    def test_stopsWithHalfARequest(self) -> None:
        """Clients in the middle of a request do not prevent a clean stop."""
        process = self.started()
        head, body = self.connect(), self.connect()
        head.sendall(b"GET /v1/kv/a HT")
        body.sendall(b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nhalf")
        self.assertEqual(self.ask("GET", "/v1/status/leader").status, 200)
        process.signal(signal.SIGTERM)
        self.assertEqual(process.wait(), 0, process.output)

    def test_moreSignalsChangeNothing(self) -> None:
        """
        An agent that gets more SIGTERM and SIGINT signals while it stops still ends with status 0 and no traceback.
        """
        process = self.started()
        self.blocked()
        for number in (signal.SIGTERM, signal.SIGTERM, signal.SIGINT):
            process.signal(number)
        self.assertEqual(process.wait(), 0, process.output)
        self.assertNotIn("Traceback", process.output)

    def test_hangUp(self) -> None:
        """At SIGHUP, the agent reloads its configuration and goes on accepting writes."""
        process = self.started()
        process.signal(signal.SIGHUP)
        process.wait_for("The configuration was read again")
        self.put("a", b"1")
        self.stopped(process)

    def test_goneWhileWaiting(self) -> None:
        """A client that disconnects during its blocking query causes no error in the log."""
        process = self.started()
        links = [self.blocked() for _ in range(5)]
        for link in links:
            link.close()
        self.put("awaited", b"1")
        self.stopped(process)
        self.assertNotIn("ERROR", process.output)

    def test_brokenPipe(self) -> None:
        """A client that disconnects in the middle of an answer does not affect others."""
        process = self.started()
        self.put("large", b"x" * 500_000)
        for _ in range(10):
            link = self.connect()
            link.sendall(get("/v1/kv/large?raw") * 10)
            link.close()
        self.assertEqual(self.value("large"), b"x" * 500_000)
        self.stopped(process)
        self.assertNotIn("Traceback", process.output)


class SupervisorTests(ProcessTestCase):
    """What a supervisor of the process can rely on."""

    def test_systemd(self) -> None:
        """systemd gets a notification when the server accepts requests, and when it stops (sd_notify(3))."""
        path = str(self.directory / "notify.sock")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as link:
            link.settimeout(DEADLINE_SECONDS)
            link.bind(path)
            process = self.run_agent("-config-file", self.configuration(), env={"NOTIFY_SOCKET": path})
            self.assertEqual(link.recv(1000), b"READY=1")
            self.assertIn(ESTABLISHED, process.wait_for(ESTABLISHED))
            self.stopped(process)
            self.assertEqual(link.recv(1000), b"STOPPING=1")

    def test_abstractNotifySocket(self) -> None:
        """The agent also sends C{READY=1} if C{NOTIFY_SOCKET} names an abstract Unix socket, which starts with C{@}."""
        name = f"txconsul-test-{os.getpid()}"
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as link:
            link.settimeout(DEADLINE_SECONDS)
            link.bind("\0" + name)
            self.run_agent("-config-file", self.configuration(), env={"NOTIFY_SOCKET": "@" + name})
            self.assertEqual(link.recv(1000), b"READY=1")

    def test_pidFile(self) -> None:
        """The file contains the process id while the agent runs, and is removed afterwards."""
        path = self.directory / "pid"
        process = self.started(pid_file=str(path))
        self.assertEqual(int(path.read_text()), process.popen.pid)
        self.stopped(process)
        self.assertFalse(path.exists())

    def test_openFiles(self) -> None:
        """At its start, the agent raises its soft limit of open files to the hard limit."""
        import resource

        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)

        def lower() -> None:
            resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))

        process = self.run_agent("-config-file", self.configuration(), preexec_fn=lower)
        process.wait_for(ESTABLISHED)
        limits = Path(f"/proc/{process.popen.pid}/limits").read_text()
        found = re.search(r"Max open files\s+(\d+)\s+(\d+)", limits)
        assert found is not None
        self.assertEqual(found[1], found[2])

    def test_statuses(self) -> None:
        """A configuration that cannot be used ends the start with status 1, and a message that names the key."""
        for change, words in (
            ({"ports": {"htttp": 1}}, "invalid config key ports.htttp"),
            ({"server": "yes"}, "server"),
            ({"performance": {"raft_multiplier": 20}}, "performance.raft_multiplier"),
            ({"bootstrap": True, "bootstrap_expect": 3}, "mutually exclusive"),
            ({"log_level": "loud"}, "loud"),
            ({"acl": {"enabled": True, "default_policy": "maybe"}}, "acl.default_policy"),
        ):
            process = self.run_agent("-config-file", self.configuration(**change))
            self.assertEqual(process.wait(), 1, process.output)
            self.assertIn(words, process.output)
            self.assertNotIn("Traceback", process.output)
            self.assertFalse(self.data.exists(), change)

    def test_unknownFlag(self) -> None:
        """An unknown flag ends the start with status 1, and a message that names it."""
        process = self.run_agent("-no-such-flag")
        self.assertEqual(process.wait(), 1)
        self.assertIn("no-such-flag", process.output)

    def test_missingFile(self) -> None:
        """A missing configuration file ends the start with status 1, and a message that names it."""
        process = self.run_agent("-config-file", str(self.directory / "absent.hcl"))
        self.assertEqual(process.wait(), 1)
        self.assertIn("absent.hcl", process.output)
        self.assertNotIn("Traceback", process.output)

    def test_addressInUse(self) -> None:
        """If an address is in use, the start ends with status 1, and the message names the address."""
        with socket.socket() as other:
            other.bind(("127.0.0.1", 0))
            other.listen()
            port = other.getsockname()[1]
            process = self.run_agent(
                "-config-file", self.configuration(addresses={"http": "127.0.0.1"}, ports={"http": port})
            )
            self.assertEqual(process.wait(), 1, process.output)
            self.assertIn(str(port), process.output)
            self.assertNotIn("Traceback", process.output)

    def test_socketWithoutDirectory(self) -> None:
        """A Unix socket that cannot be created ends the start with status 1, and a message that names its path."""
        path = str(self.directory / "absent" / "http.sock")
        process = self.run_agent("-config-file", self.configuration(addresses={"http": f"unix://{path}"}))
        self.assertEqual(process.wait(), 1, process.output)
        self.assertIn(path, process.output)
        self.assertNotIn("Traceback", process.output)

    def test_socketOfAKilledAgent(self) -> None:
        """The Unix socket of a killed agent is replaced, with the configured mode."""
        self.started().kill()
        self.assertTrue(os.path.exists(self.socket_path))
        self.started(unix_sockets={"mode": "600"})
        self.assertEqual(os.stat(self.socket_path).st_mode & 0o777, 0o600)


class LogTests(ProcessTestCase):
    """Logs on standard output and in files."""

    def test_text(self) -> None:
        """Each line of the text log has a UTC timestamp, a level in brackets and a module name before its message."""
        process = self.started()
        self.stopped(process)
        form = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z \[(DEBUG|INFO|WARN|ERROR)\] {1,2}[a-z.]+: .")
        for line in process.lines:
            self.assertRegex(line, form)

    def test_json(self) -> None:
        """
        With C{log_json}, each log line is a JSON object with the keys C{@level}, C{@message}, C{@module} and
        C{@timestamp}.
        """
        process = self.started(log_json=True)
        self.stopped(process)
        events = [json.loads(line) for line in process.lines]
        for event in events:
            self.assertEqual(set(event), {"@level", "@message", "@module", "@timestamp"})
        self.assertIn("agent", {event["@module"] for event in events})

    def test_levels(self) -> None:
        """Messages below the log level are not written. The letter case of level names does not matter."""
        for level, seen in (("WARN", {"WARN"}), ("err", set()), ("debug", {"INFO", "WARN"})):
            path = self.directory / f"notify.{level}"
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as link:
                link.settimeout(DEADLINE_SECONDS)
                link.bind(str(path))
                process = self.run_agent(
                    "-config-file", self.configuration(log_level=level), env={"NOTIFY_SOCKET": str(path)}
                )
                self.assertEqual(link.recv(100), b"READY=1")
            self.stopped(process)
            levels = {found[1] for line in process.lines if (found := re.search(r"\[([A-Z]+)\]", line))}
            self.assertEqual(levels - {"DEBUG"}, seen, process.output)

    def test_file(self) -> None:
        """A log file has the same lines as standard output."""
        path = self.directory / "agent.log"
        process = self.started(log_file=str(path))
        self.stopped(process)
        self.assertEqual(path.read_text().splitlines(), process.lines)


class ClockTests(ProcessTestCase):
    """Timers use monotonic time: they are on time even if the wall clock is set back an hour."""

    def setUp(self) -> None:
        """An agent whose wall clock can be set back."""
        super().setUp()
        self.flag = self.directory / "set-back"
        script = self.directory / "run.py"
        script.write_text(SET_BACK)
        configuration = self.configuration(session_ttl_min="1s")
        self.process = self.run_program(
            sys.executable, str(script), str(self.flag), "agent", "-config-file", configuration
        )
        self.wait_until_it_serves(self.process)

    def date(self) -> str:
        """The date header of the agent."""
        return self.ask("GET", "/v1/status/leader").headers["date"]

    def test_blockingQueries(self) -> None:
        """Blocking queries end after their wait time, both those from before the change of the clock and later ones."""
        index = self.ask("GET", "/v1/kv/?keys").headers["x-consul-index"]
        query = get(f"/v1/kv/awaited?index={index}&wait=1s")
        before, after = self.connect(), self.connect()
        began = time.monotonic()
        before.sendall(query)
        self.flag.touch()
        after.sendall(query)
        for link in (before, after):
            self.assertTrue(link.recv(1 << 16).startswith(b"HTTP/1.1 404 "))
        self.assertGreater(time.monotonic() - began, 0.9)

    def test_theWallClockIsSetBack(self) -> None:
        """
        The agent's C{Date} header goes back by about an hour when the test sets the clock back, which shows that the
        set-up of these tests works.
        """
        from email.utils import parsedate_to_datetime

        before = parsedate_to_datetime(self.date())
        self.flag.touch()
        # The date is made once a second; a blocking query of two waits until it is made anew.
        index = self.ask("GET", "/v1/kv/?keys").headers["x-consul-index"]
        self.ask("GET", f"/v1/kv/awaited?index={index}&wait=2s")
        self.assertGreater((before - parsedate_to_datetime(self.date())).total_seconds(), 3000)
        self.put("a", b"1")

    def test_sessions(self) -> None:
        """A session still expires after its TTL, and its lock is released, when the wall clock is set back an hour."""

        def acquire() -> str:
            """Return the session with the lock; none if it has expired before the second request."""
            session = self.ask("PUT", "/v1/session/create", json.dumps({"TTL": "1s", "LockDelay": "0s"})).json()["ID"]
            return session if self.ask("PUT", f"/v1/kv/lock?acquire={session}", b"x").body.strip() == b"true" else ""

        session = until(acquire, lambda: self.process.output)
        self.flag.touch()
        self.comes(lambda: "Session" in self.ask("GET", "/v1/kv/lock").json()[0], False)
        self.assertEqual(self.ask("GET", f"/v1/session/info/{session}").json(), [])
