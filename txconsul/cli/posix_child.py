"""
Child processes of C{lock} and C{watch} on Linux and macOS.

A child runs in a process group of its own, and inherits the descriptors of the command's caller.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from txconsul.cli import posix_terminal
from txconsul.cli.interrupts import END_SECONDS, KILL_SECONDS, POLL_SECONDS, Interrupted
from txconsul.system.process.child_processes import CannotStartProgram, is_group_running, signal_group, start_program

assert sys.platform != "win32"

#: A shell script that ends a process group when its own standard input is closed.
_GUARD = 'read _; kill -TERM "-$0"; sleep 5; kill -KILL "-$0"'


def shell_words(words: Sequence[str], environment: Mapping[str, str]) -> Sequence[str]:
    """The command that runs C{words} as one line in the shell of the variable SHELL, or in C{/bin/sh}."""
    return [environment.get("SHELL") or "/bin/sh", "-c", " ".join(words)]


class Child:
    """
    A running child process. Call L{release_terminal} after its end.

    @ivar status: after its end, its exit status, or the negative number of the signal that ended it.
    """

    def __init__(self, words: Sequence[str], environment: Mapping[str, str], stdin: int | None) -> None:
        """
        @param stdin: as for C{subprocess}; None for the command's own standard input.
        @raise CannotStartProgram: there is no such program, or it is not executable.
        """
        self._guard: subprocess.Popen[bytes] | None = None
        self._terminal = posix_terminal.SharedTerminal()
        try:
            self._process = start_program(words, environment, stdin=stdin, close_fds=False)
        except CannotStartProgram:
            self._terminal.close()
            raise
        self._terminal.share_with(self._process)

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
        terminal = self._terminal
        while self._process.returncode is None and not terminal.key_signal:
            if terminal.exists:
                time.sleep(POLL_SECONDS)
            terminal.poll(posix_terminal.poll_stop_signal(self._process, os.WNOHANG if terminal.exists else 0))
        if number := self._key_signal():
            signal.raise_signal(number)  # after this one, the command's handler ignores further signals
            raise Interrupted(number)
        self._stop_guard()
        return self.status

    def end(self, number: int, lost: threading.Event | None = None) -> bool:
        """
        End the process group: with SIGTERM, and after L{END_SECONDS} with SIGKILL.

        @param number: the first signal. After Ctrl-C, SIGTERM waits for L{END_SECONDS} too, since it would cut the
            program's cleanup short.
        @param lost: is set when the program's lock is lost, which ends that wait.
        @return: whether all processes have ended.
        """
        self._terminal.stop_observing()
        if number == signal.SIGINT and self._terminal.exists:
            if not self._key_signal():  # a second one would interrupt the cleanup too
                signal_group(self._process, number)
            signal_group(self._process, signal.SIGCONT)
            if self._is_gone(END_SECONDS, lost):
                self._stop_guard()
                return True
            number = signal.SIGTERM
        for signal_number in dict.fromkeys((number, signal.SIGTERM, signal.SIGCONT)):
            signal_group(self._process, signal_number)
        gone = self._is_gone(END_SECONDS)
        if not gone:
            signal_group(self._process, signal.SIGKILL)
            gone = self._is_gone(KILL_SECONDS)
        self._stop_guard()
        return gone

    def wait_for_all(self) -> None:
        """Wait until all processes of the group have ended."""
        while not self._is_gone(KILL_SECONDS):
            pass

    def release_terminal(self) -> None:
        """Give the terminal back to the command's caller, and pass on a Ctrl-C that only the child has got."""
        self._terminal.close()

    def _key_signal(self) -> int:
        """Return the signal that the child's group has got from a key of the terminal, or 0."""
        number = self._terminal.key_signal or (-self.status if self._terminal.is_with_child else 0)
        return number if number in posix_terminal.KEY_SIGNALS else 0

    def _is_gone(self, seconds: float, until: threading.Event | None = None) -> bool:
        """Wait for the child's process group to end, at most C{seconds} or until an event. Return whether it has."""
        deadline = time.monotonic() + seconds
        while True:
            self._terminal.poll(posix_terminal.poll_stop_signal(self._process))
            if not is_group_running(self._process):
                posix_terminal.poll_stop_signal(self._process)  # for its status, if it has only just ended
                return True
            if time.monotonic() > deadline or (until is not None and until.is_set()):
                return False
            time.sleep(POLL_SECONDS)

    def _stop_guard(self) -> None:
        guard, self._guard = self._guard, None
        if guard is not None and guard.stdin is not None:
            signal_group(guard, signal.SIGKILL)
            guard.wait()
            guard.stdin.close()
