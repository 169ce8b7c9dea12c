"""Correct transports that have less than the built-in ones."""

from __future__ import annotations

from twisted.internet.protocol import Protocol
from twisted.protocols.policies import ProtocolWrapper, WrappingFactory
from twisted.python.components import proxyForInterface
from zope.interface import alsoProvides, implementer

from txconsul.interfaces import INetwork, ISinglePortNetwork, ITransportProvider


class Minimal(Protocol):
    """Has only what C{INetwork} requires. It delivers the first three and the last three bytes of a read singly."""

    def __init__(self, factory, protocol):
        self.wrappedProtocol = protocol

    def connectionMade(self):
        self.wrappedProtocol.makeConnection(self)

    def dataReceived(self, data):
        head, rest = data[:3], data[3:]
        for piece in filter(None, [*(bytes([byte]) for byte in head), rest[:-3], *(bytes([b]) for b in rest[-3:])]):
            self.wrappedProtocol.dataReceived(piece)

    def connectionLost(self, reason):
        self.wrappedProtocol.connectionLost(reason)

    def registerProducer(self, producer, streaming):
        assert streaming
        self.transport.registerProducer(producer, streaming)

    def __getattr__(self, name):
        if name not in (
            *("write", "writeSequence", "loseConnection", "abortConnection", "disconnecting", "getPeer", "getHost"),
            *("pauseProducing", "resumeProducing", "unregisterProducer"),
        ):
            raise AttributeError(name)
        return getattr(self.transport, name)


class WrappedNetwork(proxyForInterface(INetwork)):
    def __init__(self, original, wrapper=ProtocolWrapper):
        self.original = original
        self._factory = type("Factory", (WrappingFactory,), {"protocol": wrapper, "noisy": False})

    def listen(self, description, factory):
        return self.original.listen(description, self._factory(factory))

    def connect(self, description, factory):
        return self.original.connect(description, self._factory(factory)).addCallback(lambda one: one.wrappedProtocol)


@implementer(ITransportProvider)
class Wrapping:
    """Puts a wrapper around each protocol. Twisted's own does not pass on a half-close."""

    name = "wrapping"

    def __init__(self, wrapper=ProtocolWrapper):
        self._wrapper = wrapper

    def network(self, options, below, context):
        if options:
            raise ValueError("it has no options")
        return WrappedNetwork(below, self._wrapper)


class Encoded(ProtocolWrapper):
    """Flips a bit of each byte, so both sides need it."""

    table = bytes(byte ^ 0x80 for byte in range(256))

    def write(self, data):
        self.transport.write(bytes(data).translate(self.table))

    def writeSequence(self, pieces):
        self.write(b"".join(pieces))

    def dataReceived(self, data):
        self.wrappedProtocol.dataReceived(data.translate(self.table))


class EncodedOrPlain(Encoded):
    """Accepts connections of both kinds. The first bytes of agents are below 128."""

    is_decided = False

    def dataReceived(self, data):
        if not self.is_decided and data[0] < 0x80:
            self.table = None
        self.is_decided = True
        super().dataReceived(data)


@implementer(ITransportProvider)
class SinglePortEncoding:
    """Carries C{wan} alone. Its options C{accept=plain} and C{send=plain} are for changing a running federation."""

    name = "single"

    def network(self, options, below, context):
        if set(options) - {"accept", "send"}:
            raise ValueError("unknown option")

        class Network(WrappedNetwork):
            listen = WrappedNetwork(below, EncodedOrPlain if "accept" in options else Encoded).listen

        network = Network(below, ProtocolWrapper if "send" in options else Encoded)
        if context.traffic == "gossip":
            alsoProvides(network, ISinglePortNetwork)
        return network
