"""An agent goes on serving while one of its files cannot be written. Opening a FIFO hangs, as on a bad disk."""

import hashlib
import os
from pathlib import Path

from tests.real.process import ProcessTestCase


class HangingDiskTests(ProcessTestCase):
    """A real agent."""

    def test_checkState(self) -> None:
        """
        While writing a TTL check's state file hangs, the check's update takes effect and other requests are answered.
        The state is saved once the write can go on.
        """
        process = self.started(checks=[{"id": "beat", "name": "beat", "ttl": "1h"}])
        states = Path(self.data, "checks", "state")
        states.mkdir(parents=True, exist_ok=True)
        fifo = states / hashlib.sha256(b"beat").hexdigest()
        os.mkfifo(fifo)
        self.assertEqual(self.ask("PUT", "/v1/agent/check/pass/beat").status, 200)
        self.assertEqual(self.ask("GET", "/v1/agent/checks").json()["beat"]["Status"], "passing")
        self.assertEqual(self.ask("PUT", "/v1/agent/reload").status, 200)
        self.assertEqual(fifo.read_bytes(), b"")  # the agent goes on, and replaces it
        self.stopped(process)
        self.assertIn(b'"Status":"passing"', fifo.read_bytes())
