"""C{txconsul connect envoy pipe-bootstrap}: pass a bootstrap configuration to Envoy without a file on disk."""

from __future__ import annotations

import contextlib
import os
import stat
from concurrent.futures import Future
from threading import Thread

from txconsul.cli.command_call import Call, Failed, command
from txconsul.net.os_errors import file_error

#: How long Envoy may take to read, and the exit status after that.
_TIMEOUT_SECONDS = 10.0
_TIMED_OUT = 99


@command(arguments=1)
def run(call: Call) -> int:
    """
    Usage: txconsul connect envoy pipe-bootstrap PIPE

      Copies standard input into a named pipe, and removes the pipe. If nobody has
      read it after ten seconds, the exit status is 99.
    """
    if not call.rest:
        raise Failed("Expecting named pipe path as argument")
    (path,) = call.rest
    try:
        if not stat.S_ISFIFO(os.stat(path).st_mode):
            raise Failed(f"{path} is not a named pipe")
    except OSError as error:
        raise Failed(file_error(error, path)) from None
    copied: Future[None] = Future()

    def copy() -> None:
        try:
            data = call.stdin.read()
            with open(os.open(path, os.O_WRONLY), "wb") as pipe:  # this waits for the reader
                pipe.write(data)
        except OSError as error:
            copied.set_exception(Failed(file_error(error, path)))
        else:
            copied.set_result(None)

    Thread(target=copy, daemon=True).start()
    try:
        copied.result(_TIMEOUT_SECONDS)
    except TimeoutError:
        call.print_error(f"Nobody has read {path} within {_TIMEOUT_SECONDS:g} seconds")
        return _TIMED_OUT
    finally:
        with contextlib.suppress(OSError):
            os.unlink(path)
    call.print_error("Bootstrap sent, unlinking named pipe")
    return 0
