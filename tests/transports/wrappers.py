"""Correct transports that have less than the built-in ones."""

from twisted.application.service import Service
from twisted.internet.protocol import Protocol
from twisted.protocols.policies import ProtocolWrapper, WrappingFactory
from twisted.python.components import proxyForInterface
from zope.interface import alsoProvides, implementer

from txconsul.interfaces import INetwork, ISinglePortNetwork, ITransportProvider
from txconsul.transports.endpoints import EndpointTransport
from txconsul.transports.framing import FramedNetwork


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


class Layered(EndpointTransport):
    """Puts a wrapper around the protocols of both endpoints, or another one around those of the server."""

    name = "layered"

    def __init__(self, client=ProtocolWrapper, server=None, *, changes_bytes=True):
        self._client, self._server, self.changes_bytes = client, server or client, changes_bytes

    def wrap_client(self, endpoint, *_):
        return endpoint.wrapped(type("Factory", (WrappingFactory,), {"protocol": self._client}))

    def wrap_server(self, endpoint, *_):
        return endpoint.wrapped(type("Factory", (WrappingFactory,), {"protocol": self._server}))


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


class ServedNetwork(Service, proxyForInterface(INetwork)):
    """Records its start, its stop, and whether it listens or connects before, between or after them."""

    def __init__(self, below, context, provider):
        self.original, self.context, self._provider, self.events = below, context, provider, []

    def startService(self):
        self.events.append("start")
        return self._provider.start()

    def stopService(self):
        self.events.append("stop")
        return self._provider.stop()

    def _used(self):
        if self.events[-1:] != ["use"]:
            self.events.append("use")
        return self.original

    def listen(self, description, factory):
        return self._used().listen(description, factory)

    def connect(self, description, factory):
        return self._used().connect(description, factory)


@implementer(ITransportProvider)
class Serving:
    """Its networks are services, which call C{start} and C{stop}. Those for gossip are inside a C{FramedNetwork}."""

    name = "serving"

    def __init__(self, start=lambda: None, stop=lambda: None):
        self.start, self.stop, self.networks = start, stop, []

    def network(self, options, below, context):
        self.networks.append(network := ServedNetwork(below, context, self))
        return FramedNetwork(network, context) if context.traffic == "gossip" else network

    def events(self, node):
        """Return the link and the events of each network of a node that has any."""
        return [
            (one.context.link, *one.events) for one in self.networks if one.events and one.context.node_name == node
        ]
