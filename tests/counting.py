"""Count the lines of Python that some work runs. Unlike its time, that number does not depend on the machine."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from traceback import walk_stack


class LineCounter:
    """
    Counts the lines that this thread runs in the product and in libraries. It does not see work inside C code.

    @ivar lines: the sum of all blocks so far.
    """

    def __init__(self, ignored: tuple[str, ...] = ("tests.",)) -> None:
        """@param ignored: prefixes of the modules that do not count."""
        self.lines = 0
        self._ignored = ignored

    @contextmanager
    def counting(self, at_most: float = inf) -> Iterator[None]:
        """
        Count the lines of a block.

        @raise AssertionError: it runs more than C{at_most}. That interrupts it, so endless work fails, too.
        """
        limit, too_many = self.lines + at_most, f"more than {at_most:,} lines were run"

        def on_line(frame, event, argument):
            self.lines += 1
            if self.lines > limit:
                raise AssertionError(too_many)
            return on_line

        def on_call(frame, event, argument):
            return None if frame.f_globals.get("__name__", "").startswith(self._ignored) else on_line

        earlier, was_collecting = sys.gettrace(), gc.isenabled()
        gc.disable()  # it would run the finalizers of what other tests have left
        sys.settrace(on_call)
        try:
            yield
        finally:
            sys.settrace(earlier)
            if was_collecting:
                gc.enable()
            if self.lines > limit:  # the block may have caught the error
                raise AssertionError(too_many)


def at_most_lines(limit: int):
    """Return a context manager that fails if its block runs more lines than this."""
    return LineCounter().counting(limit)


@contextmanager
def little_stack() -> Iterator[None]:
    """Leave about 100 frames of Python's stack to a block."""
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(len([*walk_stack(sys._getframe())]) + 100)
    try:
        yield
    finally:
        sys.setrecursionlimit(limit)
