"""Connections for tests of the Raft transport, controlled by the test."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from txconsul.interfaces import ISnapshotReceiver
from txconsul.raft.messages import InstallSnapshot, Message


class Wire(StringTransport):
    """One end of a connection: the written data, and whether it was aborted."""

    def __init__(self, protocol: Any) -> None:
        super().__init__()
        self.protocol = protocol
        self.lost = False

    def abortConnection(self) -> None:
        """See L{ITCPTransport}."""
        self.aborting = True
        self.lose()

    def loseConnection(self) -> None:
        """See L{ITransport}."""
        super().loseConnection()
        self.lose()

    def lose(self) -> None:
        """End the connection."""
        if not self.lost:
            self.lost = True
            self.protocol.connectionLost(Failure(ConnectionDone()))

    def take(self) -> bytes:
        """Return the data that was written since the last call."""
        data: bytes = self.value()
        self.clear()
        return data

    def give(self, data: bytes) -> None:
        """Receive data from the other side."""
        self.protocol.dataReceived(data)


def wired(protocol: Any) -> Wire:
    """Connect C{protocol}, and return its transport."""
    wire = Wire(protocol)
    protocol.makeConnection(wire)
    return wire


class Dialled:
    """
    A dial function whose result the test determines.

    @ivar attempts: addresses, protocols and Deferreds of all attempts.
    @ivar cancelled: addresses of the cancelled attempts.
    @ivar on_progress: that of the last attempt.
    """

    def __init__(self) -> None:
        self.attempts: list[tuple[str, Any, Deferred[None]]] = []
        self.cancelled: list[str] = []

    def __call__(self, address: str, protocol: Any, on_progress: Any) -> Deferred[None]:
        self.on_progress = on_progress
        waiting: Deferred[None] = Deferred(lambda _: self.cancelled.append(address))
        self.attempts.append((address, protocol, waiting))
        return waiting

    def connect(self, number: int = -1) -> Wire:
        """Let an attempt succeed."""
        _, protocol, waiting = self.attempts[number]
        wire = wired(protocol)
        if not waiting.called:
            waiting.callback(None)
        return wire


class Pieces:
    """Receives a snapshot."""

    def __init__(self) -> None:
        self.events: list[bytes | str] = []

    def write(self, data: bytes) -> None:
        """See L{ISnapshotReceiver}."""
        self.events.append(data)

    def finished(self) -> None:
        """See L{ISnapshotReceiver}."""
        self.events.append("finished")

    def lost(self) -> None:
        """See L{ISnapshotReceiver}."""
        self.events.append("lost")


class Heard:
    """Replaces the consensus module, and records its calls."""

    def __init__(self) -> None:
        self.is_running, self.is_stopping = True, False
        self.term = 7
        self.messages: list[tuple[str, Message]] = []
        self.snapshots: list[tuple[str, InstallSnapshot]] = []
        self.pieces = Pieces()
        self.missing: list[str] = []

    def receive(self, sender: str, message: Message) -> None:
        """See L{Consensus}."""
        self.messages.append((sender, message))

    def receive_snapshot(self, sender: str, message: InstallSnapshot) -> ISnapshotReceiver:
        """See L{Consensus}."""
        self.snapshots.append((sender, message))
        self.pieces = Pieces()
        return self.pieces  # type: ignore[return-value]

    def unreachable(self, server: str) -> None:
        """See L{Consensus}."""
        self.missing.append(server)
