"""
Child processes of C{lock} and C{watch} on Windows. L{txconsul.cli.posix_child} describes the methods.

A job object takes the place of the process group, and Ctrl-Break that of the signals to end.
"""

from __future__ import annotations

import ntpath
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from txconsul.cli.interrupts import END_SECONDS, KILL_SECONDS, POLL_SECONDS
from txconsul.cli.windows import api
from txconsul.language.go.quote import quote
from txconsul.net.os_errors import system_error
from txconsul.system.process.child_processes import CannotStartProgram

assert sys.platform == "win32" or not TYPE_CHECKING  # mypy skips the rest for other systems

#: CREATE_SUSPENDED and CREATE_NEW_PROCESS_GROUP.
_CREATION_FLAGS = 0x0004 | 0x0200


def shell_words(words: Sequence[str], environment: Mapping[str, str]) -> Sequence[str]:
    """
    The command that runs C{words} as one line in the shell of the variable SHELL, or in C{cmd.exe}.

    @return: for C{cmd.exe} a whole command line, since it does not understand how C{subprocess} quotes arguments.
    """
    line = " ".join(words)
    shell = environment.get("SHELL") or environment.get("COMSPEC") or "cmd.exe"
    if ntpath.basename(shell).lower() in ("cmd", "cmd.exe"):
        return f'"{shell}" /d /s /c "{line}"'
    return [shell, "-c", line]  # PowerShell and bash


class WindowsChild:
    """A running child process."""

    def __init__(self, words: Sequence[str], environment: Mapping[str, str], stdin: int | None) -> None:
        program = words if isinstance(words, str) else words[0]
        if not isinstance(words, str):  # by itself, Windows would not find scripts such as NAME.cmd
            words = [shutil.which(program, path=environment.get("PATH")) or program, *words[1:]]
        try:
            self._job = api.JobObject()
            self._process = subprocess.Popen(words, env=environment, stdin=stdin, creationflags=_CREATION_FLAGS)
        except FileNotFoundError as error:
            raise CannotStartProgram(f"exec: {quote(program)}: executable file not found in %PATH%") from error
        except OSError as error:
            raise CannotStartProgram(f"fork/exec {program}: {system_error(error)}") from error
        try:
            self._job.add_and_resume(self._process.pid)
        except OSError as error:  # it must not run if it cannot be ended
            self._process.kill()
            self._process.wait()
            raise CannotStartProgram(f"cannot run {program} in a job object: {system_error(error)}") from error
        self._is_closed = False

    @property
    def status(self) -> int:
        """The exit status."""
        return self._process.returncode or 0

    def guard(self) -> None:
        """Let Windows kill the child if this command is killed."""
        with suppress(OSError):  # the child runs already
            self._job.kill_on_close(True)

    def wait(self) -> int:
        """Wait for the end of the child, in steps: no signal interrupts a wait for a process."""
        while self._process.poll() is None:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(POLL_SECONDS)
        self._close()
        return self.status

    def end(self, number: int, lost: threading.Event | None = None) -> bool:
        """End all processes: with Ctrl-Break, and by force after L{END_SECONDS} or if that cannot be sent."""
        if self._is_gone(0) or (api.send_ctrl_break(self._process.pid) and self._is_gone(END_SECONDS)):
            return True
        with suppress(OSError):
            self._job.kill()
        return self._is_gone(KILL_SECONDS)

    def wait_for_all(self) -> None:
        """Wait until all processes have ended."""
        while not self._is_gone(KILL_SECONDS):
            pass

    def release_terminal(self) -> None:
        """Do nothing, since all processes of a console can use it."""

    def _is_gone(self, seconds: float) -> bool:
        deadline = time.monotonic() + seconds
        while not self._is_closed and self._job.is_running():
            if time.monotonic() >= deadline:
                return False
            time.sleep(POLL_SECONDS)
        self._process.wait()
        self._close()
        return True

    def _close(self) -> None:
        """Release the job. What the program has left in the background continues."""
        if not self._is_closed:
            self._is_closed = True
            with suppress(OSError):
                self._job.kill_on_close(False)
            self._job.close()
