"""A transport that counts the bytes of a link in the agent's metrics. It does not change what is sent."""

from twisted.internet.interfaces import IHalfCloseableProtocol
from twisted.internet.protocol import DatagramProtocol
from twisted.plugin import IPlugin
from twisted.protocols.policies import ProtocolWrapper, WrappingFactory
from twisted.python.components import proxyForInterface
from zope.interface import alsoProvides, implementer

from txconsul.interfaces import INetwork, ITransportProvider


@implementer(IPlugin, ITransportProvider)
class CountingTransport:
    name = "counting"

    def network(self, options, below, context):
        if options:
            raise ValueError(f"unknown option {min(options)!r}")
        labels = {"link": context.link, "traffic": context.traffic}
        network = CountingNetwork(below)
        context.metrics.counted("example.bytes_sent", lambda: network.bytes_sent, **labels)
        context.metrics.counted("example.bytes_received", lambda: network.bytes_received, **labels)
        return network


class CountingNetwork(proxyForInterface(INetwork, "below")):
    """Wraps the protocols. The clock and the resolver are those of the network below."""

    def __init__(self, below):
        self.below = below
        self.bytes_sent = 0
        self.bytes_received = 0

    def listen(self, description, factory):
        return self.below.listen(description, CountingFactory(factory, self))

    def connect(self, description, factory):
        connected = self.below.connect(description, CountingFactory(factory, self))
        return connected.addCallback(lambda wrapper: wrapper.protocol)

    def datagrams(self, description, receiver):
        return self.below.datagrams(description, CountingDatagrams(receiver, self))


class CountingFactory(WrappingFactory):
    noisy = False

    def __init__(self, factory, network):
        super().__init__(factory)
        self.network = network

    def buildProtocol(self, address):
        protocol = self.wrappedFactory.buildProtocol(address)
        return None if protocol is None else CountingStream(self, protocol)


class CountingStream(ProtocolWrapper):
    """Is the protocol of a connection, and the transport of the wrapped protocol."""

    def __init__(self, factory, protocol):
        super().__init__(factory, protocol)
        self.protocol = protocol

    def makeConnection(self, transport):
        super().makeConnection(transport)
        if IHalfCloseableProtocol.providedBy(self.protocol):  # optional: for snapshots with Consul's agents
            alsoProvides(self, IHalfCloseableProtocol)

    def dataReceived(self, data):
        self.factory.network.bytes_received += len(data)
        super().dataReceived(data)

    def write(self, data):
        self.factory.network.bytes_sent += len(data)
        super().write(data)

    def writeSequence(self, data):
        self.write(b"".join(data))

    def readConnectionLost(self):
        self.protocol.readConnectionLost()

    def writeConnectionLost(self):
        self.protocol.writeConnectionLost()


class CountingDatagrams(DatagramProtocol):
    """Is the protocol of a UDP port, and the transport of the wrapped receiver."""

    noisy = False

    def __init__(self, receiver, network):
        self.receiver = receiver
        self.network = network

    def __getattr__(self, name):
        return getattr(self.transport, name)

    def startProtocol(self):
        self.receiver.makeConnection(self)

    def stopProtocol(self):
        self.receiver.doStop()

    def connectionRefused(self):
        self.receiver.connectionRefused()

    def datagramReceived(self, data, address):
        self.network.bytes_received += len(data)
        self.receiver.datagramReceived(data, address)

    def write(self, data, address=None):
        self.network.bytes_sent += len(data)
        self.transport.write(data, address)
