"""The transport C{tls} on the links for calls."""

from unittest.mock import Mock

from twisted.internet.protocol import Factory
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import Unavailable
from txconsul.transports.tls.provider import TLSProvider


class CallsTests(SynchronousTestCase):
    def test_tlsTurnedOff(self) -> None:
        """After a reload without C{verify_outgoing}, no call goes out in clear."""
        below, context = Mock(), Mock(link="wan", traffic="calls")
        network = TLSProvider().network({}, below, context)
        network.connect("tcp:10.0.0.1:8300", Factory())
        context.tls.outgoing.return_value = None
        self.failureResultOf(network.connect("tcp:10.0.0.1:8300", Factory()), Unavailable)
        self.assertEqual(below.connect.call_count, 1)
