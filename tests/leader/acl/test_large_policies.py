"""Replication of large ACL objects."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

ROOT = "11111111-2222-3333-4444-555555555555"


class LargePolicyTests(SynchronousTestCase):
    @slow
    def test_separateEntries(self):
        """Large policies, roles and tokens are not all in one log entry, which could exceed what followers accept."""
        acl = {"enabled": True, "tokens": {"initial_management": ROOT, "replication": ROOT}}
        acl["enable_token_replication"] = True
        cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1", "acl": acl})
        with cluster:
            primary, secondary = cluster.servers
            secondary.kill()
            for name in "abc":
                for kind, field in (("policy", "Rules"), ("role", "Description"), ("token", "Description")):
                    body = {field: "#" * 400_000} | ({} if kind == "token" else {"Name": name})
                    primary.ask("PUT", f"/v1/acl/{kind}", body, {"X-Consul-Token": ROOT})
            secondary.start()
            cluster.advance(30)
            counts = [len(entry.data or b"") // 400_000 for entry in secondary.disk.log.entries]
            self.assertEqual(sum(counts), 9)
            self.assertLess(max(counts), 3)
