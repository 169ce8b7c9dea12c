"""
Long responses that many clients read. Each piece is made once, for the first client that needs it, and cached.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import ClassVar

#: The most bytes of all renderings in the process. More pieces are made again for each client.
BYTES_MAX = 128 << 20


class Rendering:
    """
    The bytes of a long response, in pieces that are cached as long as this object exists.

    If there is no more room, the rest is made again for each client, and not cached. So slow clients need no more
    memory, however many they are.

    @param pieces: the bytes of the response, rendered on demand.
    @param render_again: returns a new iterator of the same pieces.
    @param on_growth: called with the size of each new piece.
    @cvar held: bytes of all renderings.
    """

    __slots__ = ("_on_growth", "_pieces", "_render_again", "_rest", "_size")

    held: ClassVar[int] = 0

    def __init__(
        self, pieces: Iterator[bytes], render_again: Callable[[], Iterator[bytes]], on_growth: Callable[[int], object]
    ) -> None:
        self._render_again = render_again
        self._on_growth = on_growth
        self._pieces: list[bytes] = []
        self._rest: Iterator[bytes] | None = pieces
        self._size = 0

    def __iter__(self) -> Iterator[bytes]:
        position, pieces = 0, self._pieces
        while True:
            if position < len(pieces):
                yield pieces[position]
            elif self._rest is None:
                return
            elif Rendering.held >= BYTES_MAX:
                for number, piece in enumerate(self._render_again()):
                    yield piece if number >= position else b""  # making a piece takes time, even if it was sent already
                return
            else:
                try:
                    new = next(self._rest, None)
                except Exception:  # the next client must not take the pieces so far for the whole response
                    self._rest = islice(self._render_again(), position, None)
                    raise
                if new is None:
                    self._rest = None
                    return
                self._cache_piece(new)
                yield new
            position += 1

    def whole(self) -> bytes | None:
        """All bytes, if they are cached."""
        return b"".join(self._pieces) if self._rest is None else None

    def _cache_piece(self, piece: bytes) -> None:
        self._pieces.append(piece)
        self._size += len(piece)
        Rendering.held += len(piece)
        self._on_growth(len(piece))

    def __del__(self) -> None:
        Rendering.held -= self._size
