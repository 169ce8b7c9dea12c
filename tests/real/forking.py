"""
Programs forked by a process that has imported all their modules: tests start hundreds of agents, and each would spend
about a second of CPU time on its imports.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import NoReturn


class ForkedProgram:
    """
    C{txconsul} or C{twist}, with what tests use of L{subprocess.Popen}. It is killed when this object is gone, also
    if this process is killed.

    @ivar stdout: what it writes, standard error included.
    """

    def __init__(self, arguments: Sequence[str], *, cwd: str, env: Mapping[str, str]) -> None:
        """@param arguments: the program's name first."""
        self.returncode: int | None = None
        self._status, status = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        reading, writing = os.pipe()
        self.stdout = open(reading, "rb")  # noqa: SIM115
        socket.send_fds(_server(), [json.dumps((arguments, cwd, dict(env))).encode()], [status.fileno(), writing])
        os.close(writing)
        status.close()
        self.pid = int(self._status.recv(16))

    def wait(self, timeout: float | None = None) -> int:
        """Like L{subprocess.Popen.wait}."""
        if self.returncode is None:
            self._status.settimeout(timeout)
            try:
                self.returncode = int(self._status.recv(16))
            except (TimeoutError, BlockingIOError):
                raise subprocess.TimeoutExpired("txconsul", timeout or 0) from None
            self._status.close()
        return self.returncode

    def poll(self) -> int | None:
        """Like L{subprocess.Popen.poll}."""
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None

    def send_signal(self, number: int) -> None:
        """Like L{subprocess.Popen.send_signal}."""
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):  # it has just ended
                os.kill(self.pid, number)

    def kill(self) -> None:
        """Like L{subprocess.Popen.kill}."""
        self.send_signal(signal.SIGKILL)


@cache
def _server() -> socket.socket:
    """The socket of the process that forks programs. It ends with this process."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        subprocess.Popen(
            (sys.executable, "-m", __name__, str(theirs.fileno())),
            stdin=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[2]), "PYTHONUNBUFFERED": "1"},
        )
    return ours


def _serve(requests: socket.socket) -> None:
    """Fork a program for each request, until the socket is closed."""
    import twisted.application.twist._twist  # noqa: F401

    from txconsul.testing import preloaded

    preloaded.load()

    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    while True:
        request, (*files,), _, _ = socket.recv_fds(requests, 1 << 20, 2)
        if not request:
            return
        if not os.fork():
            requests.close()
            _watch(*json.loads(request), *files)
        for file in files:
            os.close(file)


def _watch(arguments: list[str], cwd: str, env: dict[str, str], status: int, output: int) -> NoReturn:
    """Fork a program, and write its process id, and its exit status after its end."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid = os.fork()
    if not pid:
        os.close(status)
        _run(arguments, cwd, env, output)
    for file in (1, 2, output):  # a reader gets to the end once the agent has ended
        os.close(file)
    os.write(status, b"%d" % pid)
    threading.Thread(target=_kill_orphan, args=(pid, status), daemon=True).start()
    with contextlib.suppress(BrokenPipeError):
        os.write(status, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    os._exit(0)


def _kill_orphan(pid: int, status: int) -> None:
    """Kill a program when the other end of the socket for its status is closed."""
    with contextlib.suppress(OSError):
        os.read(status, 1)
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def _run(arguments: list[str], cwd: str, env: dict[str, str], output: int) -> NoReturn:
    """Be the program."""
    from twisted.application.twist._twist import Twist

    from txconsul.cli.main import run

    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.close(output)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    time.tzset()
    sys.argv = arguments
    sys.exit(Twist.main(arguments) if arguments[0] == "twist" else run())


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
