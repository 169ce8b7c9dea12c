"""A benchmark runs the code of the program that it is given."""

import os
from pathlib import Path
from unittest.mock import MagicMock, patch

from twisted.trial.unittest import SynchronousTestCase

from benchmarks.agents import ROOT, Agent
from benchmarks.recovery import start_again
from benchmarks.secured import SecuredAgent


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


class RecoveryProgramTests(SynchronousTestCase):
    def take_turn(self, first, second):
        """Return the options of the process of an agent that has run one program and now gets another. None starts."""
        self.directory = Path(self.mktemp()).absolute()
        (self.directory / "data.filled").mkdir(parents=True)
        settings = {"node_name": "server1", "bind_addr": "127.0.0.1", "data_dir": str(self.directory / "data")}
        with patch("benchmarks.secured.subprocess") as module, patch.dict(os.environ, PYTHONPATH="inherited"):
            servers = [SecuredAgent(self.directory, settings, first)]
            (self.directory / "data").mkdir()
            (self.directory / "data" / "written").touch()
            start_again(MagicMock(agents=servers, servers=servers), second)
        return module.Popen.call_args.kwargs

    def test_checkout(self):
        """In the turn of this checkout, an agent has it as its C{PYTHONPATH}."""
        self.assertEqual(self.take_turn("old/txconsul", "")["env"]["PYTHONPATH"], str(ROOT))

    def test_otherProgram(self):
        """In the turn of another program, an agent gets no C{PYTHONPATH}."""
        self.assertNotIn("PYTHONPATH", self.take_turn("", "old/txconsul")["env"])

    def test_workingDirectory(self):
        """An agent does not run in the benchmark's working directory, from which Python could import this checkout."""
        self.assertEqual(self.take_turn("", "old/txconsul")["cwd"], self.directory)

    def test_sameData(self):
        """A program does not get the data that the turn before it has written."""
        self.take_turn("", "old/txconsul")
        self.assertEqual([*(self.directory / "data").iterdir()], [])
