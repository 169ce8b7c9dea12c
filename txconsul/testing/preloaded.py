"""
Agents that start without loading: for test suites, which start many.

Loading all modules is most of the time that C{txconsul agent -dev} needs for its start. With C{TXCONSUL_KEEP_LOADED}
in the environment, a background process loads them once, and forks a process for each agent. The command itself only
waits for that process, and passes signals on. If the command is killed, so is the agent.

The background process ends when no agent has run for as many seconds as the variable says. It listens on a socket in
Linux's abstract namespace, and serves only the same user. On other systems, the command runs the agent itself.
It also does so if systemd has passed it sockets.
"""

from __future__ import annotations

import atexit
import errno
import marshal
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NoReturn

from txconsul import __version__
from txconsul.system import IS_LINUX
from txconsul.system.forking import abstract_address, kill_on_close, peer_user

#: The environment variable, in seconds.
VARIABLE = "TXCONSUL_KEEP_LOADED"

#: What the command passes on to the agent.
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
#: How often a command asks a background process that ends meanwhile.
_ATTEMPTS = 3
_LENGTH = struct.Struct("!I")
#: The agent's process number, and then its exit status.
_NUMBER = struct.Struct("!i")


def run(arguments: Sequence[str], idle_seconds: str) -> int:
    """
    Run a command of C{txconsul} in a forked process.

    @param idle_seconds: the value of the variable: how long the background process waits for further commands.
    @return: the exit status.
    """
    if not idle_seconds.isdecimal():
        sys.stderr.write(f"==> {VARIABLE} must be a number of seconds, not {idle_seconds!r}\n")
        return 1
    if not IS_LINUX:
        from txconsul.cli.main import run as run_command

        return run_command()
    try:
        connection, pid = _request_fork(arguments, int(idle_seconds))
        with connection:
            for number in _SIGNALS:  # also those that a shell ignores in the background: an agent does not
                signal.signal(number, lambda number, _: _send_signal(pid, number))
            status = _receive_number(connection)
    except OSError as error:
        sys.stderr.write(f"==> The agent is not run as a fork ({VARIABLE}): {error}\n")
        return 1
    except KeyboardInterrupt:  # before the signals are passed on
        return 128 + signal.SIGINT
    return status if status >= 0 else 128 - status


def _request_fork(arguments: Sequence[str], seconds: int) -> tuple[socket.socket, int]:
    """@return: the connection that reports the end of the forked process, and its process number."""
    mask = os.umask(0)
    os.umask(mask)
    ignored = [int(number) for number in _SIGNALS if signal.getsignal(number) is signal.SIG_IGN]
    request = marshal.dumps((list(arguments), os.getcwd(), dict(os.environ), mask, ignored))
    attempts = _ATTEMPTS
    while True:
        connection = _connect(seconds)
        try:
            socket.send_fds(connection, [_LENGTH.pack(len(request))], [0, 1, 2])
            connection.sendall(request)
            return connection, _receive_number(connection)
        except ConnectionError:  # the background process has just ended, because no agent had run for long enough
            connection.close()
            attempts -= 1
            if not attempts:
                raise


def _receive_number(connection: socket.socket) -> int:
    """@raise ConnectionError: the background process was killed."""
    data = connection.recv(_NUMBER.size, socket.MSG_WAITALL)
    if len(data) < _NUMBER.size:
        raise ConnectionError("the background process has ended")
    number: int = _NUMBER.unpack(data)[0]
    return number


def _send_signal(pid: int, number: int) -> None:
    with suppress(ProcessLookupError):  # it has just ended
        os.kill(pid, number)


def _address() -> bytes:
    """A name for this user, installation and container. An upgrade replaces the package's directory."""
    package = os.path.dirname(os.path.dirname(__file__))
    return abstract_address(f"txconsul {__version__} {os.stat(package).st_ino} {sys.hexversion:x}")


def _connect(seconds: int) -> socket.socket:
    """Connect to the background process; start it if there is none."""
    address = _address()
    while True:
        connection = socket.socket(socket.AF_UNIX)
        try:
            connection.connect(address)
            _check_user(connection)
            return connection
        except ConnectionRefusedError:
            connection.close()
        with socket.socket(socket.AF_UNIX) as listener:
            try:
                listener.bind(address)
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                time.sleep(0.01)  # another command has just bound it, and will listen
                continue
            listener.listen(4096)
            _start_background_process(listener, seconds)


def _check_user(connection: socket.socket) -> None:
    """@raise PermissionError: another user is at the other end."""
    user = peer_user(connection)
    if user != os.getuid():
        raise PermissionError(f"the socket of {VARIABLE} belongs to user {user}")


def _start_background_process(listener: socket.socket, seconds: int) -> None:
    """Start the background process, which finds modules where this one does."""
    import subprocess

    subprocess.Popen(
        [sys.executable, "-P", "-c", f"from {__name__} import serve; serve({listener.fileno()}, {seconds})"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        pass_fds=[listener.fileno()],
        start_new_session=True,
    )


# ---- the background process ----


def load() -> None:
    """Prepare this process for forking agents: load all that they use."""
    import gc

    import twisted.internet.epollreactor  # noqa: F401

    import txconsul.assembly.startup
    import txconsul.assembly.startup_validation
    import txconsul.cli.commands.agent  # noqa: F401

    _warm_up()
    gc.collect()
    gc.freeze()  # so that the collector of an agent does not copy the memory that it shares with this process


def serve(descriptor: int, seconds: int) -> None:
    """Fork a process for each command, until there was none for so many seconds."""
    load()
    os.chdir("/")
    listener = socket.socket(fileno=descriptor)
    listener.settimeout(seconds)
    child_pids: set[int] = set()
    while True:
        try:
            connection, _ = listener.accept()
        except TimeoutError:
            child_pids = {pid for pid in child_pids if os.waitpid(pid, os.WNOHANG) == (0, 0)}
            if child_pids:
                continue
            return
        child_pids = {pid for pid in child_pids if os.waitpid(pid, os.WNOHANG) == (0, 0)}
        with connection:
            pid = os.fork()
            if not pid:
                listener.close()
                _supervise(connection)
            child_pids.add(pid)


def _warm_up() -> None:
    """Run a simulated server for a moment: much is imported or compiled at its first use."""
    from types import ModuleType

    from twisted.logger import Logger

    from txconsul.testing import MemoryCluster

    # Twisted's LoopingCall imports the reactor, although it gets another clock. The reactor's epoll would be open in
    # all forked processes, and each would get events of the others.
    sys.modules["twisted.internet.reactor"] = ModuleType("none")
    emit = Logger.emit
    Logger.emit = lambda *arguments, **values: None  # type: ignore[method-assign]
    cluster = MemoryCluster().start()
    cluster["server1"].ask("PUT", "/v1/kv/key", "value")
    cluster.stop()
    Logger.emit = emit  # type: ignore[method-assign]
    del sys.modules["twisted.internet.reactor"]


def _supervise(connection: socket.socket) -> NoReturn:
    """Fork a process for a command, and report its end. Kill it if the command ends before."""
    import select

    from txconsul.system.processes import open_process

    pid = 0
    try:
        connection.settimeout(None)
        _check_user(connection)
        length, files, _, _ = socket.recv_fds(connection, _LENGTH.size, 3)
        request = connection.recv(_LENGTH.unpack(length)[0], socket.MSG_WAITALL)
        pid = os.fork()
        if not pid:
            connection.close()
            _run_command(files, *marshal.loads(request))
        for file in files:  # a reader of its output gets to the end once the agent has ended
            os.close(file)
        kill_on_close(connection, pid)
        connection.sendall(_NUMBER.pack(pid))
        poll = select.poll()
        poll.register(open_process(pid), select.POLLIN)
        poll.register(connection, select.POLLIN)
        if connection.fileno() in dict(poll.poll()):
            _send_signal(pid, signal.SIGKILL)
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        pid = 0
        connection.sendall(_NUMBER.pack(status))
    finally:
        if pid:  # it cannot be supervised
            _send_signal(pid, signal.SIGKILL)
        os._exit(0)


def _run_command(
    files: list[int],
    arguments: list[str],
    directory: str,
    environment: Mapping[str, str],
    mask: int,
    ignored: list[int],
) -> None:
    """In a forked process: take over the streams, directory and environment of the command, and run it."""
    status = 1
    try:
        for number, file in enumerate(files):
            os.dup2(file, number)
            os.close(file)
        for signal_number in _SIGNALS:
            signal.signal(signal_number, signal.SIG_IGN if signal_number in ignored else signal.SIG_DFL)
        if signal.SIGINT not in ignored:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        os.umask(mask)
        os.chdir(directory)
        os.environ.clear()
        os.environ.update({name: value for name, value in environment.items() if name != VARIABLE})
        time.tzset()
        sys.argv = ["txconsul", *arguments]
        from txconsul.cli.main import run as run_command

        status = run_command()
        atexit._run_exitfuncs()  # os._exit skips them, and they write the last lines of the log
        sys.stdout.flush()
        sys.stderr.flush()
    except BaseException:
        sys.excepthook(*sys.exc_info())
        sys.stderr.flush()
    finally:
        os._exit(status)
