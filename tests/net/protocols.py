"""Small protocols and factories that record what happens to their connections."""

from collections.abc import Callable
from typing import Any

from twisted.internet.interfaces import IHalfCloseableProtocol
from twisted.internet.protocol import Factory, Protocol, connectionDone
from zope.interface import implementer


class Side(Protocol):
    """Records the received data and the end."""

    transport: Any

    def __init__(self) -> None:
        self.data = b""
        self.times: list[float] = []
        self.reason: Any = None
        self.now: Callable[[], float] = lambda: 0.0

    def dataReceived(self, data: bytes) -> None:
        self.data += data
        self.times.append(self.now())

    def connectionLost(self, reason: Any = None) -> None:
        self.reason = reason.type


@implementer(IHalfCloseableProtocol)
class HalfSide(Side):
    """A protocol that continues after the other side has ended its half."""

    read_lost = False

    def readConnectionLost(self) -> None:
        self.read_lost = True

    def writeConnectionLost(self) -> None:
        """Record the end of the own half."""


class Sides(Factory):
    """Makes sides, and keeps them."""

    noisy = False

    def __init__(self, kind: Callable[[], Any] = Side) -> None:
        self.kind = kind
        self.made: list[Any] = []

    def buildProtocol(self, addr: Any) -> Any:
        self.made.append(self.kind())
        return self.made[-1]


class Nobody(Factory):
    """Wants no connection, and counts them."""

    def __init__(self) -> None:
        self.offered = 0
        self.running = 0

    def doStart(self) -> None:
        self.running += 1

    def doStop(self) -> None:
        self.running -= 1

    def buildProtocol(self, address: Any) -> Any:
        self.offered += 1


class Idle(Protocol):
    """A client that sends nothing."""

    is_open = True
    received = b""

    def dataReceived(self, data: bytes) -> None:
        """Keep the data."""
        self.received += data

    def connectionLost(self, reason: Any = connectionDone) -> None:
        """Note the end."""
        self.is_open = False
