"""Commands on an imitation of Windows, against a real agent."""

import errno
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.real.process import DEADLINE_SECONDS, ROOT, Process, ProcessTestCase, environment, fetch, until
from tests.real.windows import imitation
from tests.real.windows.imitation import BREAK
from txconsul.cli import files, main
from txconsul.net.os_errors import system_error

_PYTHON = (sys.executable, imitation.__file__)
_COMMAND = (*_PYTHON, "from txconsul.__main__ import run; sys.exit(run())")
_NEEDS = "does not run on Windows: it needs Linux, macOS or WSL.\n"

#: Runs the command lines of its argument in one process, and prints status and output of each.
_SEVERAL = """
import io, json
from txconsul.cli.dispatch import dispatch
from txconsul.cli.transport import connect
results = []
for line in json.loads(sys.argv[1]):
    out = io.BytesIO()
    results.append([dispatch(line.split(), os.environ, sys.stdin.buffer, out, out, connect), out.getvalue().decode()])
print(json.dumps(results))
"""
#: Imports what a command, twist or pytest may import, and tries to make agents.
_IMPORTS = """
import importlib, pkgutil, twisted.plugins, txconsul
from txconsul.cli.command_table import COMMANDS
from txconsul.cli.dispatch import command_function
for row in COMMANDS.values():
    if row.target and row.on_windows:
        command_function(row)
for module in pkgutil.iter_modules(twisted.plugins.__path__):
    if module.name.startswith("txconsul"):
        importlib.import_module(f"twisted.plugins.{module.name}")
import txconsul.client, txconsul.testing.pytest_plugin
from twisted.application.twist._twist import Twist
for start in (
    lambda: txconsul.make_agent({}),
    lambda: Twist.main(["twist", "txconsul", "--help"]),
    lambda: Twist.main(["twist", "txconsul-gossip", "--help"]),
):
    try:
        start()
    except (ImportError, SystemExit) as error:
        print(error)
"""


def _is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


class CommandTests(ProcessTestCase):
    """Each command is a process without the modules and calls that Windows lacks."""

    def setUp(self) -> None:
        super().setUp()
        self.host, self.port = self.own_address()
        self.env = {"CONSUL_HTTP_ADDR": f"{self.host}:{self.port}", "SHELL": "", "COMSPEC": ""}

    def start_agent(self) -> None:
        """Start the agent that the commands use."""
        self.started(addresses={"http": self.host}, ports={"http": self.port})

    def start(self, *words: str, **env: str) -> Process:
        """Start a command."""
        return self.run_program(*_COMMAND, *words, env={**self.env, **env})

    def python(self, *arguments: str, stdin: bytes = b"") -> str:
        """Run Python code to its end, and return its output."""
        done = subprocess.run(
            [*_PYTHON, *arguments],
            input=stdin,
            capture_output=True,
            cwd=self.directory,
            env=environment(**self.env),
            timeout=DEADLINE_SECONDS,
        )
        self.assertEqual(done.returncode, 0, done.stderr.decode())
        return done.stdout.decode()

    def several(self, *lines: str, stdin: bytes = b"") -> list[list[object]]:
        """The status and output of each command line."""
        return json.loads(self.python(_SEVERAL, json.dumps(lines), stdin=stdin))

    def holder(self) -> str:
        """The session that holds the lock; empty for none."""
        answer = fetch(self.host, self.port, "GET", "/v1/kv/job/.lock")
        return answer.json()[0].get("Session", "") if answer.status == 200 else ""

    def test_imports(self) -> None:
        """Commands, the client and the plugins of Twisted and pytest can be imported. Agents say what they need."""
        expected = [f"{what} {_NEEDS}" for what in ("An agent", "twist txconsul", "twist txconsul-gossip")]
        self.assertEqual(self.python(_IMPORTS), "".join(expected))

    def test_refused(self) -> None:
        """
        On Windows, each command that cannot work there ends with status 1 and a single line that gives the reason.
        """
        names = ["agent", "validate", "plugins", "connect proxy", "connect envoy pipe-bootstrap"]
        names.append("operator raft recover")
        others = {
            "connect envoy -sidecar-for=web": "use -bootstrap",
            "connect redirect-traffic": "needs Linux",
            f"kv get -http-addr=unix://{self.socket_path} a": "no Unix sockets on Windows",
        }
        results = self.several(*names, *others)
        self.assertEqual(results[: len(names)], [[1, f"txconsul {name} {_NEEDS}"] for name in names])
        for (status, output), text in zip(results[len(names) :], others.values(), strict=True):
            self.assertEqual((status, str(output).count("\n")), (1, 1), output)
            self.assertIn(text, output)

    def test_commands(self) -> None:
        """Commands work that read and write files, start programs, or import more while they run."""
        self.start_agent()
        (self.directory / "web.hcl").write_text('service { name = "web" port = 80 connect { sidecar_service {} } }')
        (self.directory / "entry.hcl").write_text('Kind = "service-defaults"\nName = "web"')
        expected = {
            "kv import -": "Imported: a",
            "kv get a": "ü\r\n\x1a\n",
            "members": "alive",
            "services register web.hcl": "Registered service: web",
            "config write entry.hcl": "Config entry written",
            "export -set=a deploy": "1 object",
            "apply -adopt deploy": "adopt service-defaults web",
            "connect envoy -bootstrap -sidecar-for=web -grpc-addr=127.0.0.1:8502": "web-sidecar-proxy",
            "snapshot save a.snap": "Saved and verified",
            "snapshot inspect a.snap": "KVS",
            "snapshot decode a.snap": '"KVS"',
            "tls ca create": "consul-agent-ca-key.pem",
            "tls cert create -server": "dc1-server-consul-0.pem",
            "watch -type=key -key=a -cursor-file=cursor": '"Key": "a"',
            "top -once -interval=1s": "requests/s",
            "lock -child-exit-code -shell=false job true": "",
            "lock -n=2 -child-exit-code jobs echo $CONSUL_LOCK_HELD > held": "",
        }
        failing = ("lock -child-exit-code job exit 3", "lock -child-exit-code -shell=false job no-such-program")
        *results, failed, missing = self.several(*expected, *failing, stdin=b'[{"key": "a", "value": "w7wNCho="}]')
        for (line, text), (status, output) in zip(expected.items(), results, strict=True):
            self.assertEqual(status, 0, f"{line}: {output}")
            self.assertIn(text, output)
        self.assertEqual((self.directory / "held").read_text(), "true\n")
        self.assertEqual(failed, [2, "Error running handler: exit status 3\n"])
        self.assertEqual(missing[0], 2)
        self.assertIn("not found in %PATH%", missing[1])

    def test_clientExample(self) -> None:
        """The client's first example prints what its comments say, with the plain Python and with the imitation."""
        if not (page := ROOT / "docs" / "client.md").is_file():
            raise SkipTest("docs/client.md is missing beside these tests")
        (code,) = re.findall(r"```python\n(.*?)```", page.read_text().partition("\n## ")[0], re.DOTALL)
        printed = re.findall(r"print\(.*\)  # (.*)", code)
        self.start_agent()
        self.comes(lambda: len(fetch(self.host, self.port, "GET", "/v1/health/service/consul?passing").json()), 1)
        for python in ((sys.executable, "-c"), _PYTHON):
            program = self.run_program(*python, code, env=self.env)
            self.assertEqual((program.wait(), program.lines), (0, printed), program.output)

    def test_watch(self) -> None:
        """The program gets each value. Ctrl-C ends the command, although no signal interrupts its blocking query."""
        self.start_agent()
        watch = self.start("watch", "-type=key", "-key=a", "-cursor-file=cursor", "cat")
        watch.wait_for("null")
        cursor = self.directory / "cursor"
        until(cursor.exists, lambda: watch.output)
        first = cursor.read_text()
        fetch(self.host, self.port, "PUT", "/v1/kv/a", "one")
        watch.wait_for("b25l")
        until(lambda: cursor.read_text() != first, lambda: watch.output)
        watch.signal(signal.SIGINT)
        self.assertEqual(watch.wait(), 0, watch.output)

    def lock(self, script: str, **env: str) -> tuple[Process, int]:
        """Start C{lock} with a program that has a child process; return that one's ID, too."""
        lock = self.start("lock", "job", f"{script}; sh -c 'echo child $$ runs; exec sleep 600' & wait", **env)
        lock.wait_for(r"child \d+ runs")
        return lock, int(lock.output.split()[1])

    def test_lock(self) -> None:
        """The program and its child processes end with the lock, and with the command."""
        self.start_agent()
        for number in (signal.SIGINT, BREAK):
            lock, child = self.lock("trap 'echo asked to end; exit' USR1")
            lock.signal(number)
            self.assertEqual(lock.wait(), 0, lock.output)
            self.assertIn("asked to end", lock.output)
            self.assertEqual((_is_running(child), self.holder()), (False, ""))

        lock, child = self.lock("trap '' USR1", NO_CONSOLE="1")
        session = self.holder()
        fetch(self.host, self.port, "PUT", f"/v1/kv/job/.lock?release={session}&flags=3304740253564472344")
        lock.wait()
        self.assertFalse(_is_running(child), lock.output)

        lock, child = self.lock("true", GUARD_FILE="guarded")
        until((self.directory / "guarded").exists, lambda: lock.output)
        lock.signal(signal.SIGKILL)
        until(lambda: not _is_running(child), lambda: "the program has outlived the command")


class ErrorTests(SynchronousTestCase):
    """Errors that only Windows has."""

    def test_replaceOpenFile(self) -> None:
        """Replacing a file is tried again while another program has it open, but not for ever."""
        busy = PermissionError(errno.EACCES, "Access is denied")
        with patch.object(files, "sys", platform="win32"), patch.object(files, "time") as time:
            with patch("os.replace", side_effect=[busy, busy, None]) as replace:
                files.replace_file("a", "b")
            self.assertEqual((replace.call_count, time.sleep.call_count), (3, 2))
            with patch("os.replace", side_effect=busy):
                self.assertRaises(PermissionError, files.replace_file, "a", "b")

    def test_seekablePipe(self) -> None:
        """C{is_seekable} is false for a pipe, even if its C{seekable} method returns true."""
        reader, writer = os.pipe()
        os.close(writer)
        with open(reader, "rb") as pipe, patch.object(pipe, "seekable", return_value=True):
            self.assertFalse(files.is_seekable(pipe))

    def test_closedPipe(self) -> None:
        """An C{OSError} with C{EINVAL} is taken for a closed pipe on Windows, but not on other systems."""
        error = OSError(errno.EINVAL, "Invalid argument")
        self.assertFalse(main._is_closed_pipe(error))
        with patch.object(main, "sys", platform="win32"):
            self.assertTrue(main._is_closed_pipe(error))

    def test_socketError(self) -> None:
        """For a socket error with a Windows error code, L{system_error} returns the error's own message."""
        error = OSError(10061, "No connection could be made")
        error.winerror = 10061
        self.assertEqual(system_error(error), "No connection could be made")
