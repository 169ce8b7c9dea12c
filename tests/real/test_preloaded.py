"""Agents that are forked by a background process which has loaded their modules (C{TXCONSUL_KEEP_LOADED})."""

import os
import signal
import sys
from pathlib import Path

from tests.real.process import Process, ProcessTestCase, until
from txconsul.testing.preloaded import VARIABLE


def parent(pid: int) -> int:
    """The parent of a process."""
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def runs(pid: int) -> bool:
    """Whether a process is there, and has not ended."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


class PreloadedTests(ProcessTestCase):
    """Real commands, with a real background process."""

    def start(self) -> tuple[Process, int]:
        """Start a command at a new address. Return it once its agent leads, with the agent's process number."""
        self.bind_host = self.own_address()[0]
        self.socket_path = str(self.directory / f"{self.bind_host}.sock")
        number = self.directory / f"{self.bind_host}.pid"
        file = self.configuration(data_dir="", pid_file=str(number))
        # umask makes it a process of its own, not one that the tests fork
        process = self.run_agent("-dev", "-config-file", file, env={VARIABLE: "1"}, umask=0o27)
        self.wait_until_it_serves(process)
        return process, int(number.read_text())

    def test_forked(self) -> None:
        """
        With C{TXCONSUL_KEEP_LOADED}, two commands get separate agents forked from one background process. Each agent
        has its command's umask and output, and ends with its command; the background process ends after the last agent.
        """
        first, agent = self.start()
        background = parent(parent(agent))
        self.assertNotEqual(agent, first.popen.pid)
        files = until(lambda: [os.readlink(file) for file in Path(f"/proc/{background}/fd").iterdir()], str)
        self.assertNotIn("anon_inode:[eventpoll]", files, "agents would get each other's events")
        self.assertIn("Umask:\t0027", Path(f"/proc/{agent}/status").read_text())
        self.put("a", "1")
        second, agent = self.start()  # while the first runs: without an agent, the background process soon ends
        self.assertEqual(parent(parent(agent)), background)
        self.assertIsNone(self.value("a"))
        self.stopped(first)
        self.assertIn("Stopped", first.output)
        os.kill(second.popen.pid, signal.SIGKILL)
        self.comes(lambda: runs(agent), False)
        self.comes(lambda: runs(background), False)

    def test_killed_at_once(self) -> None:
        """The agent of a killed command ends even if the process that supervises it gets no CPU time."""
        command, agent = self.start()
        supervisor = parent(agent)
        os.kill(supervisor, signal.SIGSTOP)
        self.addCleanup(os.kill, supervisor, signal.SIGCONT)
        os.kill(command.popen.pid, signal.SIGKILL)
        self.comes(lambda: runs(agent), False)

    def test_modules_of_project(self) -> None:
        """A file in the working directory does not replace a module of the background process."""
        (self.directory / "http.py").touch()
        file = self.configuration(data_dir="")
        program = sys.executable, "-P", "-m", "txconsul", "agent", "-dev", "-config-file", file
        self.wait_until_it_serves(self.run_program(*program, env={VARIABLE: "1"}, umask=0o27))

    def test_invalid(self) -> None:
        """
        A value of C{TXCONSUL_KEEP_LOADED} that is not a number ends the command with status 1 and a message that names
        the variable.
        """
        process = self.run_agent("-dev", env={VARIABLE: "1m"}, umask=0o27)
        self.assertEqual(process.wait(), 1)
        self.assertEqual(process.output, f"==> {VARIABLE} must be a number of seconds, not '1m'")
