"""The counting transport: txconsul's contracts, and the counters."""

from twisted.internet import reactor
from twisted.internet.protocol import DatagramProtocol
from twisted.trial.unittest import TestCase
from txconsul_example.counting import CountingNetwork, CountingTransport

from txconsul.net.direct import DirectNetwork
from txconsul.testing.contracts import NetworkContract, TransportContract


class TransportTests(TransportContract, TestCase):
    bad_options = [{"colour": "blue"}]

    def make_provider(self):
        return CountingTransport()


class NetworkTests(NetworkContract, TestCase):
    def make_network(self):
        return CountingNetwork(DirectNetwork(reactor))

    async def test_sentDatagramsAreCounted(self):
        network, sender = self.make_network(), DatagramProtocol()
        port = await network.datagrams("udp:0:interface=127.0.0.1", sender)
        self.addCleanup(port.stopListening)
        sender.transport.write(b"four", ("127.0.0.1", port.getHost().port))
        self.assertEqual(network.bytes_sent, 4)
