"""Two hosts on a simulated network: a server with a server port, and its client."""

from collections.abc import Callable
from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.rpc.connections import no_tls
from txconsul.errors import UnknownMethod
from txconsul.net.memory import MemoryNetwork, Wire
from txconsul.records.codec.gomsgpack import pack
from txconsul.rpc.call_server import CallServer
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.server_port_protocols import ServerPort

SERVER, CLIENT = "10.0.0.1", "10.0.0.2"
PEER = Peer("server", f"{SERVER}:8300", "dc1")


class Raw(Protocol):
    """
    Sends any bytes.

    @ivar received: the received data.
    @ivar lost: whether the other side closed the connection.
    """

    def __init__(self) -> None:
        self.received = b""
        self.lost = False

    def dataReceived(self, data: bytes) -> None:
        """See L{Protocol}."""
        self.received += data

    def connectionLost(self, reason: Any = connectionDone) -> None:
        """See L{Protocol}."""
        self.lost = True

    def send(self, data: bytes) -> None:
        """Send data."""
        transport: Any = self.transport
        transport.write(data)


class WireCase(SynchronousTestCase):
    """
    A server with the C{serve} function of the test, and a connection pool.

    @ivar calls: the received calls.
    @ivar waiting: the Deferreds of C{Test.Wait}, in order.
    @ivar cancelled: the number of those that were cancelled.
    """

    def setUp(self) -> None:
        """Start both."""
        self.clock = Clock()
        self.wire = Wire(self.clock, Random(1))
        self.server: MemoryNetwork = self.wire.host("server", SERVER)
        self.client: MemoryNetwork = self.wire.host("client", CLIENT)
        self.calls: list[tuple[str, bytes]] = []
        self.waiting: list[Deferred[bytes]] = []
        self.cancelled = 0
        self.port = ServerPort(self.clock)
        self.calling = CallServer(self.clock, self.serve, self.port.warnings)
        self.calling.register(self.port)
        self.listening: Any = self.successResultOf(self.server.listen("tcp:8300", self.port))
        self.pool = ConnectionPool(self.clock, Dialer(self.client, no_tls))

    def serve(self, method: str, body: bytes, source: str) -> bytes | Deferred[bytes]:
        """Return the body or the address of the caller; wait; or fail."""
        self.calls.append((method, body))
        if method == "Test.Echo":
            return bytes(body)  # a long one is a memoryview
        if method == "Test.Source":
            return pack(source)
        if method == "Test.Wait":
            self.waiting.append(Deferred(self._cancelled))
            return self.waiting[-1]
        if method == "Test.Bug":
            raise ZeroDivisionError
        raise UnknownMethod(method)

    def _cancelled(self, _: Deferred[bytes]) -> None:
        self.cancelled += 1

    def call(self, method: str, body: bytes, timeout: float = 60.0) -> Deferred[bytes]:
        """Send a call, and advance the time a little."""
        called = self.pool.call(PEER, method, body, timeout)
        self.settle()
        return called

    def settle(self, seconds: float = 0.1) -> None:
        """Advance the time a little."""
        for _ in range(20):
            self.clock.advance(seconds / 20)

    def until(self, done: Callable[[], object], seconds: float = 60.0) -> None:
        """Advance the time until a condition is true."""
        end = self.clock.seconds() + seconds
        while not done():
            if self.clock.seconds() > end:
                raise AssertionError("it did not come to pass")
            self.settle()

    @property
    def connections(self) -> int:
        """Return the number of connections of the server."""
        return len(self.port.connections)

    def raw(self) -> Raw:
        """Return a connection for any bytes."""
        made = Raw()
        self.successResultOf(
            self._connected(self.client.connect(f"tcp:{SERVER}:8300", Factory.forProtocol(lambda: made)))
        )  # type: ignore[arg-type]
        return made

    def _connected(self, connecting: Deferred[Any]) -> Deferred[Any]:
        self.settle()
        return connecting
