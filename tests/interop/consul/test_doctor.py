"""
C{txconsul operator doctor} with Consul's own servers.

C{TXCONSUL_TEST_CONSUL} is the path of a consul program; without it this is skipped.
"""

import json
import os
import re
from unittest import SkipTest

from tests.real.process import AGENT, Process, ProcessTestCase, own_address, until

_OURS = AGENT[:-1]


class DoctorTests(ProcessTestCase):
    """Servers, and a client agent of ours that is asked."""

    def setUp(self) -> None:
        """Find the program, and its version."""
        super().setUp()
        consul = os.environ.get("TXCONSUL_TEST_CONSUL", "")
        if not consul:
            raise SkipTest("TXCONSUL_TEST_CONSUL is not set")
        self.consul = (consul, "agent")
        process = self.run_program(consul, "version")
        process.wait()
        found = re.search(r"Consul v1\.(\d+)", process.output)
        assert found is not None, process.output
        self.minor_version = int(found[1])
        self.processes: dict[str, Process] = {}
        self.hosts = {name: own_address()[0] for name in ("s1", "s2", "s3", "client")}

    def start(self, name: str, program: tuple[str, ...], *more: str) -> None:
        """Start an agent that joins the first server."""
        host = self.hosts[name]
        flags = (f"-node={name}", f"-bind={host}", f"-client={host}", f"-data-dir={self.directory / name}")
        join = (f"-retry-join={self.hosts['s1']}", "-retry-interval=1s")
        settings = {"ports": {"dns": -1}, "performance": {"raft_multiplier": 1}}
        self.processes[name] = self.run_program(*program, *flags, *join, "-hcl", json.dumps(settings), *more)

    def start_three(self, *programs: tuple[str, ...]) -> None:
        """Start three servers and the client, and wait until the doctor has reports of all and no complaint."""
        for number, program in enumerate(programs, 1):
            self.start(f"s{number}", program, "-server", "-bootstrap-expect=3")
        self.start("client", AGENT)
        self.finds("Examined: client, s1, s2, s3", 0)

    def finds(self, expected: str, status: int) -> str:
        """Ask until the text has these words. @return: the text, in one line."""
        seen = []

        def look() -> str:
            process = self.run_program(*_OURS, "operator", "doctor", f"-http-addr={self.hosts['client']}:8500")
            ended = process.wait()
            seen.append(text := " ".join(process.output.split()))
            return text if ended == status and expected in text else ""

        return until(look, lambda: seen[-1])

    def test_theirs(self) -> None:
        """
        For three Consul servers, the doctor exits with 0 and says once what it cannot examine, without causing errors
        in their logs. After two are killed, the lost quorum is its only finding.
        """
        self.start_three(self.consul, self.consul, self.consul)
        text = self.finds("Examined: ", 0)
        self.assertEqual(text.count("not those of Consul"), 1)
        self.assertIn("permissions of s1, s2, s3.", text)
        for name in ("s1", "s2", "s3"):
            self.assertNotIn("can't find method", self.processes[name].output)
        for name in ("s2", "s3"):
            self.processes[name].kill()
        text = self.finds("The quorum is lost: 1 of 3 voting servers answer", 2)
        self.assertNotIn("2. ", text)

    def test_mixed(self) -> None:
        """
        With two Consul servers and one of ours, the doctor exits with 0. A killed Consul server is then its only
        finding.
        """
        if self.minor_version < 21:
            raise SkipTest("needs Consul 1.21")
        self.start_three(self.consul, AGENT, self.consul)
        self.assertIn("permissions of s1, s3.", self.finds("Examined: ", 0))
        self.processes["s3"].kill()
        self.assertNotIn("2. ", self.finds("1. CRITICAL: Server s3 ", 2))

    def test_mixedWithOlder(self) -> None:
        """A server of ours cannot follow a leader of an old release, and both the doctor and the log say it."""
        if self.minor_version > 7:
            raise SkipTest("needs Consul 1.7 or older")
        self.start("s1", self.consul, "-server", "-bootstrap-expect=1")
        self.processes["s1"].wait_for("cluster leadership acquired")
        self.start("s2", AGENT, "-server")
        self.start("client", AGENT)
        self.finds("s2 hears nothing from the leader", 2)
        self.processes["s2"].wait_for("older release of Consul")
