"""
Asks the failover targets of a prepared query in their order, without waiting long for one that is silent.

A DNS client gives up after about two seconds. A silent server is noticed only after three.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure

#: Seconds without a response after which the next target is asked, too.
HEAD_START_SECONDS = 0.4
#: Seconds for which the result of a later target waits for the earlier ones. That is enough for a new TLS connection
#: across an ocean.
PREFERENCE_SECONDS = 1.5


class FailoverRace[T]:
    """
    Finds the first target with a useful result.

    Calls that are no longer needed are not cancelled, so that their servers become suspected if they are silent.

    @ivar done: fires with the number of targets up to the chosen one, and its result. If no result is useful: with the
        number of all targets, and the last result.
    """

    def __init__(
        self,
        targets: Sequence[Callable[[], Deferred[T | None]]],
        is_useful: Callable[[T], bool],
        clock: IReactorTime,
        silent: Container[int] = (),
    ) -> None:
        """
        @param targets: each asks one target. Its result is None if the target has failed.
        @param silent: the positions of the targets that are suspected. They are asked, but later ones do not wait.
        """
        self._silent = silent
        self._targets = targets
        self._is_useful = is_useful
        self._calls: list[Deferred[None]] = []
        #: By the position of the target.
        self._results: dict[int, T | None] = {}
        #: The position of the first target that has returned a useful result so far.
        self._best: int | None = None
        self._is_asking = self._is_late = self._has_ended = False
        self._clock = clock
        self._head_start: IDelayedCall | None = None
        self._deadline = clock.callLater(PREFERENCE_SECONDS, self._on_deadline)
        self.done: Deferred[tuple[int, T | None]] = Deferred(self._cancel)
        self._ask_next()

    def _ask_next(self) -> None:
        """Ask the next target. Go on with the one after it if it has nothing, or if there is no time left."""
        self._is_asking = True
        while not self._has_ended and self._best is None and (position := len(self._calls)) < len(self._targets):
            _stop(self._head_start)
            self._head_start = self._clock.callLater(HEAD_START_SECONDS, self._ask_next)
            self._calls.append(self._targets[position]().addCallbacks(self._on_result, self._on_error, (position,)))
            if self._is_awaited(position) and not self._is_late:
                break
        self._is_asking = False

    def _is_awaited(self, position: int) -> bool:
        return position not in self._results and position not in self._silent

    def _on_result(self, result: T | None, position: int) -> None:
        if self._has_ended:
            return
        self._results[position] = result
        if result is not None and self._is_useful(result) and (self._best is None or position < self._best):
            self._best = position
        self._decide()
        if not self._is_asking and position == len(self._calls) - 1:
            self._ask_next()

    def _on_error(self, failure: Failure) -> None:
        if not self._has_ended:
            self._end()
            self.done.errback(failure)

    def _on_deadline(self) -> None:
        self._is_late = True
        self._decide()
        self._ask_next()

    def _decide(self) -> None:
        best, results = self._best, self._results
        if best is not None:
            if self._is_late or not any(map(self._is_awaited, range(best))):
                self._end()
                self.done.callback((best + 1, results[best]))
        elif len(results) == len(self._targets):
            last_responding = max((position for position, result in results.items() if result is not None), default=0)
            self._end()
            self.done.callback((len(results), results[last_responding]))

    def _end(self) -> None:
        self._has_ended = True
        _stop(self._head_start)
        _stop(self._deadline)

    def _cancel(self, _: object) -> None:
        self._end()
        for call in self._calls:
            call.cancel()


def _stop(timer: IDelayedCall | None) -> None:
    if timer is not None and timer.active():
        timer.cancel()
