"""Servers that each test configures itself."""

from tests.agent.cluster.secured import LoggingTestCase
from txconsul.testing import MemoryCluster


class FormingTestCase(LoggingTestCase):
    """Each test configures its servers."""

    def make(self, *configurations):
        """Start servers that have only these settings for joining and bootstrapping."""
        self.cluster = cluster = MemoryCluster(len(configurations))
        self.addCleanup(cluster.stop)
        for server, keys in zip(cluster.servers, configurations, strict=True):
            server.configuration |= {"bootstrap_expect": 0, "retry_join": [], **keys}
            server.start()
        return cluster.servers
