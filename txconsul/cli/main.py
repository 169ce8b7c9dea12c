"""
Runs the command of this process.

Only commands that need Twisted import it.
"""

from __future__ import annotations

import os
import signal
import sys
from typing import TYPE_CHECKING

lazy from txconsul.cli.transport import connect

if TYPE_CHECKING:
    from txconsul.cli.api_client import APIClient
    from txconsul.net.http_client.agent_settings import ClientSettings

#: A shell's exit statuses for programs that a signal has ended.
_INTERRUPTED = 128 + 2
_PIPE_CLOSED = 128 + 13


def run() -> int:
    """Run the command that the process's arguments name, and return its exit status."""
    from txconsul.cli.command_call import standard_streams
    from txconsul.cli.dispatch import dispatch

    if sys.platform != "win32" and signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # otherwise each program would seem to end with status 0
    stdin, stdout, stderr = standard_streams()
    try:
        if "COMP_LINE" in os.environ:
            from txconsul.cli.completion import completion_output

            stdout.write(os.fsencode(completion_output(sys.argv[1:], os.environ, _connect)))
            stdout.flush()
            return 0
        status = dispatch(sys.argv[1:], os.environ, stdin, stdout, stderr, _connect)
        stdout.flush()
    except OSError as error:
        if not _is_closed_pipe(error):
            raise
        # the reader of a pipe has ended, such as head: end quietly, and let the interpreter not flush again
        os.dup2(os.open(os.devnull, os.O_WRONLY), stdout.fileno())
        return _PIPE_CLOSED
    except KeyboardInterrupt:
        return _INTERRUPTED
    return status


def _is_closed_pipe(error: OSError) -> bool:
    """Whether a write failed because the pipe has no reader. Windows reports that as an invalid argument."""
    from errno import EINVAL

    if sys.platform == "win32" and error.errno == EINVAL and error.filename is None:
        return True
    return isinstance(error, BrokenPipeError)


def _connect(settings: ClientSettings) -> APIClient:
    return connect(settings)
