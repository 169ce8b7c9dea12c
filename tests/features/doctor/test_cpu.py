"""The doctor and a server that lacks CPU time."""

from twisted.internet.defer import Deferred

from tests import slow
from tests.clusters import MemoryClusterTestCase
from txconsul.agent.environment import Environment
from txconsul.features.doctor.reports.examiner import Examiner
from txconsul.records.raft.status import ProcessLimits
from txconsul.testing import memory_agent


@slow
class ShortageTests(MemoryClusterTestCase):
    def setUp(self):
        limits = ProcessLimits(millicores=100, memory_max=1 << 27, memory_used=1 << 26)
        self.patch(memory_agent, "Environment", lambda **keys: Environment(**keys, limits=lambda: limits))
        self.start(1, 1)
        self.server = self.cluster["server1"]

    def throttle(self):
        """Make each delayed call of the server late."""
        clock = self.server._clock
        call = clock.callLater
        return self.patch(clock, "callLater", lambda delay, *rest, **more: call(delay + 0.04, *rest, **more))

    def problems(self):
        self.cluster.advance(4)
        self.findings = self.cluster["client1"].ask("GET", "/v1/txconsul/diagnosis").json()["Findings"] or []
        return [finding["Problem"] for finding in self.findings]

    def test_named(self):
        """
        If a server's timers run late, the first diagnosis reports C{lack-of-cpu} with its CPU and memory limits. The
        finding ends when the timers are on time again.
        """
        throttling = self.throttle()
        self.assertEqual(self.problems(), ["lack-of-cpu"])
        self.assertRegex(self.findings[0]["Cause"], "^server1 .* limit of 0.1 CPUs. Its memory limit is")
        throttling.restore()
        self.assertEqual(self.problems(), [])

    def test_disk(self):
        """
        At a server that lacks CPU time, disk syncs of 0.15 seconds are not reported as a slow disk, but syncs of 0.9
        seconds are.
        """
        self.throttle()
        for seconds, expected in ((0.15, ["lack-of-cpu"]), (0.9, ["lack-of-cpu", "slow-disk"])):
            self.server.disk.sync_seconds = lambda seconds=seconds: seconds
            for number in range(50):
                self.server.ask("PUT", "/v1/kv/a", str(number))
            self.assertEqual(self.problems(), expected)

    def test_withoutReport(self):
        """The CPU is also named if the server does not finish its report."""
        self.throttle()
        self.patch(Examiner, "report", lambda *arguments: Deferred())
        self.assertEqual(self.problems(), ["lack-of-cpu"])
