"""No kind of request gets more expensive unnoticed."""

import subprocess
import sys

from twisted.trial.unittest import SynchronousTestCase

from benchmarks.calls import find_excesses
from tests import ROOT, slow


class CallTests(SynchronousTestCase):
    @slow
    def test_recorded(self) -> None:
        """No workload of L{benchmarks.calls} needs 10 % more Python calls than its recorded number."""
        if sys.version_info[:2] != (3, 15):
            self.skipTest("the numbers are those of Python 3.15")
        run = subprocess.run([sys.executable, "-m", "benchmarks.calls"], cwd=ROOT, capture_output=True, text=True)
        self.assertEqual(run.returncode, 0, f'{run.stderr}See "Count calls" in docs/internals/tools.md')

    def test_excesses(self) -> None:
        """
        C{find_excesses} reports a workload that needs at least 10 % more calls than recorded, and one that has no
        recorded number.
        """
        self.assertEqual(
            find_excesses({"near": 109, "above": 110, "new": 1}, {"near": 100, "above": 100}),
            ["above needs 110 calls; recorded: 100", "new needs 1 calls; recorded: none"],
        )
