"""
Starting with a large state: C{benchmarks/startup.py} measures a million keys, this test a tenth.
"""

from pathlib import Path

from benchmarks.startup import build, start
from tests import long_search
from tests.real.process import ROOT, ProcessTestCase

KEYS = 100_000


@long_search
class StartupTests(ProcessTestCase):
    """A server with a snapshot and a log behind it."""

    def test_fromSnapshot(self) -> None:
        """The server becomes the leader, logs the restored snapshot, and has every key, also those of the log."""
        build(self.data, KEYS, log=500)
        _, _, lines = start(Path(self.data), ROOT, self.bind_host)
        output = "\n".join(lines)
        self.assertRegex(output, r"restoring snapshot \S+ bytes=\d+")
        self.assertRegex(output, r"restored snapshot \S+ in \d+\.\d s")
        process = self.started()
        keys = self.ask("GET", "/v1/kv/?keys").json()
        self.assertEqual(len(keys), KEYS + 500)
        self.assertEqual(keys, sorted(keys))
        self.assertEqual(self.value("service/01/instance/0000065"), b"value 65")
        self.assertEqual(self.value("late/499"), b"x")
        self.stopped(process)
