"""The renewal of a token that a rate limit refuses."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

TOKENS = dict.fromkeys(("initial_management", "agent", "replication"), "root")
ACL = {"enabled": True, "default_policy": "deny", "down_policy": "allow", "token_ttl": "2s", "tokens": TOKENS}


@slow
class SecondaryClientTests(SynchronousTestCase):
    """A client agent in a secondary datacenter has cached the anonymous token, and C{down_policy} is C{allow}."""

    def setUp(self) -> None:
        configuration = {"primary_datacenter": "dc1", "acl": ACL}
        self.cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"), configuration=configuration)
        self.cluster.start()
        self.addCleanup(self.cluster.stop)
        self.assertEqual(self.register(), 403)

    def register(self) -> int:
        """Return the status of a registration without a token, after the cached token has become outdated."""
        self.cluster.advance(5)
        return self.cluster["dc2-client1"].ask("PUT", "/v1/agent/service/register", {"Name": "web"}).status

    def test_rateLimit(self) -> None:
        """
        If the primary datacenter's rate limit refuses the renewal of a token, the request gets 429 and is not allowed
        by C{down_policy}.
        """
        entry = {"Kind": "rate-limit", "Name": "global", "Config": {"Priority": True, "ReadRate": 0}}
        self.cluster["dc1-server1"].ask("PUT", "/v1/config?token=root", entry)
        self.assertEqual(self.register(), 429)

    def test_outage(self) -> None:
        """If the primary datacenter is silent, C{down_policy = "allow"} lets a registration without a token succeed."""
        self.cluster["dc1-server1"].kill(silent=True)
        self.assertEqual(self.register(), 200)
