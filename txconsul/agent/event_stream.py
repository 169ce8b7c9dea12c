"""Stream events to HTTP clients, which may be slow."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Self

from twisted.internet.defer import Deferred


class EventStream(Iterator["bytes | Deferred[bytes]"]):
    """
    The pieces for one client: bytes, or a Deferred of the next ones, until the end.

    @ivar dropped: the number of pieces that were dropped, because C{capacity} were waiting for the client.
    """

    def __init__(self, capacity: int, ended: Callable[[Self], object]) -> None:
        """@param ended: called once when the client has disconnected, or the stream has ended."""
        self._capacity = capacity
        self._ended: Callable[[Any], object] = ended
        self._pieces: deque[str] = deque()
        self._waiting: Deferred[bytes] | None = None
        self._open = True
        self.dropped = 0

    def put(self, format_event: Callable[[], str]) -> None:
        """Add an event, if there is space. C{format_event} formats it."""
        if not self._open:
            return
        if len(self._pieces) >= self._capacity:
            self.dropped += 1
            return
        self._pieces.append(format_event())
        self._wake()

    def __next__(self) -> bytes | Deferred[bytes]:
        if self._pieces:
            return self._take_pending()
        if not self._open:
            raise StopIteration
        self._waiting = Deferred(lambda _: self.close())
        return self._waiting

    def _take_pending(self) -> bytes:
        pieces, self._pieces = self._pieces, deque()
        return "".join(pieces).encode()

    def _wake(self) -> None:
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            waiting.callback(self._take_pending())

    def end(self) -> None:
        """End the stream. The client still gets the stored events."""
        if self._open:
            self._open = False
            self._ended(self)
            self._wake()

    def close(self) -> None:
        """The client has disconnected."""
        self._waiting = None
        self._pieces.clear()
        self.end()
