"""Signals that interrupt a command."""

from __future__ import annotations

import os
import select
import signal

from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.interrupts import Interrupted, interruptible


class Ending:
    """Sends a signal from its destructor, where Python ignores exceptions."""

    def __del__(self) -> None:
        os.kill(os.getpid(), signal.SIGTERM)


class InterruptingTests(SynchronousTestCase):
    """See L{interruptible}."""

    def test_inADestructor(self) -> None:
        """A signal during a destructor is raised later, and once."""
        before = signal.getsignal(signal.SIGTERM)
        with interruptible():
            caught = self.assertRaises(Interrupted, self.end)
        self.assertEqual(caught.number, signal.SIGTERM)
        self.assertIs(signal.getsignal(signal.SIGTERM), before)

    def end(self) -> None:
        """Run the destructor, and wait."""
        Ending()
        select.select([], [], [], 10.0)
