"""
Shares the terminal between the process group of C{lock} or C{watch} and that of its child.

Only the terminal's foreground group gets Ctrl-C, and may read from the terminal or change its settings. If a process of
another group tries that, its whole group is stopped with SIGTTIN or SIGTTOU.

A command that is alone in its group puts the child into the foreground at once. In a pipeline or a script, the terminal
goes to the group that was last stopped for using it: to the child for a password, and back for a pager.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress

from txconsul.system.process.child_processes import signal_group
from txconsul.system.processes import has_running_member

assert sys.platform != "win32"

_ACCESS_SIGNALS = (signal.SIGTTIN, signal.SIGTTOU)
#: The signals of Ctrl-C and Ctrl-\.
KEY_SIGNALS = (signal.SIGINT, signal.SIGQUIT)
#: The polls until the command's group is continued. A shell that sees a script stop takes the terminal before that.
_CONTINUE_POLLS = 2


def poll_stop_signal(process: subprocess.Popen[bytes], options: int = os.WNOHANG) -> int:
    """Return the signal that has stopped a process since the last call, or 0. Set C{returncode} if it has ended."""
    if process.returncode is None:
        try:
            pid, state = os.waitpid(process.pid, options | os.WUNTRACED)
        except ChildProcessError:  # an earlier call was interrupted after it had collected the status
            pid, state = process.pid, 0
        if os.WIFSTOPPED(state):
            return os.WSTOPSIG(state)
        if pid:
            process.returncode = os.waitstatus_to_exitcode(state)
    return 0


class SharedTerminal:
    """
    The command's terminal, if any. Until L{close}, its signals do not stop the command, which may have a lock to renew.

    Create it before the child starts. The child then has the default action for these signals, even if the command's
    caller ignores them.

    @ivar key_signal: one of L{KEY_SIGNALS} if the child's group got it instead of the command's caller; otherwise 0.
    """

    _child: subprocess.Popen[bytes]

    def __init__(self) -> None:
        self.key_signal = 0
        self._file: int | None = None
        #: An idle process in the child's group. It shows the signals of that group, also those that the child handles.
        self._observer: subprocess.Popen[bytes] | None = None
        self._is_group_shared = False
        self._is_child_waiting = False
        #: The polls since the other processes of the command's group were stopped.
        self._polls: int | None = None
        self._cleanup = ExitStack()
        for number in (signal.SIGTSTP, *_ACCESS_SIGNALS):
            self._cleanup.callback(signal.signal, number, signal.signal(number, self._group_stopped))
        with suppress(OSError):
            self._file = os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY)
            self._cleanup.callback(os.close, self._file)

    @property
    def exists(self) -> bool:
        """Whether the command has a terminal. If so, L{poll} must be called regularly."""
        return self._file is not None

    @property
    def is_with_child(self) -> bool:
        """Whether the child's group is in the foreground."""
        return self._foreground_group() == self._child.pid

    def share_with(self, child: subprocess.Popen[bytes]) -> None:
        """Begin to share the terminal with a child that has just started."""
        self._child = child
        if not self.exists:
            return
        # Popen waits for exec(2), so neither Ctrl-Z nor the child may get a helper process stopped before that.
        previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTSTP})  # other threads still get the signal
        signal_group(child, signal.SIGSTOP)
        with suppress(OSError):  # the child's own state shows most signals too
            self._observer = subprocess.Popen(
                ["cat"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, process_group=child.pid
            )
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTOU})  # to use the terminal from the background
        self._cleanup.callback(signal.pthread_sigmask, signal.SIG_SETMASK, previous_mask)
        self._cleanup.callback(self._take_back)
        own_group = os.getpgrp()
        self._is_group_shared = own_group != os.getpid() or has_running_member(own_group, besides=own_group)
        if not self._is_group_shared:
            self._change_foreground(own_group, child.pid)
        signal_group(child, signal.SIGCONT)

    def poll(self, child_stop_signal: int) -> None:
        """Resume the child's or the command's process group if it was stopped, and give it the terminal if needed."""
        stop_signals = {child_stop_signal}
        if self._observer is not None:
            stop_signals.add(poll_stop_signal(self._observer))
            if self._observer.returncode is not None or self._child.returncode is not None:
                self.stop_observing()
        own_group, foreground_group = os.getpgrp(), self._foreground_group()
        is_in_background = foreground_group not in (0, own_group, self._child.pid)
        if not stop_signals.isdisjoint(_ACCESS_SIGNALS):
            self._is_child_waiting = True
            if is_in_background:  # ask the caller for the terminal: a shell, or another of these commands
                os.killpg(own_group, signal.SIGTTIN)
        elif any(stop_signals):
            signal_group(self._child, signal.SIGCONT)
        if not is_in_background and not self._continue_own_group() and self._is_child_waiting:
            self._is_child_waiting = False
            self._change_foreground(own_group, self._child.pid)
            signal_group(self._child, signal.SIGCONT)

    def stop_observing(self) -> None:
        """Set L{key_signal} for the last time, so that a signal from the command is not taken for a key."""
        observer, self._observer = self._observer, None
        if observer is not None and observer.stdin is not None:
            observer.stdin.close()
            while observer.returncode is None:
                observer.send_signal(signal.SIGCONT)
                poll_stop_signal(observer, 0)
            if -observer.returncode in KEY_SIGNALS and self._is_group_shared and self.is_with_child:
                self.key_signal = -observer.returncode

    def close(self) -> None:
        """Take the terminal back, restore the signal handlers, and pass L{key_signal} on to the command's group."""
        self._cleanup.close()
        if self.key_signal:
            os.killpg(os.getpgrp(), self.key_signal)

    def _group_stopped(self, number: int, frame: object) -> None:
        self._polls = 0

    def _continue_own_group(self) -> bool:
        """
        Continue the rest of the command's group if it was stopped. A shell would wait for the command to stop too.

        @return: whether the child must wait, because this group uses the terminal first.
        """
        if self._polls is None:
            return False
        self._polls = polls = self._polls + 1
        if polls == _CONTINUE_POLLS:
            self._take_back()
        elif polls > _CONTINUE_POLLS and polls.bit_count() == 1 and self._foreground_group() == os.getpgrp():
            # A pager handles Ctrl-Z, and stops itself some time later. So the signal is repeated, less and less often.
            os.killpg(os.getpgrp(), signal.SIGCONT)
        return polls <= _CONTINUE_POLLS

    def _take_back(self) -> None:
        """Put the command's group into the foreground and continue it, unless a third group has the terminal."""
        own, may_be_stopped = os.getpgrp(), self.is_with_child or self._polls is not None
        self._change_foreground(self._child.pid, own)
        if may_be_stopped and self._foreground_group() == own:
            os.killpg(own, signal.SIGCONT)

    def _foreground_group(self) -> int:
        """Return the foreground process group, or 0 without a terminal."""
        with suppress(OSError):
            return os.tcgetpgrp(self._file) if self._file is not None else 0
        return 0

    def _change_foreground(self, before: int, after: int) -> None:
        if self._file is not None and self._foreground_group() == before:
            with suppress(OSError):  # the terminal is closed, or the child has ended
                os.tcsetpgrp(self._file, after)
