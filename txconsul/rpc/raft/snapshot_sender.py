"""Send a snapshot to another server, on its own connection (Raft 7)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import BinaryIO

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import PeerMisbehaved, Unavailable
from txconsul.net.stream import stalled_seconds
from txconsul.raft.messages import InstallSnapshot, InstallSnapshotReply, Message
from txconsul.rpc.pieces import PieceWriter
from txconsul.rpc.raft.append_pipeline import Dial
from txconsul.rpc.raft.decoding import BadRaft, RaftResponse, Responses
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.scheduling.alarm import Alarm

#: The amount that is read from the file at once.
PIECE_BYTES = 1 << 16
#: The timeout for the response grows by one unit for each of these bytes (hashicorp/raft's TimeoutScale).
SIZE_BYTES_A_TIMEOUT = 256 * 1024
#: That between two pieces grows to at most so many units. The receiver does not read while it waits for its disk.
PAUSE_TIMEOUTS_MAX = 6


class SnapshotSender(Protocol):
    """
    The client side of a connection for one snapshot.

    @ivar done: fires when all bytes are sent, or fails. Cancelling it aborts the transfer.
    """

    transport: IStreamTransport

    log = Logger("txconsul.raft")

    def __init__(
        self,
        message: InstallSnapshot,
        request: bytes,
        stream: BinaryIO,
        *,
        clock: IReactorTime,
        timeout: float,
        on_response: Callable[[Message], object],
        ended: Callable[[SnapshotSender], object],
    ) -> None:
        """
        @param request: the encoded C{message}.
        @param timeout: seconds without progress after which the transfer of a small snapshot is aborted.
        @param on_response: called with the response.
        @param ended: called at the end, also after a failure.
        """
        self._message = message
        self._request = request
        self._stream = stream
        self._clock = clock
        self._timeout = timeout
        self._response_timeout = timeout * max(1, message.size // SIZE_BYTES_A_TIMEOUT)
        self._on_response = on_response
        self._ended = ended
        self._responses = Responses()
        self._alarm = Alarm(clock, self._on_timeout)
        self._dialling: Deferred[None] | None = None
        self._writer: PieceWriter | None = None
        self._over = False
        self.done: Deferred[None] = Deferred(lambda _: self.end(Failure(CancelledError())))

    def start(self, dial: Dial, address: str) -> None:
        """Open a connection, and start sending."""
        self._alarm.set(self._clock.seconds() + self._timeout)
        self._dialling = dialling = dial(address, self, lambda is_handshake: None)
        dialling.addErrback(self.end)

    # ---- the connection ----

    def connectionMade(self) -> None:
        self._dialling = None
        if self._over:
            self.transport.abortConnection()
            return
        self._timeout = min(self._response_timeout, self._timeout * PAUSE_TIMEOUTS_MAX)
        self.transport.write(self._request)
        self._writer = PieceWriter(self._clock, self.transport, self._read_pieces(), self._on_all_sent)
        self._writer.start()

    def dataReceived(self, data: bytes) -> None:
        try:
            for response in self._responses.feed(data):
                if self._over:
                    return
                self._handle_response(response)
        except BadRaft as error:
            self.end(Failure(error))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.end(reason)

    def _handle_response(self, response: RaftResponse) -> None:
        message = self._message
        if response.error:
            self.log.error("the other server refused the snapshot: {error}", error=response.error)
            reply: Message | None = InstallSnapshotReply(message.term, False, message.last_log_index, message.round)
        else:
            reply = response.reply(message)
        assert reply is not None
        self._on_response(reply)
        if self.done.called:
            self.transport.loseConnection()
        self.end(Failure(PeerMisbehaved("a response before the end of the snapshot")))

    # ---- the data ----

    def _read_pieces(self) -> Iterator[bytes]:
        bytes_left = self._message.size
        while bytes_left:
            data = self._stream.read(min(PIECE_BYTES, bytes_left))
            if not data:
                raise Unavailable("the snapshot is shorter than it should be")
            bytes_left -= len(data)
            self._alarm.set(self._clock.seconds() + self._timeout)
            yield data

    def _on_all_sent(self, failure: Failure | None) -> None:
        if failure is not None:
            self.end(failure)
            return
        self._stream.close()
        self._alarm.set(self._clock.seconds() + self._response_timeout)
        self.done.callback(None)

    # ---- the end ----

    def _on_timeout(self) -> None:
        if (left := self._timeout - stalled_seconds(self.transport)) > 0:
            self._alarm.start(left)
        else:
            self.end(Failure(Unavailable(f"no progress within {self._timeout:g} s")))

    def end(self, reason: Failure) -> None:
        """Abort the transfer, if it is not complete."""
        if self._over:
            return
        self._over = True
        self._alarm.close()
        self._stream.close()
        dialling, self._dialling = self._dialling, None
        if dialling is not None:
            dialling.cancel()
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.stop()
            if not self.transport.disconnecting:
                self.transport.abortConnection()
        self._ended(self)
        if not self.done.called:
            self.done.errback(reason)
