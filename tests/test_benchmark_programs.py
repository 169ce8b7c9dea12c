"""A benchmark runs the code of the program that it is given."""

import os
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from benchmarks.agents import ROOT, Agent


class BenchmarkProgramTests(SynchronousTestCase):
    def python_path(self, **options):
        """Return the C{PYTHONPATH} of an agent, whose benchmark has one of its own. No process is started."""
        with patch("benchmarks.agents.subprocess") as module, patch.dict(os.environ, PYTHONPATH="inherited"):
            Agent("127.0.0.1", **options).stop()
        return module.Popen.call_args.kwargs["env"].get("PYTHONPATH")

    def test_checkout(self):
        """A benchmark agent without a given program has this checkout as its C{PYTHONPATH}."""
        self.assertEqual(self.python_path(), str(ROOT))

    def test_otherProgram(self):
        """A benchmark agent that runs another program gets no C{PYTHONPATH}, not even the inherited one."""
        self.assertIsNone(self.python_path(program="old/txconsul"))

    def test_profile(self):
        """A profile of another program is refused, since the profiler would run this checkout."""
        self.assertRaises(SystemExit, self.python_path, program="old/txconsul", profile="profile")
