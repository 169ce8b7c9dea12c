"""
Stream data to a connection, with flow control.

The data is an iterator of C{bytes}. If the next piece is not available yet, the iterator returns a Deferred of it, and
is called again when that has fired. If it has a C{close} method, this ends it early.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IPushProducer, IReactorTime
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.steps import RESPONSE_SLICE_SECONDS
from txconsul.errors import PeerMisbehaved
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.scheduling.alarm import Alarm

#: Maximum size of the data that is written in one turn of the reactor.
TURN_BYTES_MAX = 1 << 19
#: The size that a piece counts at least. With compression, a small piece can need much work.
PIECE_BYTES_MIN = 1 << 15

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
        self._stuck.close()
        self._ended = lambda failure: None  # it refers to the owner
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
        deadline = self._clock.seconds() + RESPONSE_SLICE_SECONDS
        try:
            while not (self._paused or self._over or self._awaited is not None):
                if bytes_written >= TURN_BYTES_MAX or (bytes_written and self._clock.seconds() > deadline):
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
        ended = self._ended
        self._transport.unregisterProducer()
        self.stop()
        ended(failure)
