"""Replication of ACL policies with long rules."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

ROOT = "11111111-2222-3333-4444-555555555555"


class LargePolicyTests(SynchronousTestCase):
    @slow
    def test_separateEntries(self):
        """Large policies do not share a log entry, which could exceed what followers accept."""
        acl = {"enabled": True, "tokens": {"initial_management": ROOT, "replication": ROOT}}
        cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1", "acl": acl})
        with cluster:
            primary, secondary = cluster.servers
            secondary.kill()
            for name in "abc":
                policy = {"Name": name, "Rules": "#" * 400_000}
                primary.ask("PUT", "/v1/acl/policy", policy, {"X-Consul-Token": ROOT})
            secondary.start()
            cluster.advance(30)
            counts = [len(entry.data or b"") // 400_000 for entry in secondary.disk.log.entries]
            self.assertEqual([*filter(None, counts)], [1, 1, 1])
