"""A small proxy on a simulated network. It speaks HTTP and SOCKS5 at one port, without authentication."""

from ipaddress import ip_address

from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.language.host_port import split_address
from txconsul.net.dialing import DialTarget, factory_for
from txconsul.net.memory import Wire
from txconsul.system.reactor_types import IStreamTransport


class FakeProxy:
    """
    The host C{proxy}, with port 3128.

    @ivar destinations: of all requests.
    @ivar traffic: all bytes that passed through its tunnels.
    @ivar refusal: if not empty, its response to every request.
    """

    def __init__(self, wire: Wire) -> None:
        self.destinations: list[tuple[str, int]] = []
        self.traffic = bytearray()
        self.refusal = b""
        self.network = wire.host("proxy", "10.254.0.1", "fd00::fe")
        self.network.listen("tcp:3128", factory_for(lambda: _Client(self)))

    def close_tunnels(self) -> None:
        """Close all connections, as after an idle timeout."""
        for stream in list(self.network.streams):
            stream.loseConnection()


class _Relay(Protocol):
    transport: IStreamTransport

    def __init__(self, proxy: FakeProxy, other: _Relay | None = None) -> None:
        self.proxy = proxy
        self.other = other

    def dataReceived(self, data: bytes) -> None:
        self.proxy.traffic += data
        self.other.transport.write(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self.other is not None:
            self.other.transport.loseConnection()


class _Client(_Relay):
    """Each message of the handshake arrives in one piece."""

    def dataReceived(self, data: bytes) -> None:
        if self.other is not None:
            super().dataReceived(data)
        elif self.proxy.refusal:
            self.transport.write(self.proxy.refusal)
        elif data.startswith(b"CONNECT "):
            self.connect(*split_address(data.split()[1].decode()), b"HTTP/1.1 200 OK\r\n\r\n")
        elif data == b"\x05\x01\x00":
            self.transport.write(b"\x05\x00")
        else:
            self.connect(str(ip_address(data[4:-2])), int.from_bytes(data[-2:], "big"), b"\x05\x00\x00\x01" + bytes(6))

    def connect(self, host: str, port: int, response: bytes) -> None:
        def respond(other: _Relay) -> None:
            self.other = other
            self.transport.write(response)
            self.transport.registerProducer(other.transport, True)
            other.transport.registerProducer(self.transport, True)

        self.proxy.destinations.append((host, port))
        factory = factory_for(lambda: _Relay(self.proxy, self))
        connecting = self.proxy.network.connect(DialTarget(host, port).description(), factory)
        connecting.addCallbacks(respond, lambda _: self.transport.loseConnection())
