"""Gossip over TLS where a firewall drops all UDP."""

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import long_search
from tests.real.namespaces.network import Site, skip_reason
from tests.real.namespaces.without_udp import observe
from tests.real.process import PATIENT_GOSSIP


@long_search
class WithoutUDPTests(SynchronousTestCase):
    """The shortest run of L{tests.real.namespaces.without_udp}."""

    def test_killedAgent(self) -> None:
        """Five agents join, and detect the killed one and no other. None tries to send a datagram."""
        if reason := skip_reason("nft"):
            raise SkipTest(reason)
        with Site() as site:
            observation = observe(site, seconds=0, **PATIENT_GOSSIP)
        self.assertEqual((observation.false_failures, observation.dropped_datagrams), (0, 0))
