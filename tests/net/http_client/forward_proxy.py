"""A small HTTP proxy."""

from typing import Any

from twisted.internet.protocol import Factory, Protocol


class Proxy(Protocol):
    """
    A proxy that forwards every request to one address.

    @ivar asked: the first lines and headers of the requests.
    """

    asked: list[list[str]] = []
    port = 0
    network: Any = None
    refuses = False
    to: Any = None

    def dataReceived(self, data: bytes) -> None:
        assert self.transport is not None
        if self.to is not None:
            self.to.transport.write(data)
            return
        self.asked.append(data.decode().split("\r\n"))
        if self.refuses:
            self.transport.write(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
        elif data.startswith(b"CONNECT"):
            factory: Any = Factory.forProtocol(Back)
            factory.noisy = False
            factory.front = self
            self.network.connect(f"tcp:127.0.0.1:{self.port}", factory)
        else:
            self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nproxy")

    def connectionLost(self, reason: Any = None) -> None:
        if self.to is not None:
            self.to.transport.loseConnection()


class Back(Protocol):
    """The other end of a tunnel."""

    factory: Any

    def connectionMade(self) -> None:
        front = self.factory.front
        front.to = self
        front.transport.write(b"HTTP/1.1 200 Connection established\r\n\r\n")

    def dataReceived(self, data: bytes) -> None:
        self.factory.front.transport.write(data)
