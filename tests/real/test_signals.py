"""Each signal that Consul handles, at each phase, under each program that runs an agent; and the exit."""

import contextlib
import os
import signal
import subprocess
import sys

from tests.real.process import AGENT, DEADLINE_SECONDS, TWIST, TWISTD, ProcessTestCase, environment, until

PROGRAMS = (
    ("from txconsul.__main__ import run; raise SystemExit(run())", "agent"),
    (TWIST[2], "txconsul"),
    (TWISTD[2], "-n", "--pidfile=", "txconsul"),
)
HARMLESS = signal.SIGHUP, signal.SIGUSR1, signal.SIGPIPE
#: The process sends itself signals when it first reads its configuration.
AT_START = """
import signal, sys
numbers = {}
def on_event(name, arguments):
    while name == "open" and str(arguments[0]).endswith("agent.json") and numbers:
        signal.raise_signal(numbers.pop())
sys.addaudithook(on_event)
"""


class SignalTests(ProcessTestCase):
    def run_after(self, code, program):
        return self.run_program(
            sys.executable, "-c", code + program[0], *program[1:], "-config-file", self.configuration()
        )

    def test_harmless(self):
        """
        SIGHUP reloads the configuration and SIGUSR1 prints the metrics, both during the start and later. Neither these
        nor SIGPIPE stop the agent or disturb its stop at SIGTERM.
        """
        for program in PROGRAMS:
            process = self.run_after(AT_START.format([*map(int, HARMLESS)]), program)
            self.wait_until_it_serves(process)
            for times in (1, 2):
                process.wait_for("The configuration was read again", times=times)
                process.wait_for(r"\[G\] 'consul\.\S*runtime\.alloc_bytes': \d", times=times)
                for number in HARMLESS if times == 1 else (signal.SIGTERM, *HARMLESS):
                    process.signal(number)
            self.assertEqual(process.wait(), 0, process.output)
            self.assertNotIn("Traceback", process.output)

    def test_stopDuringStart(self):
        """
        SIGTERM or SIGINT while the configuration is being read ends the process before it creates its Raft directory.
        """
        for program in PROGRAMS:
            for number in (signal.SIGTERM, signal.SIGINT):
                self.run_after(AT_START.format([int(number)]), program).wait()
                self.assertFalse((self.data / "raft").exists())

    def test_rotation(self):
        """SIGUSR1 still rotates the log of twistd."""
        process = self.run_after("", (*PROGRAMS[2][:-1], "--logfile=own.log", "txconsul"))
        until(lambda: self.ask("GET", "/v1/status/leader").json(), lambda: "no leader")
        process.signal(signal.SIGUSR1)
        process.wait_for(r"\[G\]")
        self.stopped(process)
        self.assertTrue((self.directory / "own.log.1").exists())

    def test_hangingThread(self):
        """An agent with a thread that never ends still exits after SIGTERM, with status 1."""
        code = "import threading, txconsul.system.process.own_process as own; own.EXIT_SECONDS = 2\n"
        code += "threading.Thread(target=threading.Event().wait).start()\n"
        for program in PROGRAMS[:2]:
            process = self.run_after(code, program)
            self.wait_until_it_serves(process)
            process.signal(signal.SIGTERM)
            self.assertEqual(process.wait(), 1)

    def test_blockedOutput(self):
        """An agent exits normally although nobody reads its output."""
        unread, pipe = os.pipe()
        for descriptor in (unread, pipe):
            self.addCleanup(os.close, descriptor)
        os.set_blocking(pipe, False)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(pipe, bytes(4096))
        os.set_blocking(pipe, True)
        command = *AGENT, "-config-file", self.configuration()
        process = subprocess.Popen(command, stdout=pipe, env=environment(PYTHONUNBUFFERED=""))
        self.addCleanup(process.kill)
        until(lambda: self.ask("GET", "/v1/status/leader").json(), lambda: "no leader")
        process.terminate()
        self.assertEqual(process.wait(DEADLINE_SECONDS), 0)
