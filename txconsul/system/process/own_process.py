"""
The process of an agent: its file limit, its supervisor, signals, the PID file and the monotonic clock.
"""

from __future__ import annotations

import os
import signal
import socket
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from types import FrameType

from twisted.internet.defer import Deferred
from twisted.internet.error import ReactorNotRunning
from twisted.internet.interfaces import IReactorCore, IReactorTime
from twisted.logger import Logger

from txconsul.errors import TxconsulError
from txconsul.system.process.child_processes import set_child_file_limit
from txconsul.system.processes import best_file_limit, file_limit, set_file_limit
from txconsul.system.reactor_types import IReactor
from txconsul.system.signals import exit_within, raise_held_signals
from txconsul.system.special_files import is_special
from txconsul.system.unix_sender import UnixSender

#: The most seconds from the start of the stop to the exit.
EXIT_SECONDS = 30

_log = Logger("txconsul.agent")
#: By the address of C{NOTIFY_SOCKET}. One sender keeps the notifications in their order.
_supervisors: dict[str, UnixSender] = {}


class CannotStart(TxconsulError):
    """The agent cannot start on this machine; the text says why."""


def raise_file_limit() -> int:
    """
    Raise the limit of open files to the highest allowed value, since each connection needs a file descriptor. Child
    processes get the former limit.

    @return: the limit now in force.
    """
    former, best = file_limit(), best_file_limit()
    if best == former or not set_file_limit(best):
        return former
    set_child_file_limit(former)
    return best


def notify(state: str, environment: Mapping[str, str] = os.environ) -> bool:
    """
    Notify systemd of the state of this process, if systemd has started it.

    @param state: such as C{READY=1} (sd_notify(3)).
    @return: whether the notification was sent, or waits in a thread until systemd reads.
    """
    address = environment.get("NOTIFY_SOCKET")
    if not address:
        return False
    supervisor = _supervisors.get(address)
    if supervisor is None or not supervisor.is_connected:
        supervisor = _supervisors[address] = UnixSender([address], [socket.SOCK_DGRAM])
    return supervisor.send(state.encode()) and supervisor.is_connected


def monotonic(reactor: IReactorTime) -> None:
    """
    Make a reactor use the monotonic clock; call this before anything is scheduled. Twisted's reactors use the wall
    clock: if that is set back by an hour, all delayed calls are an hour late.
    """
    reactor.seconds = time.monotonic  # type: ignore[method-assign]


def stop_once(reactor: IReactorCore) -> None:
    """Stop a reactor, unless it is stopping already."""
    if reactor.running:
        with suppress(ReactorNotRunning):
            reactor.stop()


def handle_signals[T](
    reactor: IReactor,
    hang_up: Callable[[], object],
    leave: Callable[[int], Deferred[T] | None] = lambda number: None,
    report: Callable[[], object] | None = None,
    hurry: Callable[[], object] = lambda: None,
) -> None:
    """
    Stop the reactor at SIGINT and SIGTERM. If the agent leaves first, a second signal stops it at once; later signals
    are ignored.

    @param hang_up: called at SIGHUP, to reload the configuration.
    @param leave: called with the signal's number. It returns a Deferred that fires or fails when the reactor is to
        stop, or None to stop it at once.
    @param report: called at SIGUSR1, after the handler that this signal already has.
    @param hurry: called at a second signal, to shorten a stop that has begun.
    """
    signals: list[int] = []

    def stop_soon(number: int) -> None:
        signals.append(number)
        if len(signals) == 2:
            hurry()
        leaving = leave(number) if len(signals) == 1 else None
        if leaving is None:
            stop_once(reactor)
        else:
            leaving.addBoth(lambda _: stop_once(reactor))

    def stop(number: int, frame: object) -> None:
        reactor.callFromThread(stop_soon, number)

    def reload(number: int, frame: object) -> None:
        reactor.callFromThread(hang_up)

    def on_report(number: int, frame: FrameType | None) -> None:
        if callable(former_handler):
            former_handler(number, frame)
        reactor.callFromThread(report)  # type: ignore[arg-type]  # it is set

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, stop)
    signal.signal(signal.SIGHUP, reload)
    if report is not None:
        former_handler = signal.getsignal(signal.SIGUSR1)
        signal.signal(signal.SIGUSR1, on_report)
        raise_held_signals()


def limit_exit(reactor: IReactor) -> None:
    """End the process at most L{EXIT_SECONDS} after its reactor begins to stop. Stored data is safe, as at a crash."""

    def start() -> None:
        exit_within(EXIT_SECONDS)
        reactor.callLater(EXIT_SECONDS - 1, _log.error, "The agent exits without a complete stop: does a disk hang?")

    reactor.addSystemEventTrigger("before", "shutdown", start)


class PidFile:
    """A file with the process ID."""

    def __init__(self, path: str) -> None:
        """@param path: empty for no file."""
        self._path = path

    def write(self) -> None:
        """@raise CannotStart: the file cannot be written."""
        if self._path:
            try:
                Path(self._path).write_text(f"{os.getpid()}\n")
            except OSError as error:
                raise CannotStart(f"pid_file {self._path}: {error.strerror}") from error

    def remove(self) -> None:
        """Delete the file, if it exists. A device such as C{/dev/null} stays."""
        if self._path and not is_special(self._path):
            with suppress(OSError):
                Path(self._path).unlink()
