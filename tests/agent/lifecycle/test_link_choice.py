"""Which calls to servers use the transport of the link C{wan}."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.server_members import pool_of, server_member
from txconsul.agent.lifecycle.parts.cluster import ClusterParts
from txconsul.rpc.dialer import Peer


class LinkChoiceTests(SynchronousTestCase):
    def uses_wan(self, peer, *members):
        parts = Mock(pools=Mock(wan=pool_of(*members)))
        parts._basic.configuration.datacenter = "dc1"
        return ClusterParts._is_on_wan_link(parts, peer)

    def test_datacenters(self):
        """A call to a server of another datacenter uses the WAN link. A call with the own or no datacenter does not."""
        peers = [Peer("a", "10.0.0.1:8300", datacenter) for datacenter in ("", "dc1", "dc2")]
        self.assertEqual([self.uses_wan(peer) for peer in peers], [False, False, True])

    def test_ownDatacenter(self):
        """
        A call within the datacenter uses the WAN link only if it goes to the port that the server announces in the WAN
        pool, and that port is not the ordinary server port 8300.
        """
        for announced, called, expected in (
            ("8302", 8302, True),
            ("8302", 8300, False),
            ("8300", 8300, False),
            ("invalid", 8302, False),
        ):
            peer, member = Peer("a", f"10.0.0.1:{called}", "dc1"), server_member("a.dc1", port=announced)
            self.assertEqual(self.uses_wan(peer, member), expected, (announced, called))
