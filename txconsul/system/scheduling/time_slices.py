"""Runs long work in slices, and lets the clients of a queue take turns, so that the reactor stays responsive."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Hashable, Iterable, Iterator
from typing import Any, cast, overload

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.basics.steps import SLICE_SECONDS, Steps


class TimeSlicer:
    """
    Runs long work in slices, so that the reactor stays responsive.

    Each reactor turn has at most one slice, and the pending work takes turns.

    Twisted's C{Cooperator} measures its slices by the wall clock, which may be set back. This class uses a monotonic
    clock.
    """

    def __init__(self, clock: IReactorTime, slice_seconds: float = SLICE_SECONDS, gap_seconds: float = 0.0) -> None:
        """
        @param slice_seconds: a slice ends with the first step after this time; with 0.0, after each step.
        @param gap_seconds: the pause between two slices.
        """
        self._clock = clock
        self._slice_seconds = slice_seconds
        self._gap_seconds = gap_seconds
        #: The steps, their result, and since when they wait for a slice.
        self._waiting: deque[tuple[Generator[object, None, object], Deferred[Any], float]] = deque()
        self._call: IDelayedCall | None = None

    @overload
    def run[R](self, steps: Generator[object, None, R]) -> Deferred[R]: ...
    @overload
    def run(self, steps: Iterable[object]) -> Deferred[Any]: ...
    def run(self, steps: Iterable[object]) -> Deferred[Any]:
        """
        Exhaust C{steps}. The first slice runs immediately.

        @return: a Deferred of their result, or failing with the exception of a step. Cancelling it closes C{steps}
            (if it is a generator), and runs no further step.
        """
        return maybeDeferred(self.result, _as_generator(steps))

    async def run_with_waits[R](self, steps: Generator[object, None, R]) -> R:
        """Run C{steps} as L{run} does. If one yields a Deferred, the next one waits for it."""
        results: list[R] = []
        waits: list[Deferred[object]] = []

        def until_wait() -> Steps[None]:
            try:
                while not isinstance(step := next(steps), Deferred):
                    yield
                waits.append(step)
            except StopIteration as end:
                results.append(end.value)

        try:
            while True:
                await self.run(until_wait())
                if results:
                    return results[0]
                await waits.pop()
        finally:
            steps.close()

    def result[R](self, steps: Generator[object, None, R], *, final_pause: bool = True) -> R | Deferred[R]:
        """
        Run C{steps}, and return their result. The first slice runs immediately.

        @param final_pause: False if the result must be used in the turn of the last step.
        @return: the result if the first slice was enough, otherwise a Deferred of it. Cancelling it closes C{steps}.
        """
        deadline = self._clock.seconds() + self._slice_seconds
        try:
            next(steps)  # usually this is the only step
            steps = _with_final_pause(steps) if final_pause else steps
            while self._clock.seconds() < deadline:
                next(steps)
        except StopIteration as over:
            return over.value  # type: ignore[no-any-return]
        return self.queue(steps)

    def queue[R](self, steps: Generator[object, None, R]) -> Deferred[R]:
        """Like L{result}, but no step runs now. This is for work that many callers may start in one turn."""
        done: Deferred[R] = Deferred(self._on_cancelled)
        self._waiting.append((steps, done, self._clock.seconds()))
        self._schedule_slice()
        return done

    def backlog(self) -> tuple[int, float]:
        """Return how many pieces of work wait, and for how many seconds the next one has waited for its slice."""
        return len(self._waiting), self._clock.seconds() - self._waiting[0][2] if self._waiting else 0.0

    def _schedule_slice(self) -> None:
        if self._waiting and self._call is None:
            self._call = self._clock.callLater(self._gap_seconds, self._run_slice)

    def _run_slice(self) -> None:
        self._call = None
        steps, done, _ = self._waiting[0]
        deadline = self._clock.seconds() + self._slice_seconds
        try:
            while not done.called:
                next(steps)
                if self._clock.seconds() >= deadline:
                    break
        except StopIteration as over:
            self._waiting.popleft()
            self._schedule_slice()
            done.callback(over.value)
        except Exception:
            self._waiting.popleft()
            self._schedule_slice()
            if not done.called:  # a step may have cancelled it, which can cause this exception
                done.errback()
        else:
            self._waiting[0] = steps, done, self._clock.seconds()
            self._waiting.rotate(-1)
            if done.called:  # a step cancelled its own work
                self._waiting.pop()
                steps.close()
            self._schedule_slice()

    def _on_cancelled[R](self, done: Deferred[R]) -> None:
        for work in self._waiting:
            steps, deferred, _ = work
            if deferred is done and not steps.gi_running:  # type: ignore[attr-defined]
                self._waiting.remove(work)
                steps.close()
                break
        if not self._waiting and self._call is not None:
            self._call.cancel()
            self._call = None


class FairQueue:
    """
    Limits the time that many short jobs take in one turn of the reactor.

    A job runs at once, until the jobs have used up the time. Later ones wait for the next turns. Groups of jobs take
    turns then, so that a job does not wait behind thousands of another group.
    """

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._seconds = clock.seconds
        #: The time of the jobs that ran at once. It adds up over turns, which costs less than a call after each turn.
        self._spent = 0.0
        self._groups: dict[Hashable, deque[tuple[Callable[[Any], object], object]]] = {}
        self._call: IDelayedCall | None = None

    @property
    def has_waiting(self) -> bool:
        """Whether a job has not run yet."""
        return bool(self._groups)

    def run[A](self, group: Hashable, job: Callable[[A], object], argument: A) -> None:
        """Call C{job(argument)}, now or later."""
        if self._call is not None:
            self.run_later(group, job, argument)
            return
        started = self._seconds()
        job(argument)
        self._spent += self._seconds() - started
        if self._spent >= SLICE_SECONDS and self._call is None:
            self._call = self._clock.callLater(0, self._run_waiting)

    def run_later[A](self, group: Hashable, job: Callable[[A], object], argument: A) -> None:
        """Call C{job(argument)} after the waiting jobs of its group, and not now."""
        self._groups.setdefault(group, deque()).append((job, argument))
        if self._call is None:
            self._call = self._clock.callLater(0, self._run_waiting)

    def run_steps(self, steps: Iterator[object]) -> None:
        """
        Run each step as a job, and none now. Unlike with a L{TimeSlicer}, other work goes on after each step, and much
        short work shares one turn.
        """
        self.run_later(None, self._run_step, steps)

    def _run_step(self, steps: Iterator[object]) -> None:
        for _ in steps:
            self.run_later(None, self._run_step, steps)
            break

    def _run_waiting(self) -> None:
        groups = self._groups
        deadline = self._seconds() + SLICE_SECONDS
        try:
            while groups and self._seconds() < deadline:
                group = next(iter(groups))
                jobs = groups.pop(group)
                job, argument = jobs.popleft()
                if jobs:
                    groups[group] = jobs
                job(argument)
        finally:
            self._spent = 0.0
            self._call = self._clock.callLater(0, self._run_waiting) if groups else None


def _with_final_pause[R](steps: Generator[object, None, R]) -> Generator[object, None, R]:
    """Add one step at the end, so that the result is used in a new slice."""
    result = yield from steps
    yield None
    return result


def _as_generator(steps: Iterable[object]) -> Generator[object, None, Any]:
    return (yield from cast("Steps[object]", steps))
