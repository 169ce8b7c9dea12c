"""Handing a connection over to another protocol."""

from twisted.internet.testing import AccumulatingProtocol, StringTransport
from twisted.trial.unittest import SynchronousTestCase

from txconsul.net.protocol_switch import ProtocolSwitch


class ProtocolSwitchTests(SynchronousTestCase):
    def test_nested(self) -> None:
        """Data reaches the last protocol if the inner switch hands over later."""
        outer, inner, last = ProtocolSwitch(), ProtocolSwitch(), AccumulatingProtocol()
        outer.makeConnection(StringTransport())
        outer.hand_over(inner)
        inner.hand_over(last, b"a")
        outer.dataReceived(b"b")
        self.assertEqual(last.data, b"ab")
