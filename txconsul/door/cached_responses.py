"""
Long responses that many clients read. Each piece is made once, for the first client that needs it, and cached.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice

from txconsul.sized_cache import Budget


class Rendering:
    """
    The bytes of a long response, in pieces that are cached as long as this object exists.

    Clients that still read it keep it in memory after its cache has dropped it. So all renderings of an agent together
    have the limit of its budget. Beyond it, the rest is made again for each client, and slow clients need no more
    memory, however many they are.

    @param pieces: the bytes of the response, rendered on demand.
    @param render_again: returns a new iterator of the same pieces.
    @param on_growth: called with the size of each new piece.
    """

    __slots__ = ("_budget", "_on_growth", "_pieces", "_render_again", "_rest", "_size")

    def __init__(
        self,
        pieces: Iterator[bytes],
        render_again: Callable[[], Iterator[bytes]],
        on_growth: Callable[[int], object],
        budget: Budget,
    ) -> None:
        self._budget = budget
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
            elif self._budget.sending_bytes >= self._budget.limit:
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
        self._budget.sending_bytes += len(piece)
        self._on_growth(len(piece))

    def __del__(self) -> None:
        self._budget.sending_bytes -= self._size
