"""
Endpoints whose connections are WebSockets. They are made for txconsul's `EndpointTransport`, which adds the datagrams.

That also limits the time of handshakes and the number of incoming ones. So Autobahn's timers are off; they would not
use the network's clock.
"""

from autobahn.twisted import websocket
from autobahn.websocket.types import ConnectionDeny
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectError

HANDSHAKE_BYTES_MAX = 16384


class WebSockets:
    """Requests one path, by which a reverse proxy can route, and accepts any."""

    def __init__(self, path):
        self.path = path

    def wrap_client(self, endpoint, options, context, clock):
        return WebSocketEndpoint(endpoint, self.path, clock)

    def wrap_server(self, endpoint, options, context, clock):
        return endpoint.wrapped(lambda factory: ServerFactory(factory, clock))


class WebSocketEndpoint:
    def __init__(self, tcp, path, clock):
        host = f"[{tcp.host}]" if ":" in tcp.host else tcp.host
        self.tcp, self.url, self.clock = tcp, f"ws://{host}:{tcp.port}{path}", clock

    async def connect(self, factory):
        client = await self.tcp.connect(ClientFactory(self.url, reactor=self.clock))
        await client.opened
        return client.attach(factory)


class Stream:
    """Is the transport of the inner protocol. Addresses, flow control and `abortConnection` are those of TCP."""

    def __init__(self, socket):
        self.socket = socket
        tcp = socket.transport
        self.getPeer, self.getHost, self.abortConnection = tcp.getPeer, tcp.getHost, tcp.abortConnection
        self.pauseProducing, self.resumeProducing = tcp.pauseProducing, tcp.resumeProducing
        self.registerProducer, self.unregisterProducer = tcp.registerProducer, tcp.unregisterProducer

    @property
    def disconnecting(self):
        return self.socket.transport.disconnecting

    def write(self, data):
        if data and self.socket.state == self.socket.STATE_OPEN:
            self.socket.sendMessage(bytes(data), isBinary=True)

    def writeSequence(self, data):
        self.write(b"".join(data))

    def loseConnection(self):
        if self.socket.state == self.socket.STATE_OPEN:
            self.socket.sendClose(self.socket.CLOSE_STATUS_CODE_NORMAL)
        self.socket.transport.loseConnection()


class StreamMixin:
    """Passes the data of a WebSocket to an inner protocol."""

    openHandshakeTimeout = closeHandshakeTimeout = serverConnectionDropTimeout = 0
    inner = None

    def attach(self, factory):
        """Connect the protocol of a factory, and return it."""
        protocol = self.inner = factory.buildProtocol(self.transport.getPeer())
        protocol.makeConnection(Stream(self))
        return protocol

    def dataReceived(self, data):
        super().dataReceived(data)
        if self.state != self.STATE_OPEN and len(self.data) > HANDSHAKE_BYTES_MAX:
            self.transport.abortConnection()

    def onMessageFrameData(self, payload):
        """Pass data on as it arrives. Autobahn would collect a whole message, of any size."""
        if payload and self.inner is not None:
            self.inner.dataReceived(payload)

    def onPing(self, payload):
        """Ignore a ping. Agents send none, and pongs that nobody reads would fill the memory."""

    def connectionLost(self, reason):
        super().connectionLost(reason)
        inner, self.inner = self.inner, None
        if inner is not None:
            inner.connectionLost(reason)


class Server(StreamMixin, websocket.WebSocketServerProtocol):
    webStatus = False

    def connectionMade(self):
        """Connect the inner protocol before the handshake, so that its limits apply. It never writes first."""
        super().connectionMade()
        self.attach(self.factory.inner)

    def onConnect(self, request):
        """Refuse browsers, in which any web page could otherwise call a server."""
        if "origin" in request.headers:
            raise ConnectionDeny(ConnectionDeny.FORBIDDEN, "only for agents")


class ServerFactory(websocket.WebSocketServerFactory):
    protocol = Server

    def __init__(self, inner, clock):
        super().__init__(reactor=clock)
        self.inner = inner


class Client(StreamMixin, websocket.WebSocketClientProtocol):
    def __init__(self):
        super().__init__()
        self.opened = Deferred(lambda _: self.transport.abortConnection())

    def onOpen(self):
        self.opened.callback(None)

    def failHandshake(self, reason):
        """Leave the log to the agent. Autobahn would log each attempt to reach a server that is down."""
        self.wasNotCleanReason = reason
        self.transport.abortConnection()

    def onClose(self, wasClean, code, reason):
        if not self.opened.called:
            self.opened.errback(ConnectError(string=self.wasNotCleanReason))


class ClientFactory(websocket.WebSocketClientFactory):
    protocol = Client
