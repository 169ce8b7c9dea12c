"""A server works on a Python that was built without the headers of optional libraries."""

import sys

from tests.real.process import ROOT, ProcessTestCase

#: A new process: a fork would have the modules already.
RUN = """
import sys
sys.modules.update(dict.fromkeys(["_lzma", "_bz2", "_sqlite3", "readline", "_ctypes"]))
from txconsul.__main__ import run
raise SystemExit(run())
"""


class MissingModulesTests(ProcessTestCase):
    def serve(self):
        arguments = sys.executable, "-c", RUN, "agent", "-config-file", self.configuration()
        process = self.run_program(*arguments, env={"PYTHONPATH": str(ROOT)})
        self.wait_until_it_serves(process)
        return process

    def test_snapshot(self):
        """The server writes a snapshot, which needs a CRC-64, and starts from it."""
        first = self.serve()
        self.put("a", b"kept")
        self.assertEqual(self.ask("GET", "/v1/snapshot").status, 200)
        self.stopped(first)
        second = self.serve()
        self.assertEqual(self.ask("GET", "/v1/kv/a?raw").body, b"kept")
        self.stopped(second)
        self.assertNotIn("Traceback", first.output + second.output)
