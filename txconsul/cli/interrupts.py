"""
Signals for commands that run until they are interrupted: each signal to end becomes an exception.

On Windows a signal does not interrupt a call that waits. So commands wait in steps of L{POLL_SECONDS} there.
"""

from __future__ import annotations

import _thread
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

if sys.platform == "win32":
    _SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGBREAK)
    _MAY_BE_IGNORED = ()
else:
    _SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
    #: Signals that stay ignored if the command was started so, such as by nohup(1).
    _MAY_BE_IGNORED = (signal.SIGHUP, signal.SIGQUIT)

#: Seconds that a child process has between the signal to end and being killed, and seconds to wait after that.
END_SECONDS = 5.0
KILL_SECONDS = 1.0
#: Seconds between two checks for what cannot be waited for.
POLL_SECONDS = 0.05
#: Seconds until a signal is repeated that has not interrupted the main thread.
_AGAIN_SECONDS = 0.01


class Interrupted(KeyboardInterrupt):
    """
    A signal to end the command.

    @ivar number: of the signal.
    """

    def __init__(self, number: int) -> None:
        super().__init__()
        self.number = number


class Interruptions:
    """The handling of signals inside L{interruptible}."""

    def __init__(self) -> None:
        self._received: int | None = None
        self._deferred = False

    def receive(self, number: int, frame: FrameType | None) -> None:
        """Raise L{Interrupted} for the first signal, unless it is deferred. Later signals are ignored."""
        if self._received is None and not _is_destructor(frame):  # Python ignores exceptions there
            self._received = number
            if not self._deferred:
                raise Interrupted(number)

    def interrupt(self) -> None:
        """Interrupt the command from another thread."""
        _signal_main_thread(signal.SIGTERM)

    @contextmanager
    def repeating(self) -> Iterator[None]:
        """
        Inside the block, send each signal to the main thread again until L{receive} has taken one.

        Python runs a handler only between two steps of the main thread. A call that waits is not interrupted by a
        signal that came just before it, or that the kernel gave to another thread.
        """
        reader, writer = socket.socketpair()
        ended = threading.Event()

        def repeat() -> None:
            while number := reader.recv(1):  # Python writes the number of each signal
                if number[0] in _SIGNALS and not ended.wait(_AGAIN_SECONDS) and self._received is None:
                    _signal_main_thread(number[0])

        with reader, writer:
            writer.setblocking(False)
            previous_wakeup_fd = signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
            thread = threading.Thread(target=repeat, daemon=True)
            thread.start()
            try:
                yield
            finally:
                ended.set()
                signal.set_wakeup_fd(previous_wakeup_fd)
                writer.shutdown(socket.SHUT_WR)
                thread.join()

    @contextmanager
    def defer(self) -> Iterator[None]:
        """Raise L{Interrupted} only at the end of the block, which must not be interrupted."""
        earlier_signal = self._received
        self._deferred = True
        try:
            yield
        finally:
            self._deferred = False
        if self._received is not None and earlier_signal is None:
            raise Interrupted(self._received)

    def ignore(self) -> None:
        """Ignore all further signals, since the command ends anyway."""
        self._deferred = True


def _signal_main_thread(number: int) -> None:
    if sys.platform == "win32":
        _thread.interrupt_main(signal.Signals(number))
    elif (main := threading.main_thread().ident) is not None:
        signal.pthread_kill(main, number)


def sleep(seconds: float) -> None:
    """Like C{time.sleep}, which on Windows is interrupted only by Ctrl-C, not by Ctrl-Break."""
    deadline = time.monotonic() + seconds
    while (left := deadline - time.monotonic()) > 0:
        time.sleep(min(left, POLL_SECONDS) if sys.platform == "win32" else left)


def _is_destructor(frame: FrameType | None) -> bool:
    while frame is not None:
        if frame.f_code.co_name == "__del__":
            return True
        frame = frame.f_back
    return False


@contextmanager
def interruptible() -> Iterator[Interruptions]:
    """Raise L{Interrupted} inside the block when the first signal comes. The block must catch it."""
    interruptions = Interruptions()
    previous_handlers = []
    try:
        with interruptions.repeating():
            try:
                for number in _SIGNALS:
                    if number not in _MAY_BE_IGNORED or signal.getsignal(number) is not signal.SIG_IGN:
                        previous_handlers.append((number, signal.signal(number, interruptions.receive)))
                yield interruptions
            finally:
                interruptions.ignore()
    finally:
        for number, handler in previous_handlers:
            signal.signal(number, handler)
