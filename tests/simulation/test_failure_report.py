"""The report of a failed simulation, which must be reproducible."""

import re
import subprocess
import sys
from io import StringIO
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from simulation.__main__ import main, simulate
from simulation.failure_report import Transcript
from tests import long_search
from tests.mutations.hunt import hunt
from tests.mutations.mistakes import MISTAKES


class ReportTests(SynchronousTestCase):
    """A planted error is reported like a real one."""

    def run_main(self, *arguments: str) -> tuple[int, str]:
        """Return exit status and output of the command."""
        out = StringIO()
        with (
            patch("sys.stdout", out),
            patch("simulation.__main__.globalLogBeginner"),
            patch("simulation.__main__.discard_log"),
        ):
            status = main(arguments)
        return status, out.getvalue()

    def test_again(self) -> None:
        """The command in the report gives the same failure in the same format."""
        found = hunt("second_vote", range(200))
        assert found is not None
        with MISTAKES["second_vote"][0]():
            report = simulate(found.seed)
            assert report is not None
            lines = report.splitlines()
            self.assertRegex(lines[0], r"^FAILED: . votes for . in term \d+, had voted for . at \d+\.\d{3} s \(\w+\)$")
            again = re.fullmatch(r"  again:   python -m simulation (raft --seed \d+ --until \d+\.\d)", lines[1])
            assert again is not None
            self.assertRegex(lines[2], r"^  world:   [35] servers, .*commit \w+$")
            self.assertRegex(lines[3], r"^  last:    \d+\.\d{3} .> ")
            status, output = self.run_main(*again[1].split(), "--lines", "12")
        self.assertEqual((status, output.strip()), (1, report))

    @long_search
    def test_nothingFound(self) -> None:
        """Without a failure, the summary says so, and the status is 0."""
        status, output = self.run_main("raft", "--seeds", "2", "--first", "1")
        self.assertEqual(status, 0)
        self.assertRegex(output, r"(?m)^2 seeds from 1: 0 failed, 6 histories are linearizable, \d+ s\n\Z")

    @long_search
    def test_severalProcesses(self) -> None:
        """The same worlds can run in several processes, however Python starts them."""
        command = [sys.executable, "-m", "simulation", "raft", "--seeds", "2", "--first", "1", "--jobs", "2"]
        output = subprocess.run(command, capture_output=True, text=True, check=True, timeout=300).stdout
        result = output.splitlines()[-1]  # on a busy machine, its progress comes first
        self.assertRegex(result, r"^2 seeds from 1: 0 failed, 6 histories are linearizable, \d+ s$")

    def test_lastLinesOfThoseConcerned(self) -> None:
        """A transcript returns its last lines, optionally only those of some servers."""
        transcript = Transcript()
        for number in range(1000):
            transcript.add(number / 10, f"{'ab'[number % 2]}> does {number}")
        self.assertEqual(transcript.last(2, ("a>",)), ["99.600 a> does 996", "99.800 a> does 998"])
        self.assertEqual(transcript.count, 1000)
        self.assertLess(len(transcript.lines), 1000)
