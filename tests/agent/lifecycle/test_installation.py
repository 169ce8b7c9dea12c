"""An installation that changes under a running agent."""

import os
from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.lifecycle.installation import CHECK_SECONDS, InstallationCheck
from txconsul.storage.disk_thread import Inline


class InstallationTests(SynchronousTestCase):
    def setUp(self):
        self.package, self.warnings, self.clock = Path(self.mktemp()), AgentWarnings(), Clock()
        (self.package / "part").mkdir(parents=True)
        self.install("1.0", "code")
        InstallationCheck(self.warnings, Inline(), self.clock, str(self.package / "__init__.py")).startService()

    def install(self, version, code):
        """Replace the files, and return the warnings after the next check. None removes a file."""
        for name, text in (("__init__.py", version), ("part/module.py", code)):
            (path := self.package / name).unlink(missing_ok=True)
            if text is not None:
                path.write_text(text)
                os.utime(path, (self.clock.seconds(),) * 2)
        self.clock.advance(CHECK_SECONDS)
        return self.warnings.codes

    def test_changes(self):
        """Another release, other code or a removed package gives a warning, until the first files are back."""
        for files in (("2.0", "code"), ("1.0", "other code"), ("1.0", None), (None, None)):
            self.assertEqual(self.install(*files), ("needs-restart",), files)
            self.assertEqual(self.install("1.0", "code"), ())

    def test_sameFiles(self):
        """Installing the same files again gives no warning."""
        self.assertEqual(self.install("1.0", "code"), ())
