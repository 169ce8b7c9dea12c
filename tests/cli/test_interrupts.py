"""Signals that interrupt a command."""

import os
import select
import signal
import subprocess
import sys
from threading import Event, Thread, get_ident

from twisted.trial.unittest import SynchronousTestCase

from tests.waiting import DEADLINE_SECONDS
from txconsul.cli import dispatch, main
from txconsul.cli.interrupts import Interrupted, interruptible


class Ending:
    """Sends a signal from its destructor, where Python ignores exceptions."""

    def __del__(self) -> None:
        os.kill(os.getpid(), signal.SIGTERM)


class IgnoredSignalTests(SynchronousTestCase):
    """Signals that the caller of a command ignores."""

    def test_childStatus(self) -> None:
        """A command gets the exit status of its program, although SIGCHLD was ignored."""
        self.addCleanup(signal.signal, signal.SIGCHLD, signal.signal(signal.SIGCHLD, signal.SIG_IGN))
        self.patch(dispatch, "dispatch", lambda *_: subprocess.call(["sh", "-c", "exit 3"]))
        for stream in ("stdin", "stdout", "stderr"):
            self.patch(sys, stream, None)
        self.assertEqual(main.run(), 3)


class InterruptingTests(SynchronousTestCase):
    """See L{interruptible}."""

    def test_inADestructor(self) -> None:
        """
        A SIGTERM that arrives in a destructor still raises L{Interrupted}, and the old handler is restored afterwards.
        """
        before = signal.getsignal(signal.SIGTERM)
        with interruptible():
            caught = self.assertRaises(Interrupted, self.end)
        self.assertEqual(caught.number, signal.SIGTERM)
        self.assertIs(signal.getsignal(signal.SIGTERM), before)

    def end(self) -> None:
        """Run the destructor, and wait."""
        Ending()
        select.select([], [], [], 10.0)

    def test_atAnotherThread(self) -> None:
        """A signal that the kernel gives to another thread also interrupts a call in which the main thread waits."""
        waiting, interrupted, has_given_up = Event(), Event(), Event()

        def take_signal() -> None:
            waiting.wait()
            signal.pthread_kill(get_ident(), signal.SIGTERM)
            if not interrupted.wait(DEADLINE_SECONDS):
                has_given_up.set()

        def wait() -> None:
            waiting.set()
            has_given_up.wait()

        thread = Thread(target=take_signal)
        thread.start()
        with interruptible():
            self.assertRaises(Interrupted, wait)
        interrupted.set()
        thread.join()
        self.assertFalse(has_given_up.is_set())
