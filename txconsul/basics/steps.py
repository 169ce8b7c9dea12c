"""
Long work in short steps, and how long it may run in one turn of the reactor (one iteration of the event loop).

Such work is a generator that yields between its steps. L{txconsul.system.scheduling.time_slices.TimeSlicer} runs it for
a few milliseconds in each turn, so that other work is not delayed. L{finish} runs it all at once.
"""

from __future__ import annotations

from collections.abc import Generator

#: Long work, with the type of its result.
type Steps[R] = Generator[None, None, R]

#: Seconds of one turn for each kind of work, such as long reads, or the requests of one port. It is far above the cost
#: of a turn. Several slices together are still far below the interval of Raft's heartbeats.
SLICE_SECONDS = 0.004
#: Seconds for the pieces of one long response, before other responses continue.
RESPONSE_SLICE_SECONDS = SLICE_SECONDS / 2


def yielding[V, R](value: V, steps: Steps[R]) -> Generator[V, None, R]:
    """Yield a value for each step of some work, for a caller whose own steps have values. Return its result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        yield value


def finish[R](steps: Generator[object, None, R]) -> R:
    """Run a generator to its end without a pause, and return its return value."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
