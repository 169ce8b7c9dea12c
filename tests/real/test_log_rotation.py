"""Rotation of logs by another program, such as logrotate."""

import os
import signal
from urllib.request import urlopen

from tests.real.process import DEADLINE_SECONDS, ProcessTestCase


class RotationTests(ProcessTestCase):
    """An agent with a log file and an audit file."""

    def test_hangUp(self) -> None:
        """
        After SIGHUP, the agent writes new log and audit files in place of the renamed ones, even if its configuration
        cannot be reloaded.
        """
        log, audit = self.directory / "agent.log", self.directory / "audit.json"
        host, port = self.own_address()
        file = self.configuration(
            addresses={"http": host},
            ports={"http": port},
            log_file=str(log),
            audit={"enabled": True, "sink": {"file": {"path": str(audit)}}},
        )
        agent = self.run_agent("-config-file", file)
        self.wait_until_it_serves(agent)
        urlopen(f"http://{host}:{port}/v1/status/leader", timeout=DEADLINE_SECONDS).close()
        self.comes(lambda: "/v1/status/leader" in audit.read_text(), True)
        for path in (log, audit):
            path.rename(f"{path}.1")
        os.remove(file)
        agent.signal(signal.SIGHUP)
        self.comes(log.exists, True)
        agent.signal(signal.SIGHUP)  # a thread reopens the file, so the first error may still be in the old one
        self.comes(lambda: "the agent keeps the old one" in log.read_text(), True)
        urlopen(f"http://{host}:{port}/v1/status/peers", timeout=DEADLINE_SECONDS).close()
        self.comes(lambda: "/v1/status/peers" in audit.read_text(), True)
