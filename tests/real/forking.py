"""
Programs forked by a process that has imported all their modules: tests start hundreds of agents, and each would spend
about a second of CPU time on its imports.
"""

import atexit
import contextlib
import ctypes
import marshal
import os
import pkgutil
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import NoReturn

from tests.real import fork_client

#: Read at the import, since a test may replace it with a directory that is deleted afterwards.
_TEMPORARY = tempfile.gettempdir()


class ForkedProgram:
    """
    C{txconsul} or C{twist}, with what tests use of L{subprocess.Popen}. It is killed when this object is gone, also
    if this process is killed.

    @ivar stdout: what it writes, standard error included.
    """

    def __init__(self, arguments: Sequence[str], *, cwd: str, env: Mapping[str, str], network: str = "") -> None:
        """
        @param arguments: the program's name first.
        @param network: the path of its network namespace, if that is another one.
        """
        self.returncode: int | None = None
        reading, writing = os.pipe()
        self.stdout = open(reading, "rb")  # noqa: SIM115
        nothing, *namespaces = (os.open(path, os.O_RDONLY) for path in (os.devnull, network) if path)
        files = [nothing, writing, writing, *namespaces]
        self._status = fork_client.request_fork(_server(), list(map(str, arguments)), cwd, dict(env), files)
        for file in set(files):
            os.close(file)
        self.pid = int(self._status.recv(16))

    def wait(self, timeout: float | None = None) -> int:
        """Like L{subprocess.Popen.wait}."""
        if self.returncode is None:
            self._status.settimeout(timeout)
            try:
                self.returncode = int(self._status.recv(16))
            except TimeoutError, BlockingIOError:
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


def stand_in(program: str) -> tuple[str, ...]:
    """Return the words with which a shell runs C{txconsul} or C{twist} as a fork."""
    return sys.executable, "-IS", fork_client.__file__, _server(), program


@cache
def _server() -> str:
    """Start the process that forks programs, and return the path of its socket. It ends with this process."""
    directory = tempfile.mkdtemp(prefix="txc-", dir=_TEMPORARY)
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    address = os.path.join(directory, "fork.sock")
    reading, _ = os.pipe()  # the other end stays open until this process ends
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(address)
        listener.listen()
        subprocess.Popen(
            (sys.executable, "-m", __name__, str(listener.fileno())),
            stdin=reading,
            pass_fds=[listener.fileno()],
            env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[2]), "PYTHONUNBUFFERED": "1"},
        )
    os.close(reading)
    return address


def _serve(listener: socket.socket) -> None:
    """Fork a program for each connection, until the standard input ends."""
    import twisted.application.twist._twist  # noqa: F401

    from txconsul.testing import preloaded

    for name in ("txconsul.cli.commands", "txconsul.features.envoy.resources"):
        for module in pkgutil.walk_packages(import_module(name).__path__, f"{name}."):
            import_module(module.name)
    preloaded.load()

    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    while sys.stdin not in select.select([sys.stdin, listener], [], [])[0]:
        with listener.accept()[0] as connection:
            if not os.fork():
                listener.close()
                _watch(connection)


def _watch(connection: socket.socket) -> NoReturn:
    """Fork a program, and send its process ID, and its exit status after its end."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    request, files, _, _ = socket.recv_fds(connection, 1 << 18, 5)
    if not request:
        os._exit(0)
    pid = os.fork()
    if not pid:
        connection.close()
        _run(*marshal.loads(request), files)
    for file in (1, 2, *files):  # a reader gets to the end once the agent has ended
        os.close(file)
    threading.Thread(target=_kill_orphan, args=(pid, connection), daemon=True).start()
    with contextlib.suppress(ConnectionError):
        connection.send(b"%d" % pid)
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    with contextlib.suppress(ConnectionError):
        connection.send(b"%d" % status)
    os._exit(0)


def _kill_orphan(pid: int, connection: socket.socket) -> None:
    """Kill a program when the other end of its connection is closed."""
    with contextlib.suppress(OSError):
        connection.recv(1)
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def _enter(namespace: int) -> None:
    """Enter the namespace of a descriptor. That needs root, unless this process is in it already."""
    is_ours = any(os.path.samefile(f"/proc/self/fd/{namespace}", path) for path in Path("/proc/self/ns").iterdir())
    if not is_ours and ctypes.CDLL(None, use_errno=True).setns(namespace, 0):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _run(arguments: list[str], cwd: str, env: dict[str, str], files: list[int]) -> NoReturn:
    """Be the program."""
    from twisted.application.twist._twist import Twist

    from txconsul.cli.main import run

    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number, file in enumerate(files):
        if number < 3:
            os.dup2(file, number)
        else:
            _enter(file)
        os.close(file)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    tempfile.tempdir = None  # the program may have another TMPDIR
    time.tzset()
    sys.argv = arguments
    try:
        status = Twist.main(arguments) if arguments[0] == "twist" else run()
    except SystemExit as error:
        if isinstance(error.code, str):
            raise
        status = error.code
    # Python's own end would also free each module, which costs more than most commands.
    threading._shutdown()
    atexit._run_exitfuncs()
    os._exit(status or 0)


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
