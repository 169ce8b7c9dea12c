"""The transport with which the demo cuts links."""

from pathlib import Path

from twisted.internet.defer import succeed
from twisted.internet.error import NoRouteError
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests import slow
from txconsul.testing.contracts import TransportContract
from txconsul.testing.cut_transport import transport


@slow
class ContractTests(TransportContract, TestCase):
    options = {"directory": "no-cuts"}
    bad_options = ({}, {"directory": "no-cuts", "colour": "blue"})
    links = ("wan",)

    def make_provider(self):
        return transport


class RecordingNetwork:
    def __init__(self):
        self.sent = []

    def connect(self, description, factory):
        protocol = factory.buildProtocol(None)
        protocol.makeConnection(StringTransport())
        return succeed(protocol)

    def datagrams(self, description, receiver):
        receiver.makeConnection(self)

    def write(self, data, address):
        self.sent.append(address[1])


class CutTests(SynchronousTestCase):
    def setUp(self):
        self.file = Path(self.mktemp(), "8302")
        self.file.parent.mkdir()
        self.below = RecordingNetwork()
        self.network = transport.network({"directory": str(self.file.parent)}, self.below, None)

    def connect(self, port):
        return self.network.connect(f"tcp:127.0.0.1:{port}", Factory.forProtocol(Protocol))

    def test_datagrams(self):
        """
        Datagrams to a port are dropped while a file with that port's number exists. Those to other ports are sent.
        """
        self.network.datagrams("udp:0", sender := DatagramProtocol())
        self.file.touch()
        for port in 8301, 8302:
            sender.transport.write(b"ping", ("127.0.0.1", port))
        self.assertEqual(self.below.sent, [8301])

    def test_connections(self):
        """
        While a file with a port's number exists, open connections to that port are closed at their next read or write,
        and new ones fail. Other ports are not affected, and deleting the file allows connections again.
        """
        writer, reader, other = (self.successResultOf(self.connect(port)).transport for port in (8302, 8302, 8301))
        self.file.touch()
        writer.writeSequence([b"call"])
        reader.dataReceived(b"reply")
        other.write(b"call")
        states = [(one.transport.disconnected, one.transport.value()) for one in (writer, reader, other)]
        self.assertEqual(states, [(True, b""), (True, b""), (False, b"call")])
        self.failureResultOf(self.connect(8302), NoRouteError)
        self.file.unlink()
        self.successResultOf(self.connect(8302))
