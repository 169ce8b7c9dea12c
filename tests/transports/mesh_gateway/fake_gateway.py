"""A stand-in for a mesh gateway: it reads the server name (SNI) of a TLS handshake, and passes all bytes on."""

from collections.abc import Callable
from typing import Any

from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.net.dialing import DialTarget, factory_for

#: Returns the host and the port for a server name; None if there is no route.
Route = Callable[[str], tuple[str, int] | None]


def server_name_of(record: bytes) -> str:
    """The server name in a complete record with a ClientHello (RFC 8446, section 4.1.2); empty if it has none."""
    at = 5 + 4 + 2 + 32
    for length_bytes in (1, 2, 1):  # the session, the cipher suites, the compression methods
        at += length_bytes + int.from_bytes(record[at : at + length_bytes])
    at += 2
    while at < len(record):
        kind, size = int.from_bytes(record[at : at + 2]), int.from_bytes(record[at + 2 : at + 4])
        if kind == 0:
            return record[at + 9 : at + 4 + size].decode()
        at += 4 + size
    return ""


class FakeGateway:
    """@ivar names: the server names of all connections so far."""

    def __init__(self, network: Any, route: Route) -> None:
        self.network = network
        self.route = route
        self.names: list[str] = []
        self.factory = factory_for(lambda: _Incoming(self))


class _Side(Protocol):
    transport: Any
    other: _Side | None = None

    def dataReceived(self, data: bytes) -> None:
        if self.other is not None:
            self.other.transport.write(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = False
        other, self.other = self.other, None
        if other is not None:
            other.transport.loseConnection()


class _Incoming(_Side):
    def __init__(self, gateway: FakeGateway) -> None:
        self._gateway = gateway
        self._first = b""
        self._is_routed = False

    def dataReceived(self, data: bytes) -> None:
        if self.other is not None:
            super().dataReceived(data)
            return
        self._first += data
        if self._is_routed or len(self._first) < 5 + int.from_bytes(self._first[3:5]):
            return
        self._is_routed = True
        name = server_name_of(self._first)
        self._gateway.names.append(name)
        target = self._gateway.route(name)
        if target is None:
            self.transport.loseConnection()
            return
        connecting = self._gateway.network.connect(f"{DialTarget(*target).description()}:timeout=5", factory_for(_Side))
        connecting.addCallbacks(self._on_connected, lambda _: self.transport.loseConnection())

    def _on_connected(self, other: _Side) -> None:
        if self.connected:
            self.other, other.other = other, self
            other.transport.write(self._first)
        else:
            other.transport.loseConnection()
