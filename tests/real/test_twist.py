"""
C{twist txconsul}, as the README's first command runs it.
"""

import contextlib
import json
import os
import shutil
import signal
import sys
from pathlib import Path

from tests.real.process import ROOT, TWIST, TWISTD, Process, ProcessTestCase, until


class TwistTests(ProcessTestCase):
    """The agent under Twisted's own runner."""

    def twist(self, *arguments: str) -> Process:
        """The plugin with these arguments, in a directory of its own."""
        return self.run_program(*TWIST, "txconsul", *arguments)

    def listening(self) -> str:
        """The flag for the test's Unix socket, without other ports."""
        places = f'bind_addr = "{self.bind_host}" addresses {{ http = "unix://{self.socket_path}" }}'
        return f"-hcl={places} ports {{ dns = -1, grpc = -1 }}"

    def test_firstCommand(self) -> None:
        """A server elects itself, keeps its data in ./txconsul-data, and has it after a SIGKILL."""
        for stop in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT):
            process = self.twist("--server", "--dc", "dc1", self.listening())
            self.wait_until_it_serves(process)
            self.put(f"key/{stop}", "kept")
            self.assertEqual(self.ask("GET", "/v1/agent/self").json()["Config"]["Datacenter"], "dc1")
            process.signal(stop)
            process.wait()
            self.assertNotIn("Traceback", process.output)
        self.assertTrue((self.directory / "txconsul-data" / "raft" / "vote").is_file())
        process = self.twist("--server", self.listening())
        self.wait_until_it_serves(process)
        self.assertEqual(len(self.ask("GET", "/v1/kv/?keys").json()), 3)

    def test_cleanStop(self) -> None:
        """
        An agent under C{twist} reloads at SIGHUP. At SIGTERM or SIGINT it stops with status 0 and removes its socket.
        """
        for stop in (signal.SIGTERM, signal.SIGINT):
            process = self.twist("--server", self.listening())
            self.wait_until_it_serves(process)
            process.signal(signal.SIGHUP)
            process.wait_for("The configuration was read again")
            process.signal(stop)
            self.assertEqual(process.wait(), 0, process.output)
            self.assertIn("Stopped", process.output)
            self.assertFalse(os.path.exists(self.socket_path))

    def test_blockedLog(self) -> None:
        """The agent serves although twist's log, or C{log_file}, is a full pipe."""
        pipe = self.directory / "pipe.log"
        os.mkfifo(pipe)
        descriptor = os.open(pipe, os.O_RDWR | os.O_NONBLOCK)
        self.addCleanup(os.close, descriptor)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(descriptor, bytes(4096))
        for of_twist, of_agent in ((pipe, "/dev/stdout"), ("-", pipe)):
            flags = ("--dev", self.listening(), f"-log-file={of_agent}")
            process = self.run_program(*TWIST, "--log-format=text", f"--log-file={of_twist}", "txconsul", *flags)
            self.wait_until_it_serves(process)
            self.put("a", "1")
            process.kill()

    def test_twistd(self) -> None:
        """Under C{twistd}, the log has the agent's format and level. An option of twistd that prevents it is named."""
        twistd = (*TWISTD, "-n", "--pidfile=")
        flags = ("txconsul", "--server", self.listening(), "-log-json")
        for level, has_info in (("info", True), ("warn", False)):
            path = self.directory / f"{level}.log"
            process = self.run_program(*twistd, f"--logfile={path}", *flags, f"-log-level={level}")
            until(lambda: self.ask("GET", "/v1/status/leader").json(), lambda: "no leader")
            process.signal(signal.SIGTERM)
            process.wait()
            levels = {json.loads(line)["@level"] for line in path.read_text().splitlines()}
            self.assertEqual("info" in levels, has_info)
        observer = "import sys, twisted.logger\nmake = lambda: twisted.logger.textFileLogObserver(sys.stdout)\n"
        (self.directory / "own_log.py").write_text(observer)
        process = self.run_program(*twistd, "--logger=own_log.make", *flags)
        process.wait_for("-log-json have no effect on the observer of twistd's option --logger")

    def test_unwritablePluginCache(self) -> None:
        """If Twisted cannot write its plugin cache, the agent starts, and its log has no message about the cache."""
        (self.directory / "twisted/plugins/dropin.cache").mkdir(parents=True)  # not even root can replace this
        (self.directory / "twisted/plugins/empty.py").touch()
        process = self.run_program(*TWISTD, "-n", "txconsul", "--dev", self.listening())
        self.wait_until_it_serves(process)
        self.assertTrue(list(self.directory.glob("twisted/plugins/*dropin.cache.new")), "Twisted has not tried it")
        self.assertNotIn("plugin cache", process.output)

    def test_daemon(self) -> None:
        """C{twistd} forks after it has opened the log. The log and the threads for the disk work afterwards."""
        flags = ("--server", self.listening(), "-hcl=telemetry { enable_host_metrics = true }")
        self.assertEqual(self.run_program(*TWISTD, "txconsul", *flags).wait(), 0)
        pid_file = self.directory / "twistd.pid"
        pid = until(lambda: int(pid_file.read_text()), lambda: "no process ID")

        def kill() -> None:
            if pid_file.exists():
                os.kill(pid, signal.SIGKILL)

        self.addCleanup(kill)
        until(lambda: self.ask("GET", "/v1/status/leader").json(), lambda: "no leader")
        os.kill(pid, signal.SIGTERM)
        until(lambda: not pid_file.exists(), lambda: "the daemon does not stop")
        self.assertIn("agent: Stopped", (self.directory / "twistd.log").read_text())

    def test_badConfiguration(self) -> None:
        """
        C{twist txconsul} ends with status 64 for an unknown flag and with status 1 for an invalid configuration, each
        time with a short message that names the cause.
        """
        path = self.directory / "bad.json"
        path.write_text(json.dumps({"server": True, "ports": {"htttp": 1}}))
        for arguments, status, words in (
            (["--server", "--no-such-flag"], 64, "no-such-flag"),
            (["--server", "-config-file", str(path)], 1, "invalid config key ports.htttp"),
            (["--server", "-config-file", str(self.directory / "absent.json")], 1, "absent.json"),
            (["--server", "-bind", "not an address"], 1, "bind_addr"),
        ):
            process = self.twist(*arguments)
            self.assertEqual(process.wait(), status, process.output)
            self.assertIn(words, process.output)
            self.assertLess(len(process.lines), 10, "the message scrolls away")

    def test_help(self) -> None:
        """C{--help} lists the flags."""
        process = self.twist("--help")
        self.assertEqual(process.wait(), 0)
        self.assertIn("-bootstrap-expect", process.output)

    def test_logFormat(self) -> None:
        """A pipe gets the agent's text lines, unless a format is asked for."""
        for of_twist, of_agent, line in (
            ((), (), r"\d{4}-\S+Z \[INFO\]  agent\S*: Starting txconsul"),
            ((), ("--log-json",), r'"@message": ?"Starting txconsul'),
            (("--log-format", "json"), (), r'\x1e\{.*"log_format": "Starting txconsul'),
            (("--log-format=text",), (), r"#info\] Starting txconsul"),
        ):
            process = self.run_program(*TWIST, *of_twist, "txconsul", "--dev", *of_agent, self.listening())
            process.wait_for("Starting txconsul")
            process.kill()
            self.assertRegex(process.output, line)

    def test_logLevel(self) -> None:
        """The agent's level applies, unless C{twist} has its own."""
        for of_twist, has_info in (((), False), (("--log-level=info",), True)):
            process = self.run_program(*TWIST, *of_twist, "txconsul", "--dev", "--log-level=error", self.listening())
            self.comes(lambda: self.ask("PUT", "/v1/kv/a", "1").status, 200)
            self.stopped(process)
            self.assertEqual("Starting txconsul" in process.output, has_info, process.output)

    def test_inMemory(self) -> None:
        """C{--dev} keeps nothing on disk."""
        process = self.twist("--dev", self.listening())
        self.wait_until_it_serves(process)
        self.put("a", "1")
        self.stopped(process)
        self.assertFalse((self.directory / "txconsul-data").exists())

    def test_damagedData(self) -> None:
        """With a truncated vote file, C{twist txconsul} ends with status 1 and names the file."""
        process = self.twist("--server", self.listening())
        self.wait_until_it_serves(process)
        process.kill()
        vote = self.directory / "txconsul-data" / "raft" / "vote"
        vote.write_bytes(vote.read_bytes()[:100])
        process = self.twist("--server", self.listening())
        self.assertEqual(process.wait(), 1, process.output)
        self.assertIn("txconsul-data/raft/vote", process.output)
        self.assertNotIn("Traceback", process.output)

    def test_otherReactors(self) -> None:
        """The agent serves writes and reads under each of the reactors epoll, poll, select and asyncio."""
        for reactor in ("epoll", "poll", "select", "asyncio"):
            process = self.run_program(
                *TWIST, "--log-format=text", f"--reactor={reactor}", "txconsul", "--server", self.listening()
            )
            self.wait_until_it_serves(process)
            self.put(f"by/{reactor}", "1")
            self.assertEqual(self.value(f"by/{reactor}"), b"1")
            self.stopped(process)


class PluginTests(ProcessTestCase):
    """The plugin file, which C{twist} reads at every run."""

    def test_importsNothingOfOurs(self) -> None:
        """The plugin file imports nothing of txconsul, so that other users of twist do not pay for us."""
        code = (
            "import sys, runpy; runpy.run_path(sys.argv[1]); "
            "print([name for name in sys.modules if name.startswith('txconsul')])"
        )
        path = ROOT / "twisted" / "plugins" / "txconsul_plugin.py"
        process = self.run_program(sys.executable, "-c", code, str(path))
        self.assertEqual(process.wait(), 0, process.output)
        self.assertEqual(process.lines, ["[]"])

    def test_isListed(self) -> None:
        """The installed C{twist} lists the plugin."""
        twist = shutil.which("twist", path=str(Path(sys.executable).parent))
        arguments = (twist, "--help") if twist else (*TWIST, "--help")
        process = self.run_program(*arguments)
        self.assertEqual(process.wait(), 0, process.output)
        self.assertRegex(process.output, r"txconsul +Run a txconsul agent")
