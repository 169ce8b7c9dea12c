"""The metrics of background jobs and of the disk."""

from twisted.internet.task import Clock

from tests.agent.monitoring.changing import MetricsTestCase, changes
from txconsul.agent.introspection import host_info
from txconsul.agent.server.gauges import disk_gauges
from txconsul.storage.disk_thread import Inline


class DiskTests(MetricsTestCase):
    @changes("data_dir.full job.failing job.last_success")
    def test_full(self) -> None:
        """
        While the disk is full, C{data_dir.full} and anti-entropy's C{job.failing} are 1. When there is room again, both
        return to 0 and C{job.last_success} advances.
        """
        self.begin(1)
        server, job = self.cluster["server1"], {"area": "catalog", "name": "anti_entropy"}
        self.assertEqual((self.value("data_dir.full"), self.value("job.failing", **job)), (0, 0))
        before = self.value("job.last_success", **job)
        server.disk.full = True
        self.ask("PUT", "agent/service/register", {"Name": "web"})
        self.cluster.advance(30)
        self.assertEqual((self.value("data_dir.full"), self.value("job.failing", **job)), (1, 1))
        server.disk.full = False
        self.cluster.advance(45)
        self.assertEqual((self.value("data_dir.full"), self.value("job.failing", **job)), (0, 0))
        self.assertGreater(self.value("job.last_success", **job), before + 30)

    def test_free(self) -> None:
        """C{data_dir.free_percent} is 8 if 92% of the disk is used."""
        self.begin(1)
        agent = self.cluster["server1"].agent
        assert agent is not None
        self.patch(host_info, "disk", lambda path: {"usedPercent": 92.0})
        gauges = disk_gauges(agent.server, host_info.DiskUsage("data", Inline(), Clock()))
        self.assertEqual({gauge.name: gauge.value for gauge in gauges}["data_dir.free_percent"], 8.0)
