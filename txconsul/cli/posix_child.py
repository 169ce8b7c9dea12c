"""
Child processes of C{lock} and C{watch} on Linux and macOS.

A child runs in a process group of its own. If the command is in the terminal's foreground, the child's group takes that
place while it runs, so that it can ask for a password and gets Ctrl-C.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from txconsul.children import CannotStartProgram, is_group_running, signal_group, start_program
from txconsul.cli.interrupts import END_SECONDS, KILL_SECONDS, POLL_SECONDS, Interrupted

assert sys.platform != "win32"

#: A shell script that ends a process group when its own standard input is closed.
_GUARD = 'read _; kill -TERM "-$0"; sleep 5; kill -KILL "-$0"'


def shell_words(words: Sequence[str], environment: Mapping[str, str]) -> Sequence[str]:
    """The command that runs C{words} as one line in the shell of the variable SHELL, or in C{/bin/sh}."""
    return [environment.get("SHELL") or "/bin/sh", "-c", " ".join(words)]


class Child:
    """
    A running child process.

    @ivar status: after its end, its exit status, or the negative number of the signal that ended it.
    """

    def __init__(self, words: Sequence[str], environment: Mapping[str, str], stdin: int | None) -> None:
        """
        @param stdin: as for C{subprocess}; None for the command's own standard input.
        @raise CannotStartProgram: there is no such program, or it is not executable.
        """
        self._process = start_program(words, environment, stdin=stdin)
        self._terminal = _Terminal(self._process.pid)
        self._guard: subprocess.Popen[bytes] | None = None
        if self._terminal.give_to_child():
            signal_group(self._process, signal.SIGCONT)  # it may have been stopped because it read from the terminal

    @property
    def status(self) -> int:
        """The exit status, or the negative number of the signal that ended the child."""
        return self._process.returncode or 0

    def guard(self) -> None:
        """Start a helper process that ends the child if this command is killed."""
        words = ["/bin/sh", "-c", _GUARD, str(self._process.pid)]
        nowhere = subprocess.DEVNULL
        with suppress(CannotStartProgram):  # the child runs already
            self._guard = start_program(words, stdin=subprocess.PIPE, stdout=nowhere, stderr=nowhere)

    def wait(self) -> int:
        """
        Wait for the end of the child. It cannot be suspended, since locks and watches continue.

        @return: L{status}.
        @raise Interrupted: the user pressed Ctrl-C, which is meant for the command too.
        """
        while os.WIFSTOPPED(state := os.waitpid(self._process.pid, os.WUNTRACED)[1]):
            if os.WSTOPSIG(state) in (signal.SIGTTIN, signal.SIGTTOU):
                while not self._terminal.give_to_child():
                    time.sleep(POLL_SECONDS)
            signal_group(self._process, signal.SIGCONT)
        self._process.returncode = os.waitstatus_to_exitcode(state)
        if self._terminal.take_back() and -self.status in (signal.SIGINT, signal.SIGQUIT):
            raise Interrupted(-self.status)
        self._stop_guard()
        return self.status

    def end(self, number: int) -> bool:
        """
        End the process group: with signals, and after L{END_SECONDS} with SIGKILL.

        @param number: the first signal.
        @return: whether all processes have ended.
        """
        for signal_number in dict.fromkeys((number, signal.SIGTERM, signal.SIGCONT)):
            signal_group(self._process, signal_number)
        gone = self._is_gone(END_SECONDS)
        if not gone:
            signal_group(self._process, signal.SIGKILL)
            gone = self._is_gone(KILL_SECONDS)
        self._terminal.take_back()
        self._stop_guard()
        return gone

    def wait_for_all(self) -> None:
        """Wait until all processes of the group have ended."""
        while not self._is_gone(KILL_SECONDS):
            pass

    def _is_gone(self, seconds: float) -> bool:
        """Wait at most C{seconds} for the child's process group to end, and return whether it has."""
        deadline = time.monotonic() + seconds
        while True:
            self._process.poll()
            if not is_group_running(self._process):
                return True
            if time.monotonic() > deadline:
                return False
            time.sleep(POLL_SECONDS)

    def _stop_guard(self) -> None:
        guard, self._guard = self._guard, None
        if guard is not None and guard.stdin is not None:
            signal_group(guard, signal.SIGKILL)
            guard.wait()
            guard.stdin.close()


class _Terminal:
    """The command's terminal, if any, and its foreground process group, which may read from it."""

    def __init__(self, group: int) -> None:
        self._group = group
        self._file: int | None = None

    def give_to_child(self) -> bool:
        """
        Put the child into the foreground.

        @return: false if the command itself is in the background.
        """
        if self._file is None:
            with suppress(OSError):
                self._file = os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY)
        return self._change_foreground(os.getpgrp(), self._group) or self._foreground_group() == self._group

    def take_back(self) -> bool:
        """
        Put the command into the foreground again.

        @return: whether the child was there.
        """
        was_in_foreground = self._change_foreground(self._group, os.getpgrp())
        if self._file is not None:
            os.close(self._file)
            self._file = None
        return was_in_foreground

    def _foreground_group(self) -> int:
        """The foreground process group; 0 without a terminal."""
        with suppress(OSError):
            return os.tcgetpgrp(self._file) if self._file is not None else 0
        return 0

    def _change_foreground(self, before: int, after: int) -> bool:
        if self._file is None or self._foreground_group() != before:
            return False
        # otherwise this signal would stop a command in the background
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTOU})
        try:
            os.tcsetpgrp(self._file, after)
        except OSError:  # the terminal is closed, or the child has ended
            return False
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        return True
