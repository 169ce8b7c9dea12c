"""
Runs named Python programs in a private temporary directory.

Their parent is the I{supervisor}, a process of this module. When its owner ends, even by SIGKILL, it kills the programs
and deletes the directory. Each process of the user can send it requests, by a socket in that directory.
"""

from __future__ import annotations

import json
import os
import selectors
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from txconsul.errors import TxconsulError

#: Seconds for anything that is waited for. Only a very busy machine needs more than a few.
WAIT_SECONDS = 120.0
_PAUSE_SECONDS = 0.2
_SOCKET = "control"
#: The end of a log, for errors.
_LOG_LINES = 15


class ClusterError(TxconsulError):
    """Says why a cluster of processes cannot do what it was asked."""


def child_environment(*python_path: Path) -> dict[str, str]:
    """Return variables with which a child process imports this txconsul, and knows nothing of the user's own agent."""
    path = [*map(str, python_path), str(Path(__file__).parents[2]), os.environ.get("PYTHONPATH")]
    own = ("CONSUL_", "TXCONSUL_", "NOTIFY_SOCKET")
    variables = {name: value for name, value in os.environ.items() if not name.startswith(own)}
    return {**variables, "PYTHONPATH": os.pathsep.join(filter(None, path))}


class Supervisor:
    """
    Sends requests to a supervisor. They raise L{ClusterError} if it has ended.

    @ivar directory: the working directory of the programs. It is also on their Python path.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def start(self, name: str, *arguments: str) -> None:
        """Run C{python -m} with these arguments, or with those of the last start, unless the program runs."""
        self._call("start", name, *arguments)

    def kill(self, *names: str) -> None:
        """Kill programs, and wait for their end."""
        self._call("kill", *names)

    def pids(self) -> dict[str, int | None]:
        """Return the process ID of each program, or None if it has ended."""
        return self._call("status")

    def log(self, name: str) -> list[str]:
        """Return the lines that a program has written in all its runs."""
        return (self.directory / f"{name}.log").read_text("utf-8", "replace").splitlines()

    def wait[Result](self, what: str, attempt: Callable[[], Result | None], needed: Collection[str] = ()) -> Result:
        """
        Repeat an attempt until its result is true, and return that. It may raise L{ClusterError} meanwhile.

        @param needed: the programs without which it cannot succeed.
        @raise ClusterError: one of them has ended, or the time is up. The text has the end of their logs.
        """
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            reason = ""
            try:
                if result := attempt():
                    return result
            except ClusterError as error:
                reason = f": {error}"
            if ended := [name for name, pid in self.pids().items() if name in needed and not pid]:
                raise ClusterError(f"{ended[0]} has ended unexpectedly.{self._log_end(ended[0])}")
            if time.monotonic() > deadline:
                logs = "".join(map(self._log_end, needed))
                raise ClusterError(f"Gave up waiting for {what} after {WAIT_SECONDS:g} s{reason}{logs}")
            time.sleep(_PAUSE_SECONDS)

    def _log_end(self, name: str) -> str:
        return "\n    ".join([f"\nThe end of the log of {name}:", *self.log(name)[-_LOG_LINES:]])

    def _call(self, *words: str) -> dict[str, int | None]:
        try:
            with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as responses:
                connection.settimeout(WAIT_SECONDS)
                connection.connect(str(self.directory / _SOCKET))
                connection.sendall(json.dumps(words).encode() + b"\n")
                return dict(json.loads(responses.readline()))
        except (OSError, ValueError) as error:
            raise ClusterError(f"No cluster runs in {self.directory}: {error}") from None


@contextmanager
def supervising(prefix: str) -> Iterator[Supervisor]:
    """Run a supervisor during the block. The name of its directory starts with C{prefix}."""
    with ExitStack() as stack:
        directory = Path(tempfile.mkdtemp(prefix=prefix))
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        with socket.socket(socket.AF_UNIX) as listener:
            try:
                listener.bind(str(directory / _SOCKET))
            except OSError as error:
                raise ClusterError(f"Cannot make a socket in {directory}: {error}. Choose another TMPDIR.") from None
            listener.listen()
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", __name__, str(listener.fileno()), str(directory)],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[listener.fileno()],
                env={**child_environment(directory), "TMPDIR": str(directory)},  # so that lock files are deleted too
                start_new_session=True,  # the terminal's signals are for the owner
            )
            stack.callback(_end, process)
        yield Supervisor(directory)


def _end(process: subprocess.Popen[bytes]) -> None:
    with suppress(subprocess.TimeoutExpired):
        process.communicate(b"\n", WAIT_SECONDS)  # closing is not enough: a fork of the owner may have the pipe, too
    if process.returncode != 0:  # its programs may have survived it
        with suppress(OSError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class _Programs:
    """The children of the supervisor."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, *arguments: str) -> None:
        if self.pids().get(name):
            return
        command = [sys.executable, "-P", "-m", *arguments] if arguments else self.processes[name].args
        with open(self._directory / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self._directory
            )

    def kill(self, *names: str) -> None:
        processes = [process for name, process in self.processes.items() if name in names]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def pids(self) -> dict[str, int | None]:
        return {name: process.pid if process.poll() is None else None for name, process in self.processes.items()}

    def respond(self, connection: socket.socket) -> None:
        """Carry out one request. Its sender may have been interrupted."""
        connection.settimeout(WAIT_SECONDS)
        with connection, connection.makefile("rb") as requests, suppress(ConnectionError, TimeoutError, ValueError):
            verb, *words = json.loads(requests.readline())
            if verb == "start":
                self.start(*words)
            elif verb == "kill":
                self.kill(*words)
            connection.sendall(json.dumps(self.pids()).encode() + b"\n")


def _supervise(listener: socket.socket, directory: Path) -> None:
    """Respond to requests until standard input has data or ends."""
    signal.signal(signal.SIGTERM, lambda *_: None)  # it must outlast its owner. SIG_IGN would be inherited
    programs, selector = _Programs(directory), selectors.DefaultSelector()
    selector.register(listener, selectors.EVENT_READ)
    selector.register(sys.stdin, selectors.EVENT_READ)
    try:
        while all(key.fileobj is listener for key, _ in selector.select()):
            programs.respond(listener.accept()[0])
    finally:
        programs.kill(*programs.processes)
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    _supervise(socket.socket(fileno=int(sys.argv[1])), Path(sys.argv[2]))
