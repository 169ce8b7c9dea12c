"""What passes a relay to an instance before that has responded in TLS."""

from random import Random

from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.agent.dial_out.hellos import client_hello, is_at_most_hello
from txconsul.agent.dial_out.hello_relay import RECORD_BYTES_MAX, HelloRelay
from txconsul.net.poller import BulkPoller

HELLO = client_hello()
RESPONSE = b"\x16\x03\x03\x00\x04\x02\x00\x00\x00"


class HelloRelayTests(SynchronousTestCase):
    def setUp(self):
        self.strangers = []
        self.relay = HelloRelay(BulkPoller(), lambda relay: None)
        self.relay.on_stranger = lambda: self.strangers.append(True)
        self.caller, self.target = StringTransport(lenient=True), StringTransport(lenient=True)
        self.relay.far.makeConnection(self.target)
        self.relay.near.makeConnection(self.caller)

    def assert_aborted(self):
        self.assertEqual((self.caller.disconnected, self.target.disconnected), (True, True))

    def test_restWaits(self):
        """What follows the caller's hello is passed on only after the target's hello, and the caller waits."""
        self.relay.near.dataReceived(HELLO + b"early")
        self.assertEqual((self.target.value(), self.caller.producerState), (HELLO, "paused"))
        self.relay.far.dataReceived(RESPONSE)
        self.assertEqual((self.target.value(), self.caller.value()), (HELLO + b"early", RESPONSE))

    def test_pieces(self):
        """Both hellos may arrive byte by byte, and each connection is read until its hello is known."""
        for end, transport, data in ((self.relay.near, self.caller, HELLO), (self.relay.far, self.target, RESPONSE)):
            for byte in data:
                self.assertEqual(transport.producerState, "producing")
                end.dataReceived(bytes([byte]))
        self.assertEqual((self.target.value(), self.caller.value()), (HELLO, RESPONSE))

    def test_secondHello(self):
        """The target gets only one hello before it responds."""
        self.relay.near.dataReceived(HELLO)
        self.relay.near.dataReceived(HELLO)
        self.assertEqual(self.target.value(), HELLO)

    def test_noHello(self):
        """A caller that begins with anything else is aborted, and the target gets nothing."""
        too_long = HELLO[:3] + (RECORD_BYTES_MAX + 1).to_bytes(2) + HELLO[5:]
        for data in (b"GET / HTTP/1.1\r\n", RESPONSE, b"\x17" + HELLO[1:], too_long, b"\x16\x03\x01\x00\x00\x01"):
            self.setUp()
            self.relay.near.dataReceived(data)
            self.assert_aborted()
            self.assertEqual((self.target.value(), self.strangers), (b"", []))

    def test_otherResponse(self):
        """A response that is not TLS does not reach the caller, and is reported."""
        self.relay.near.dataReceived(HELLO + b"early")
        self.relay.far.dataReceived(b"HTTP/1.1 400 Bad Request\r\n")
        self.assert_aborted()
        self.assertEqual((self.target.value(), self.caller.value(), self.strangers), (HELLO, b"", [True]))

    def test_targetSpeaksFirst(self):
        """A target that sends something before the caller's hello is no instance, even if that looks like TLS."""
        self.relay.far.dataReceived(RESPONSE)
        self.assert_aborted()

    def test_alert(self):
        """The caller gets the alert by which an instance refuses its hello."""
        self.relay.near.dataReceived(HELLO)
        self.relay.far.dataReceived(alert := b"\x15\x03\x03\x00\x02\x02\x46")
        self.assertEqual(self.caller.value(), alert)

    def test_lostBeforeResponse(self):
        """If either connection ends before the response, the other is aborted."""
        for lost, other in (("near", "target"), ("far", "caller")):
            self.setUp()
            self.relay.near.dataReceived(HELLO)
            getattr(self.relay, lost).connectionLost()
            self.assertTrue(getattr(self, other).disconnected)

    def test_damagedInput(self):
        """Whatever a caller sends in whichever pieces, a silent target gets at most a hello."""
        random = Random(1)
        for _ in range(tries(100)):
            self.setUp()
            data = bytearray(HELLO + random.randbytes(50))
            data[random.randrange(12)] = random.randrange(256)
            while data and not self.caller.disconnected:
                size = random.choice((1, 5, 700))
                self.relay.near.dataReceived(bytes(data[:size]))
                del data[:size]
            self.assertTrue(is_at_most_hello(self.target.value()))
