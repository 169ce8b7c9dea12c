"""
Long responses that many clients read. Each piece is made once, for the first client that needs it, and cached.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import ClassVar

#: The most bytes of all renderings in the process. More pieces are made again for each client.
BYTES_MAX = 128 << 20


class Rendering:
    """
    Pieces that are cached as long as this object exists.

    If there is no more room, the rest is made again for each client, and not cached. So slow clients need no more
    memory, however many they are.

    @param pieces: all of them.
    @param again: makes the same again.
    @param grown: called with the size of each new piece.
    @cvar held: bytes of all renderings.
    """

    __slots__ = ("_again", "_grown", "_pieces", "_rest", "_size")

    held: ClassVar[int] = 0

    def __init__(
        self,
        pieces: Iterator[bytes],
        again: Callable[[], Iterator[bytes]],
        grown: Callable[[int], object],
    ) -> None:
        self._again = again
        self._grown = grown
        self._pieces: list[bytes] = []
        self._rest: Iterator[bytes] | None = pieces
        self._size = 0

    def __iter__(self) -> Iterator[bytes]:
        at, pieces = 0, self._pieces
        while True:
            if at < len(pieces):
                yield pieces[at]
            elif self._rest is None:
                return
            elif Rendering.held >= BYTES_MAX:
                for number, piece in enumerate(self._again()):
                    yield piece if number >= at else b""  # making a piece takes time, even if it was sent already
                return
            else:
                new = next(self._rest, None)
                if new is None:
                    self._rest = None
                    return
                self._take(new)
                yield new
            at += 1

    def _take(self, piece: bytes) -> None:
        self._pieces.append(piece)
        self._size += len(piece)
        Rendering.held += len(piece)
        self._grown(len(piece))

    def __del__(self) -> None:
        Rendering.held -= self._size
