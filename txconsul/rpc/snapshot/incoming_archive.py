"""
Receive a snapshot's archive, with flow control.

The end of the connection does not show that the archive is complete: a killed server or a proxy also closes it. So the
archive is unpacked on its way, and only the end of its gzip stream, with the right checksum, counts.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from isal import isal_zlib
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import CallLost
from txconsul.rpc.pieces import STUCK_SECONDS, Piece
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.scheduling.alarm import Alarm

#: Received data that was not read yet. Above this size, the connection is paused.
INCOMING_BYTES_MAX = 1 << 18
#: Bytes that are unpacked for one piece: the input may expand a thousandfold.
_UNPACKED_BYTES = 1 << 17
_GZIP = 31  # zlib's code for a window of 32 KiB, with gzip header and trailer


class IncomingArchive:
    """An iterator as in L{txconsul.rpc.pieces}. It raises L{CallLost} if the archive is incomplete or damaged."""

    def __init__(self, clock: IReactorTime, transport: IStreamTransport) -> None:
        self._transport = transport
        self._unpacker = isal_zlib.decompressobj(_GZIP)
        self._held: deque[bytes] = deque()
        self._held_bytes = 0
        self._reading = True
        self._waiting: Deferred[bytes] | None = None
        self._silence = Alarm(clock, self.close)
        self._over = False

    # ---- called by the connection ----

    def received(self, data: bytes) -> None:
        """Add received data."""
        if self._over or not data:
            return
        self._held.append(data)
        self._held_bytes += len(data)
        if self._held_bytes > INCOMING_BYTES_MAX and self._reading:
            self._reading = False
            self._transport.pauseProducing()
        self._wake()

    def ended(self) -> None:
        """No more data will be received."""
        self._over = True
        self._silence.close()
        self._wake()

    def _wake(self) -> None:
        self._silence.cancel()
        waiting, self._waiting = self._waiting, None
        if waiting is not None and not waiting.called:  # or it was cancelled
            waiting.callback(b"")

    # ---- called by the reader ----

    def __iter__(self) -> Iterator[Piece]:
        return self

    def __next__(self) -> Piece:
        if self._unpacker.eof:
            self.close()
            raise StopIteration
        if self._held:
            return self._take_piece()
        if self._over:
            raise CallLost("the snapshot is incomplete: EOF")
        self._silence.start(STUCK_SECONDS)
        self._waiting = Deferred()
        return self._waiting

    def _take_piece(self) -> bytes:
        data = self._held.popleft()
        try:
            unpacked = self._unpacker.decompress(data, _UNPACKED_BYTES)
            # ISA-L reads a few bytes ahead, so the last ones may be consumed before the end is reached.
            while unpacked and not self._unpacker.unconsumed_tail and not self._unpacker.eof:
                unpacked = self._unpacker.decompress(b"", _UNPACKED_BYTES)
        except isal_zlib.error as error:  # type: ignore[misc]  # its stub declares an instance
            self.close()
            raise CallLost(f"the snapshot is damaged: {error}") from None
        if unconsumed := self._unpacker.unconsumed_tail:
            self._held.appendleft(unconsumed)
            data = data[: -len(unconsumed)]
        self._held_bytes -= len(data)
        if not self._reading and not self._over and self._held_bytes <= INCOMING_BYTES_MAX // 2:
            self._reading = True
            self._transport.resumeProducing()
        return data

    def close(self) -> None:
        """Drop the rest of the data, and close the connection."""
        self._held.clear()
        if not self._over:
            self._transport.abortConnection()
            self.ended()
