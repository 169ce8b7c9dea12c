"""
Stream data to and from a connection, with flow control.

The data is an iterator of C{bytes}. If the next piece is not available yet, the iterator returns a Deferred of it, and
is called again when that has fired. If it has a C{close} method, this ends it early.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IPushProducer, IReactorTime
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.driver import Alarm
from txconsul.errors import PeerMisbehaved
from txconsul.net.interfaces import IStreamTransport

#: Maximum size of the data that is written in one turn of the reactor.
TURN_BYTES_MAX = 1 << 19
#: Seconds of one turn for making pieces, which may be compressed.
TURN_SECONDS_MAX = 0.002
#: The size that a piece counts at least. With compression, a small piece can need much work.
PIECE_BYTES_MIN = 1 << 15
#: Received data that was not read yet. Above this size, the connection is paused.
INCOMING_BYTES_MAX = 1 << 18

#: Seconds without progress after which sending stops. The source may hold a large state in memory.
STUCK_SECONDS = 120.0

Piece = bytes | Deferred[bytes]


class PeerStalled(PeerMisbehaved):
    """The other side read nothing for L{STUCK_SECONDS}."""

    text = "the other side does not read"


@implementer(IPushProducer)
class PieceWriter:
    """Writes data to a connection."""

    def __init__(
        self,
        clock: IReactorTime,
        transport: IStreamTransport,
        pieces: Iterator[Piece],
        ended: Callable[[Failure | None], object],
    ) -> None:
        """@param ended: called when all is written, or with the failure of the iterator or its Deferred."""
        self._clock = clock
        self._transport = transport
        self._pieces = pieces
        self._ended = ended
        self._awaited: Deferred[bytes] | None = None
        self._paused = False
        self._over = False
        self._soon: IDelayedCall | None = None
        self._stuck = Alarm(clock, self._give_up)
        self._pumping = False

    def start(self) -> None:
        """Start writing."""
        self._transport.registerProducer(self, True)
        self._write_pieces()

    def stop(self) -> None:
        """Stop writing, without a call to C{ended}."""
        if self._over:
            return
        self._over = True
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None
        self._stuck.cancel()
        awaited, self._awaited = self._awaited, None
        if awaited is not None:
            awaited.cancel()
        close = getattr(self._pieces, "close", None)
        if close is not None:
            close()

    def pauseProducing(self) -> None:
        self._paused = True
        if not self._over:
            self._stuck.start(STUCK_SECONDS)

    def resumeProducing(self) -> None:
        self._paused = False
        self._stuck.cancel()
        self._write_pieces()

    def _give_up(self) -> None:
        self._end(Failure(PeerStalled()))

    def stopProducing(self) -> None:
        self.stop()

    def _write_pieces(self) -> None:
        if self._pumping or self._awaited is not None or self._over or self._soon is not None:
            return
        self._pumping = True
        bytes_written = 0
        until = self._clock.seconds() + TURN_SECONDS_MAX
        try:
            while not (self._paused or self._over or self._awaited is not None):
                if bytes_written >= TURN_BYTES_MAX or (bytes_written and self._clock.seconds() > until):
                    self._soon = self._clock.callLater(0, self._resume)
                    return
                try:
                    piece = next(self._pieces)
                except StopIteration:
                    self._end(None)
                    return
                except Exception:
                    self._end(Failure())
                    return
                if isinstance(piece, Deferred):
                    self._awaited = piece
                    piece.addCallbacks(self._on_piece, self._on_failure)
                else:
                    bytes_written += max(len(piece), PIECE_BYTES_MIN)
                    self._transport.write(piece)
        finally:
            self._pumping = False

    def _resume(self) -> None:
        self._soon = None
        self._write_pieces()

    def _on_piece(self, piece: bytes) -> None:
        self._awaited = None
        if not self._over:
            self._transport.write(piece)
            self._write_pieces()

    def _on_failure(self, failure: Failure) -> None:
        self._awaited = None
        if not self._over:
            self._end(failure)

    def _end(self, failure: Failure | None) -> None:
        self._transport.unregisterProducer()
        self.stop()
        self._ended(failure)


class PieceReader:
    """The data from a connection, as an iterator."""

    def __init__(self, transport: IStreamTransport) -> None:
        self._transport = transport
        self._held: deque[bytes] = deque()
        self._held_bytes = 0
        self._reading = True
        self._waiting: Deferred[bytes] | None = None
        self._over = False
        self._failure: Failure | None = None

    # ---- called by the connection ----

    def received(self, data: bytes) -> None:
        """Data was received."""
        if self._over or not data:
            return
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            waiting.callback(data)
            return
        self._held.append(data)
        self._held_bytes += len(data)
        if self._held_bytes > INCOMING_BYTES_MAX and self._reading:
            self._reading = False
            self._transport.pauseProducing()

    def ended(self, failure: Failure | None = None) -> None:
        """
        The data has ended.

        @param failure: if it is incomplete.
        """
        if self._over:
            return
        self._over = True
        self._failure = failure
        waiting, self._waiting = self._waiting, None
        if waiting is None:
            return
        if failure is None:
            waiting.callback(b"")
        else:
            waiting.errback(failure)

    # ---- called by the reader ----

    def __iter__(self) -> Iterator[Piece]:
        return self

    def __next__(self) -> Piece:
        if self._held:
            data = self._held.popleft()
            self._held_bytes -= len(data)
            if not self._reading and not self._over and self._held_bytes <= INCOMING_BYTES_MAX // 2:
                self._reading = True
                self._transport.resumeProducing()
            return data
        if self._over:
            if self._failure is not None:
                self._failure.raiseException()
            raise StopIteration
        self._waiting = Deferred(self._on_cancelled)
        return self._waiting

    def close(self) -> None:
        """Drop the rest of the data."""
        if not self._over:
            self._over = True
            self._transport.abortConnection()
        self._held.clear()

    def _on_cancelled(self, _: Deferred[bytes]) -> None:
        self._waiting = None
