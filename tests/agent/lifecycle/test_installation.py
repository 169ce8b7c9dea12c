"""An installation that changes under a running agent."""

from __future__ import annotations

from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.doctor.warnings import AgentWarnings
from txconsul.agent.lifecycle.installation import CHECK_SECONDS, InstallationCheck
from txconsul.storage.disk_thread import Inline


class InstallationTests(SynchronousTestCase):
    def test_changes(self):
        """A replaced or removed package gives a warning."""
        for change in (Path.unlink, lambda path: path.write_text("newer")):
            path, warnings, clock = Path(self.mktemp()), AgentWarnings(), Clock()
            path.write_text("old")
            InstallationCheck(warnings, Inline(), clock, str(path)).startService()
            clock.advance(CHECK_SECONDS)
            self.assertEqual(warnings.codes, ())
            change(path)
            clock.advance(CHECK_SECONDS)
            self.assertEqual(warnings.codes, ("needs-restart",))
