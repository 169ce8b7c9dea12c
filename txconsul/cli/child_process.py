"""Child processes of C{lock} and C{watch}, which write to the command's own output streams."""

from __future__ import annotations

import signal
import sys
from collections.abc import Mapping, Sequence

from txconsul.cli.interrupts import Interrupted, Interruptions
from txconsul.system.process.child_processes import input_file

if sys.platform == "win32":
    from txconsul.cli.windows.child import WindowsChild as Child
    from txconsul.cli.windows.child import shell_words
else:
    from txconsul.cli.posix_child import Child, shell_words

__all__ = ["Child", "exit_message", "run_child", "shell_words"]


def run_child(words: Sequence[str], environment: Mapping[str, str], stdin: bytes, interruptions: Interruptions) -> int:
    """
    Run a program to its end.

    @param stdin: the data on its standard input.
    @return: its exit status, or the negative number of the signal that ended it.
    @raise CannotStartProgram: the program cannot be started.
    @raise Interrupted: a signal came, and the process group was ended.
    """
    child = None
    try:
        with input_file(stdin) as file, interruptions.defer():  # otherwise a new child could be left behind
            child = Child(words, environment, file.fileno())
        return child.wait()
    except Interrupted as interrupted:
        if child is not None:
            child.end(interrupted.number)
        raise
    finally:
        if child is not None:
            with interruptions.defer():
                child.release_terminal()


def exit_message(status: int) -> str:
    """
    Go's message for a process's exit status; empty for the exit status 0.

    >>> exit_message(3), exit_message(-9), exit_message(0xC000013A)
    ('exit status 3', 'signal: killed', 'exit status 0xc000013a')
    """
    if status >= 1 << 16:  # an error code of Windows
        return f"exit status {status:#x}"
    if status >= 0:
        return f"exit status {status}" if status else ""
    return f"signal: {(signal.strsignal(-status) or str(-status)).lower()}"
