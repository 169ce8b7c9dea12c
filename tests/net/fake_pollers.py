"""Substitutes for the reactor, the poller and the users of a stream, which record their calls."""

from typing import Any

from twisted.internet.error import ConnectionDone
from twisted.internet.protocol import Protocol
from twisted.internet.task import Clock
from twisted.python.failure import Failure


class Reactor(Clock):
    """A clock that records the watched descriptors."""

    def __init__(self) -> None:
        super().__init__()
        self.readers: set[Any] = set()
        self.writers: set[Any] = set()
        self.addReader = self.readers.add
        self.removeReader = self.readers.discard
        self.addWriter = self.writers.add
        self.removeWriter = self.writers.discard


class Poller:
    """Records the watched events, and calls the descriptors like a poller."""

    def __init__(self) -> None:
        self.watched: dict[Any, tuple[bool, bool]] = {}
        self.changes = 0
        self.sending: list[Any] = []

    def add(self, descriptor: Any) -> None:
        self.watched[descriptor] = (True, False)

    def change(self, descriptor: Any, reading: bool, writing: bool) -> None:
        self.watched[descriptor] = (reading, writing)
        self.changes += 1

    def remove(self, descriptor: Any) -> None:
        del self.watched[descriptor]

    def send(self, descriptor: Any) -> None:
        self.sending.append(descriptor)

    def read(self, descriptor: Any) -> None:
        self.lost(descriptor, descriptor.doRead())
        self.end_turn()

    def write(self, descriptor: Any) -> None:
        self.lost(descriptor, descriptor.doWrite())
        self.end_turn()

    def end_turn(self) -> None:
        sending, self.sending = self.sending, []
        for descriptor in sending:
            self.lost(descriptor, descriptor.flush())

    def lost(self, descriptor: Any, why: Any) -> None:
        if why is not None:
            descriptor.connectionLost(Failure(why))


class Recorder(Protocol):
    """Records its calls; C{react} is called with data."""

    def __init__(self) -> None:
        self.data = b""
        self.reason: Any = None
        self.react: Any = None

    def dataReceived(self, data: bytes) -> None:
        self.data += data
        if self.react is not None:
            self.react(data)

    def connectionLost(self, reason: Failure = Failure(ConnectionDone())) -> None:  # noqa: B008
        self.reason = reason.type


class Producer:
    """Records its calls."""

    def __init__(self) -> None:
        self.calls: list[str] = []
        self.on_resume: Any = None

    def pauseProducing(self) -> None:
        self.calls.append("pause")

    def resumeProducing(self) -> None:
        self.calls.append("resume")
        if self.on_resume is not None:
            self.on_resume()

    def stopProducing(self) -> None:
        self.calls.append("stop")
