"""The log under C{twistd}."""

from unittest.mock import Mock

from twisted.application.service import Application
from twisted.logger import ILogObserver
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.logs import twist


class TwistdTests(SynchronousTestCase):
    def test_observer(self):
        """The agent supplies the observer, unless the user has one, or a daemon would log to standard output."""
        self.patch(twist, "_RotatedFile", Mock())  # it would handle a signal of this process
        logs = twist.TwistLogs(Mock(json=False, level="info"))
        self.addCleanup(logs.close)
        defaults = dict.fromkeys(("logfile", "nodaemon", "logger", "syslog"))
        for options, supplies in (
            ({}, True),
            ({"nodaemon": True}, True),
            ({"logger": Mock()}, False),
            ({"logfile": "-"}, False),
        ):
            application = Application("test")
            logs.twistd_parent(defaults | options).setServiceParent(application)
            self.assertEqual(application.getComponent(ILogObserver) is not None, supplies, options)
