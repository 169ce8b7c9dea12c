"""
Runs programs for checks and watches, without blocking the reactor.

Twisted's C{spawnProcess} cannot create a process group before the program starts, and doing so afterwards is a race. So
C{subprocess} starts the program, and the reactor watches descriptors of its output and of the process.
"""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import typing
from collections.abc import Callable, Mapping, Sequence
from typing import IO, Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReadDescriptor
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.agent.checks.output_limits import OutputTail
from txconsul.basics.backoff import Backoff
from txconsul.system.process.child_processes import signal_group, start_program
from txconsul.system.processes import open_process
from txconsul.system.reactor_types import IReactor
from txconsul.system.scheduling.timers import cancel

#: Bytes of output that are read at once.
READ_BYTES_MAX = 1 << 16
#: Seconds between SIGTERM and SIGKILL.
END_SECONDS = 5.0
#: Seconds between two attempts to collect an exit status, on systems without descriptors of processes.
POLL = Backoff(0.001, 0.1)


@implementer(IReadDescriptor)
class _Exit:
    """
    Waits until a process exits, by its descriptor (pidfd_open(2)). This works without a handler of SIGCHLD.

    @raise OSError: the system has no such descriptors.
    """

    def __init__(self, reactor: IReactor, pid: int, exited: Callable[[], object]) -> None:
        self._descriptor = open_process(pid)
        self._reactor = reactor
        self._exited = exited
        reactor.addReader(self)

    def fileno(self) -> int:
        return self._descriptor

    def logPrefix(self) -> str:
        return "check"

    def doRead(self) -> None:
        """The process has exited."""
        self.connectionLost(None)
        self._exited()

    def connectionLost(self, reason: Failure | None) -> None:
        """Stop waiting."""
        if self._descriptor >= 0:
            self._reactor.removeReader(self)
            os.close(self._descriptor)
            self._descriptor = -1


@implementer(IReadDescriptor)
class Program:
    """
    A running program.

    @ivar output: receives standard output and standard error.
    @ivar ended: fires with the exit code when the program has ended and its output is closed; None after a signal,
        or if the code is lost.
    """

    def __init__(self, reactor: IReactor, process: subprocess.Popen[bytes], output: OutputTail) -> None:
        assert process.stdout is not None
        self.output = output
        self.ended: Deferred[int | None] = Deferred()
        self._reactor = reactor
        self._process = process
        self._out = process.stdout
        self._code: int | None = None
        self._reaped = self._must_poll = self._has_ended = False
        self._kill_call: IDelayedCall | None = None
        os.set_blocking(self._out.fileno(), False)
        reactor.addReader(self)
        try:
            _Exit(reactor, process.pid, self.reapProcess)
        except OSError:
            self._must_poll = True  # a handler of SIGCHLD would need the main thread, and a reactor that may set it

    def end(self) -> None:
        """Send SIGTERM to the process group, and SIGKILL after L{END_SECONDS}."""
        if not self._has_ended and self._kill_call is None:
            signal_group(self._process, signal.SIGTERM)
            self._kill_call = self._reactor.callLater(END_SECONDS, self.kill)

    def kill(self) -> None:
        """Send SIGKILL to the process group. Later output is dropped."""
        if self._has_ended:
            return  # the group's ID may have been reused
        signal_group(self._process, signal.SIGKILL)
        if not self._out.closed:
            self.doRead()  # the rest of the output, which is in the pipe
        self._close_output()

    def hold(self, held: bool) -> None:
        """Pause or resume reading the output; the program blocks when the pipe is full."""
        if not self._out.closed:
            (self._reactor.removeReader if held else self._reactor.addReader)(self)

    def _close_output(self) -> None:
        if not self._out.closed:
            self._reactor.removeReader(self)
            self._out.close()
            if self._must_poll:
                self._poll_exit(1)
        self._notify_if_ended()

    def _poll_exit(self, attempt: int) -> None:
        """Ask for the exit status until there is one. Nearly all programs end just after their output is closed."""
        self.reapProcess()
        if not self._reaped:
            self._reactor.callLater(POLL.pause(attempt), self._poll_exit, attempt + 1)

    def _notify_if_ended(self) -> None:
        if self._reaped and self._out.closed and not self._has_ended:
            self._has_ended = True
            cancel(self._kill_call)
            self.ended.callback(self._code)

    # ---- called by the reactor ----

    def fileno(self) -> int:
        return -1 if self._out.closed else self._out.fileno()

    def logPrefix(self) -> str:
        return "check"

    def doRead(self) -> None:
        """Read output."""
        try:
            data = os.read(self._out.fileno(), READ_BYTES_MAX)
        except OSError as error:
            if error.errno in (errno.EAGAIN, errno.EINTR):
                return
            data = b""
        if data:
            self.output.add(data)
        else:
            self._close_output()

    def connectionLost(self, reason: Failure) -> None:
        """Read the remaining output, and close the pipe. Called when the output ends or the reactor stops."""
        size = -1
        while size != self.output.size and not self._out.closed:
            size = self.output.size
            self.doRead()
        self._close_output()

    def reapProcess(self) -> None:
        """Collect the exit status, if the program has ended."""
        try:
            pid, status = os.waitpid(self._process.pid, os.WNOHANG)
        except ChildProcessError:
            self.output.add(b"\nThe exit status is lost: this process ignores SIGCHLD, or has collected it elsewhere")
            pid, status = self._process.pid, signal.SIGKILL  # unknown is no success
        if pid:
            self.processEnded(status)

    def processEnded(self, status: int) -> None:
        """
        The program has ended.

        @param status: as from C{os.wait}.
        """
        self._reaped = True
        self._code = os.WEXITSTATUS(status) if os.WIFEXITED(status) else None
        self._process.returncode = os.waitstatus_to_exitcode(status)  # so that subprocess does not wait for it
        self._notify_if_ended()


class Start(typing.Protocol):
    """
    A function that starts programs.

    C{arguments} are the program and its arguments, and C{output} receives its output. C{stdin} is a file, read from its
    current position; None for no input. C{environment} has additional variables. C{stderr} is a file for standard
    error; None to add it to the output. The function raises L{CannotStartProgram}.
    """

    def __call__(
        self,
        arguments: Sequence[str],
        output: OutputTail,
        /,
        *,
        stdin: IO[bytes] | None = None,
        environment: Mapping[str, str] | None = None,
        stderr: IO[bytes] | None = None,
    ) -> Program: ...


def program_starter(reactor: Any) -> Start:
    """
    Create a L{Start} that uses the environment and working directory of this process.

    @param reactor: an L{IReactorFDSet}.
    """

    def start(
        arguments: Sequence[str],
        output: OutputTail,
        /,
        *,
        stdin: IO[bytes] | None = None,
        environment: Mapping[str, str] | None = None,
        stderr: IO[bytes] | None = None,
    ) -> Program:
        process = start_program(
            arguments,
            None if environment is None else {**os.environ, **environment},
            stdin=subprocess.DEVNULL if stdin is None else stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT if stderr is None else stderr,
        )
        return Program(reactor, process, output)

    return start
