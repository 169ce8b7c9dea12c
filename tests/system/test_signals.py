"""Tests for L{txconsul.system.signals}."""

import signal
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import signals


class HeldSignalTests(SynchronousTestCase):
    def test_firstProcess(self):
        """
        C{hold_signals} installs a handler for SIGTERM only if the process ID is 1, as in a container. The handler exits
        with status 143.
        """
        handlers, statuses = {}, []
        self.patch(signals, "signal", SimpleNamespace(**vars(signal) | {"signal": handlers.__setitem__}))
        for pid in (2, 1):
            self.patch(signals, "os", SimpleNamespace(getpid=lambda pid=pid: pid, _exit=statuses.append))
            signals.hold_signals()
            self.assertEqual(signal.SIGTERM in handlers, pid == 1)
        handlers[signal.SIGTERM](signal.SIGTERM, None)
        self.assertEqual(statuses, [143])
