"""
The response to a read: its value with metadata, and the view that caches the value with its renderings.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sized
from functools import partial
from itertools import islice
from typing import Any
from weakref import ref

import msgspec
from twisted.internet.defer import Deferred

from txconsul.basics.sized_cache import Budget
from txconsul.records.memory_size import text_size
from txconsul.state.db.watches import Wait

#: Bytes for each row of a view, beside the records of the state.
ROW_BYTES = 300
#: What a read needs: verbs and types of resources, each with some names or with a prefix.
Needs = tuple[tuple[str, str, tuple[str, ...] | str], ...]


class Rendering:
    """
    The bytes of a long response, in pieces. Each is made for the first client that needs it, and cached with this.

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


class Generation(msgspec.Struct, gc=False):
    """The views that were made since all were dropped at once."""

    is_current: bool = True


#: Of a view that was dropped, or that is not in a server's cache.
OUTDATED = Generation(False)


class View:
    """
    One cached value.

    @ivar value: rows. Nobody may change them.
    @ivar index: the index of the state that they are from.
    @ivar derived: renderings and other things that were made from the value, by their form; see L{keep}.
    @ivar filtered: whether rows were left out for the tokens that share this view.
    @ivar is_short: the value is known to be so short that it can be encoded in one step.
    @ivar needs: the permissions that a token needs to share it.
    @ivar size: about how many bytes it takes, with what is derived.
    @ivar waiters: the requests that wait for the value; None when it is there. C{reading} makes it.
    @ivar on_growth: called with the size of each derived thing.
    @ivar key: in a server's cache.
    @ivar generation: says whether the value is known to be of this server's present state.
    """

    __slots__ = (
        "__weakref__",
        "budget",
        "derived",
        "filtered",
        "generation",
        "index",
        "is_short",
        "key",
        "needs",
        "on_growth",
        "reading",
        "size",
        "value",
        "wait",
        "waiters",
    )

    def __init__(self, value: Sized, on_growth: Callable[[View, int], object], budget: Budget) -> None:
        self.budget = budget
        self.key: Hashable = None
        self.value = value
        self.index = 0
        self.derived: dict[Hashable, Any] = {}
        self.filtered = self.is_short = False
        self.needs: Needs = ()
        self.size = len(value) * ROW_BYTES
        self.waiters: dict[Deferred[View], None] | None = None
        self.reading: Deferred[Any] | None = None
        self.wait: Wait | None = None
        self.generation = OUTDATED
        self.on_growth = on_growth

    def keep(self, form: Hashable, derived: object, size: int) -> None:
        """
        Cache something that was made from the value, as long as the view. It must not refer to the view.

        @param size: its bytes, which count for the limit of the cache.
        """
        self.derived[form] = derived
        self.on_growth(self, size)

    def rendering(self, form: Hashable, render: Callable[[Any], bytes | Iterator[bytes]]) -> bytes | Rendering:
        """
        The value encoded in one form, such as JSON. Each form is rendered once and cached.

        @param form: identifies this rendering.
        @param render: C{value -> bytes}, or an iterator of pieces, which may be called again.
        """
        data: bytes | Rendering | None = self.derived.get(form)
        if data is not None:
            return data
        rendered = render(self.value)
        if isinstance(rendered, bytes):
            self.keep(form, rendered, text_size(len(rendered)))
            return rendered
        render_again = partial(render, self.value)
        on_growth = partial(_add_size, ref(self))
        data = self.derived[form] = Rendering(rendered, render_again, on_growth, self.budget)  # type: ignore[arg-type]
        return data


def _add_size(weak_view: ref[View], size: int) -> None:
    view = weak_view()
    if view is not None:
        view.on_growth(view, text_size(size))


#: C{(index, value, view, hidden)}: the view is None if the value is not cached; C{hidden} says that rows were left out.
ReadResult = tuple[int, Any, View | None, bool]


class CacheStatus(msgspec.Struct, frozen=True):
    """
    How the agent's cache responded.

    @ivar hit: the response was in the cache.
    @ivar age: in seconds; 0 while it is kept current.
    @ivar is_kept: the response has keys, and is stored for an outage.
    """

    hit: bool
    age: float
    is_kept: bool = False


class ReadResponse[Value = Any](msgspec.Struct, frozen=True):
    """
    The value of a read, with its index and other metadata.

    @ivar index: the index of the state that the value is from.
    @ivar last_contact: for how many seconds the responding server's state may have been behind its leader's.
    @ivar view: has the value and its renderings, if they are cached.
    @ivar hidden: rows were left out that the token may not read.
    @ivar from_leader: the leader responded because another server's response was too old.
    @ivar streamed: a client agent has the value from a subscription.
    """

    index: int
    value: Value
    last_contact: float = 0.0
    known_leader: bool = True
    view: View | None = None
    cached: CacheStatus | None = None
    from_leader: bool = False
    hidden: bool = False
    streamed: bool = False

    def with_value[T](self, value: T) -> ReadResponse[T]:
        """A response with the same metadata and another value, which has no view."""
        return ReadResponse(
            self.index, value, self.last_contact, self.known_leader, None, self.cached, self.from_leader, self.hidden
        )
