"""Signals for commands that run until they are interrupted: each signal to end becomes an exception."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
#: Signals that stay ignored if the command was started so, such as by nohup(1).
_MAY_BE_IGNORED = (signal.SIGHUP, signal.SIGQUIT)
#: Seconds until the next try, if a signal came where an exception would be lost.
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
        if self._received is None:
            if _is_destructor(frame):  # Python ignores exceptions there
                signal.signal(signal.SIGALRM, lambda _, later: self.receive(number, later))
                signal.setitimer(signal.ITIMER_REAL, _AGAIN_SECONDS)
                return
            self._received = number
            if not self._deferred:
                raise Interrupted(number)

    def interrupt(self) -> None:
        """Interrupt the command from another thread."""
        main = threading.main_thread().ident
        if main is not None:
            signal.pthread_kill(main, signal.SIGTERM)

    @contextmanager
    def defer(self) -> Iterator[None]:
        """Raise L{Interrupted} only at the end of the block, which must not be interrupted."""
        before = self._received
        self._deferred = True
        try:
            yield
        finally:
            self._deferred = False
        if self._received is not None and before is None:
            raise Interrupted(self._received)

    def ignore(self) -> None:
        """Ignore all further signals, since the command ends anyway."""
        self._deferred = True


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
    before = [(signal.SIGALRM, signal.getsignal(signal.SIGALRM))]
    for number in _SIGNALS:
        if number not in _MAY_BE_IGNORED or signal.getsignal(number) is not signal.SIG_IGN:
            before.append((number, signal.signal(number, interruptions.receive)))
    try:
        yield interruptions
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        for number, handler in before:
            signal.signal(number, handler)
