"""An interactive shell on a pseudo-terminal, which is independent of the terminal and the signals of the tests."""

import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from tests.waiting import DEADLINE_SECONDS

CTRL_C, CTRL_Z = "\x03", "\x1a"

_LOGIN = """
import os, signal, sys
os.login_tty(0)
for name in "INT QUIT HUP PIPE TSTP TTIN TTOU".split():
    signal.signal(getattr(signal, "SIG" + name), signal.SIG_DFL)
signal.pthread_sigmask(signal.SIG_SETMASK, ())
os.execvp(sys.argv[1], sys.argv[1:])
"""


class InteractiveShell:
    """A shell in a session of its own. @ivar output: what the terminal has shown so far."""

    def __init__(self, words: Sequence[str], directory: Path, environment: Mapping[str, str]) -> None:
        self.output = ""
        self._file, other = os.openpty()
        variables = {**environment, "PS1": "ready> ", "HISTFILE": "", "LC_ALL": "C"}
        login = [sys.executable, "-S", "-c", _LOGIN, *words]
        self._process = subprocess.Popen(login, stdin=other, cwd=directory, env=variables)
        os.close(other)

    def type(self, keys: str) -> None:
        """Press some keys."""
        os.write(self._file, keys.encode())

    def wait_for(self, text: str, times: int = 1) -> None:
        """Read until the terminal has shown a text so many times."""
        poller = select.poll()
        poller.register(self._file, select.POLLIN)
        while self.output.count(text) < times:
            assert poller.poll(DEADLINE_SECONDS * 1000), f"no {text!r} on the terminal:\n{self.output}"
            self.output += os.read(self._file, 65536).decode(errors="replace")

    def foreground_group(self) -> int:
        """Return the process group that has the terminal."""
        return os.tcgetpgrp(self._file)

    def waits_for_input(self, path: Path) -> bool:
        """Return whether a process of the shell's session sleeps with this file as its standard input."""
        for pid in self._processes():
            with suppress(OSError):
                if path.samefile(f"/proc/{pid}/fd/0") and "State:\tS" in Path(f"/proc/{pid}/status").read_text():
                    return True
        return False

    def close(self) -> None:
        """Kill all processes of the shell's session."""
        for pid in self._processes():
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        os.close(self._file)
        self._process.kill()
        self._process.wait()

    def _processes(self) -> Iterator[int]:
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with suppress(OSError):
                if os.getsid(pid) == self._process.pid:
                    yield pid
